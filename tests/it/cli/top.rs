//! `ticketing top` and `ticketing status --watch`.

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Running, code, code_of, send};
use crate::harness::process::{binary, on_terminal, output};
use crate::harness::{Cluster, Raw, SETTLE, Server, acquire, eventually};

fn top(admins: &str, flags: &[&str]) -> String {
    let mut command = binary();
    command.args(["top", "--admin", admins]).args(flags);
    String::from_utf8(output(command, SETTLE).stdout).expect("it is text")
}

/// Returns the rows of one table, if a node answers.
fn rows(admins: &str, title: &str) -> Option<Vec<Value>> {
    let top: Value = serde_json::from_str(&top(admins, &["--json"])).ok()?;
    let panel = top["panels"]
        .as_array()?
        .iter()
        .find(|panel| panel["title"] == title)?;
    panel["rows"].as_array().cloned()
}

fn shows(running: &Running, text: &str) {
    eventually(&format!("{text:?} is shown"), SETTLE, || {
        running.process.log().contains(text).then_some(())
    });
}

#[test]
fn queues_busy_keys_and_rates_are_shown() {
    let mut server = Server::single(&[]);
    let admin = server.admin.clone();
    let mut session = Raw::connect(&server.address);
    for key in ["a", "b", "hot"] {
        session.ask(acquire(key, 0, 250, 1)).token();
    }
    for (owner, key) in (2..).zip(["a", "b", "b"]) {
        session.send(acquire(key, 250, 30, owner));
    }
    eventually("the longest queue comes first", SETTLE, || {
        (rows(&admin, "Longest queues")? == [json!(["b", "2"]), json!(["a", "1"])]).then_some(())
    });
    eventually("the tries are seen", SETTLE, || {
        session.ask(acquire("hot", 0, 30, 9));
        let rates = rows(&admin, "Rates")?;
        assert_eq!(
            (&rates[0][0], &rates[0][2]),
            (&json!("granted"), &json!("3"))
        );
        (rows(&admin, "Busiest keys")?.first()?[0] == "hot" && rates[2][1] != "0.0").then_some(())
    });
    eventually("without a terminal it is plain text", SETTLE, || {
        top(&admin, &[])
            .contains("Longest queues\n  key  waiters\n  b          2\n")
            .then_some(())
    });
    server.kill();
    let mut command = binary();
    command.args(["top", "--admin", &admin]);
    assert_eq!(code_of(command), code::NO_SERVER);
}

#[test]
fn a_failover_from_before_its_start_is_shown() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let admins: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.admin.clone())
        .collect();
    let admins = admins.join(",");
    cluster.nodes[leader].kill();
    eventually("the successor is named", SETTLE, || {
        let (failovers, members) = (rows(&admins, "Last failovers")?, rows(&admins, "Members")?);
        assert_eq!(members.len(), 3);
        failovers
            .iter()
            .find(|row| row[1] == cluster.nodes[leader].address)?;
        (members.iter().find(|row| row[1] == "leader")?[0] == failovers[0][0]).then_some(())
    });
}

#[test]
fn one_follower_gives_the_whole_picture() {
    let mut cluster = Cluster::start(3);
    cluster.ask(&acquire("held", 0, 250, 1));
    let leader = cluster.settle();
    let dead = cluster.others(leader)[0];
    cluster.nodes[dead].kill();
    let silent = format!("{} has not answered", cluster.nodes[dead].address);
    eventually("a follower shows what the leader knows", SETTLE, || {
        let leader = cluster.leader();
        let follower = &cluster.nodes[cluster.others(leader)[0]].admin;
        let leads = format!("{} leads", cluster.nodes[leader].address);
        let mut status = binary();
        status.args(["status", "--admin", follower]);
        let status = String::from_utf8(output(status, SETTLE).stdout).expect("it is text");
        let top = top(follower, &[]);
        let is_whole = top.starts_with(&silent)
            && top.contains(&format!("\n{leads}"))
            && rows(follower, "Held locks")?.first()?[0] == "held"
            && status.contains(&leads)
            && cluster
                .nodes
                .iter()
                .all(|node| status.contains(&node.address));
        is_whole.then_some(())
    });
}

#[test]
fn the_terminal_is_restored_after_a_key_and_after_a_signal() {
    let server = Server::single(&[]);
    let line = format!(
        "stty rows 40 cols 120; before=$(stty -g); \
         sh -c 'echo pid $$; exec \"$0\" top --admin {}' \"$0\" && test $before = $(stty -g)",
        server.admin
    );
    for key in [Some("q"), Some("\u{3}"), None] {
        let mut running = Running::start(on_terminal(&line));
        shows(&running, "Latencies");
        match key {
            Some(key) => running.process.type_in(key),
            None => send(running.pid("pid "), Signal::TERM),
        }
        assert_eq!(running.code(), 0);
        // The first screen, and the cursor.
        shows(&running, "\u{1b}[?1049l");
        shows(&running, "\u{1b}[?25h");
    }
}

#[test]
fn status_watches_through_changes_and_outages_until_its_reader_is_gone() {
    let mut server = Server::single(&[]);
    let watch = format!("\"$0\" status --watch --admin {}", server.admin);
    let running = Running::start(on_terminal(&format!("exec {watch}")));
    shows(&running, "locks held 0");
    Raw::connect(&server.address)
        .ask(acquire("a", 0, 250, 1))
        .token();
    shows(&running, "locks held 1");
    server.kill();
    shows(&running, "unreachable");

    let mut piped = Running::start(on_terminal(&format!("{watch} --json | head -2")));
    assert_eq!(piped.code(), 0);
    let log = piped.process.log();
    let values = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    assert_eq!(values.count(), 2, "{log}");
}
