//! Labels, identities and shared keys, as the operators' commands show and release them.

use std::time::Duration;

use client::blocking::{Client, Ticket};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::harness::http::get;
use crate::harness::process::{Process, binary, output};
use crate::harness::{Cluster, SETTLE, Server, eventually};

/// A lease that outlasts any of these tests.
pub(super) const LONG_LEASE: Duration = Duration::from_secs(250);

pub(super) const ADMIN_TOKEN: &str = "operator";

pub(super) fn blocking_client(nodes: &[&Server], token: &str) -> Client {
    let addresses = nodes.iter().map(|node| &node.address);
    let builder = Client::builder().addresses(addresses).token(token);
    let client = builder.build_blocking().expect("the addresses are valid");
    client.wait_ready(SETTLE).expect("a node serves");
    client
}

/// Runs a subcommand against one node. Returns its exit code, and all that it printed.
pub(super) fn operate(node: &Server, arguments: &[&str]) -> (i32, String) {
    let mut command = binary();
    command
        .args(arguments)
        .args(["--admin", &node.admin, "--timeout-ms", "30000"])
        .env("TICKETING_ADMIN_TOKEN", ADMIN_TOKEN);
    let ended = output(command, SETTLE);
    let text = String::from_utf8([ended.stdout, ended.stderr].concat()).expect("UTF-8");
    (ended.status.code().expect("it exits by itself"), text)
}

/// Returns `None` after a warning, such as that no leader serves.
pub(super) fn inspect(node: &Server, key: &str) -> Option<Value> {
    serde_json::from_str(&operate(node, &["inspect", "--json", key]).1).ok()
}

fn tokens(inspected: &Value) -> Vec<u64> {
    let holders = inspected["holders"].as_array().expect("a list").iter();
    holders.filter_map(|one| one["token"].as_u64()).collect()
}

fn force(node: &Server, arguments: &[&str]) -> (i32, String) {
    let forced = ["release", "--force", "--reason", "test"];
    operate(node, &[&forced[..], arguments].concat())
}

#[test]
fn label_identity_and_total_time_survive_a_renewal_and_a_failover() {
    const LABEL: &str = "<b>host 7</b>\u{1b}[2J\u{202e}";
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let client = blocking_client(&Vec::from_iter(&cluster.nodes), "");
    let asked = client.lock("job", Duration::ZERO).label(LABEL);
    let ticket = asked.lease(LONG_LEASE).acquire().expect("it is free");
    let row = |node: &Server| get(&node.admin, "/v1/locks").json()["locks"][0].clone();
    let ms = |row: &Value, field: &str| row[field].as_u64().unwrap_or(0);
    eventually("the grant has aged", SETTLE, || {
        (ms(&row(&cluster.nodes[leader]), "held_ms") >= 500).then_some(())
    });
    ticket.renew().expect("it is current");

    cluster.nodes[leader].kill();
    for node in cluster.others(leader) {
        let node = &cluster.nodes[node];
        let row = eventually("the renewal is known", SETTLE, || {
            let row = row(node);
            (ms(&row, "held_ms") + ms(&row, "remaining_ms") >= 250_499).then_some(row)
        });
        let shown = json!([row["label"], row["identity"], row["limit"], row["holder"]]);
        assert_eq!(shown, json!([LABEL, "default", 1, null]));
        for command in [&["inspect", "job"][..], &["locks"], &["top"]] {
            let shown = eventually("there is a quorum", SETTLE, || {
                let (code, shown) = operate(node, command);
                (code == 0).then_some(shown)
            });
            let escaped = r"<b>host 7</b>\u{1b}[2J\u{202e}";
            let line = shown.lines().find(|line| line.contains(escaped));
            assert!(line.is_some_and(|l| l.contains("default")), "{shown}");
            let (_, json) = operate(node, &[command, &["--json"]].concat());
            assert!(!(shown + &json).contains(['\u{1b}', '\u{202e}']), "{json}");
        }
    }
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_follower_shows_and_releases_a_full_key_with_the_longest_labels() {
    // JSON needs six bytes for each of these.
    let (key, label) = ("\u{7f}".repeat(127), "\u{7f}".repeat(128));
    let mut cluster = Cluster::start_with(3, &["--admin-token", ADMIN_TOKEN]);
    let leader = cluster.settle();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _entered = runtime.enter();
    let addresses = cluster.nodes.iter().map(|node| &node.address);
    let client = client::Client::builder().addresses(addresses).build();
    let client = client.expect("the addresses are valid");
    let ask = |key: &str| {
        let asked = client.lock(key, Duration::ZERO).label(&label).shared();
        let asked = asked.lease(LONG_LEASE).wait_forever();
        runtime.spawn(asked.into_future())
    };
    let granted = |task: JoinHandle<Result<client::Ticket, client::Error>>| {
        let ticket = runtime.block_on(task).expect("no panic");
        ticket.expect("there is room")
    };
    let asked = Vec::from_iter((0..1024).map(|_| ask(&key)));
    let tickets = Vec::from_iter(asked.into_iter().map(granted));
    let mut expected = Vec::from_iter(tickets.iter().map(|ticket| ticket.token().get()));
    expected.sort_unstable();
    let _neighbour = granted(ask(&format!("{key}2")));
    let _waiters = Vec::from_iter((0..100).map(|_| ask(&key)));

    let follower = &cluster.nodes[cluster.others(leader)[0]];
    let shown = eventually("all waiters are counted", SETTLE, || {
        inspect(follower, &key).filter(|shown| shown["waiters"] == 100)
    });
    assert_eq!(tokens(&shown), expected);
    for one in [&shown, &shown["holders"][1023], &shown["queue"][0]] {
        assert_eq!(json!([one["label"], one["limit"]]), json!([label, 1024]));
    }
    let relayed = get(&follower.admin, "/leader/v1/locks?limit=1000").json();
    assert_eq!(relayed["more"], true);
    assert_eq!(relayed["locks"][1]["queue"], json!([]));
    assert_eq!(get(&follower.admin, "/leader/v1/top").status, 200);

    let last = expected[1023];
    let (code, shown) = force(follower, &[&key, &last.to_string(), "--yes"]);
    assert_eq!(code, 0, "{:?}", shown.lines().last());
    let left = tokens(&inspect(follower, &key).expect("it answers"));
    assert!(left.starts_with(&expected[..1023]) && !left.contains(&last));
}

#[test]
fn a_forced_release_of_a_shared_key_needs_a_token_or_all() {
    let server = Server::single(&["--admin-token", ADMIN_TOKEN]);
    let client = blocking_client(&[&server], "");
    let tickets: [Ticket; 4] = ["a", "b", "c", "d"].map(|label| {
        let asked = client.lock("pool", Duration::ZERO).permits(5).label(label);
        asked.lease(LONG_LEASE).acquire().expect("there is room")
    });
    for (arguments, code, text, left) in [
        ("--yes", 64, "has 4 holders, and nothing was changed", 4),
        ("--all", 64, "This ends all 4 grants", 4),
        ("--all", 64, r#"("d", 1 of 5)"#, 4),
        ("2", 64, "only the grant under token 2", 4),
        ("2 --all --yes", 64, "--all", 4),
        ("9 --yes", 79, "is not held under token 9", 4),
        ("2 --yes", 0, "its other holders keep it", 3),
        ("2 --yes", 79, "is not held under token 2", 3),
        ("--all --yes", 0, "all 3 grants of \"pool\" have ended", 0),
    ] {
        let words = Vec::from_iter(["pool"].into_iter().chain(arguments.split(' ')));
        let (ended, shown) = force(&server, &words);
        assert!(ended == code && shown.contains(text), "{words:?}: {shown}");
        let held = tokens(&inspect(&server, "pool").expect("it answers"));
        assert_eq!(held.len(), left, "{words:?}");
    }
    assert!(tickets.iter().all(|ticket| ticket.renew().is_err()));
    assert_eq!(operate(&server, &["release", "pool", "1", "--all"]).0, 64);
}

#[test]
fn slots_and_urgent_and_endless_waiters_are_shown() {
    let (node, dir) = (Server::single(&[]), tempfile::tempdir().unwrap());
    let mut callers = Vec::new();
    for (flags, part) in [
        ("--label a", r#"("a", 1 of 2), slot 0, "#),
        ("--label b", r#"("b", 1 of 2), slot 1, "#),
        ("--wait forever", "and its wait has no end"),
        ("--wait 1h --urgent", "  1. urgent: default at"),
    ] {
        let mut command = binary();
        let words = format!(
            "acquire --addrs {} --lease 250 --permits 2 {flags} pool",
            node.address
        );
        command.args(words.split(' '));
        callers.push(Process::spawn(flags, command, &dir.path().join(flags)));
        eventually(part, SETTLE, || {
            operate(&node, &["inspect", "pool"]).1.find(part)
        });
    }
    let shown = inspect(&node, "pool").unwrap();
    assert_eq!(shown["holders"][1]["slot"], 1);
    for (place, is_urgent) in [(0, true), (1, false)] {
        let waiter = &shown["queue"][place];
        assert!(
            waiter["urgent"] == is_urgent && waiter["endless"] == !is_urgent,
            "{waiter}"
        );
    }
    assert!(operate(&node, &["locks"]).1.ends_with("1 of 2     1  b\n"));
}
