//! Changes of a running cluster, each with one command: shown first, done with `--yes`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::{Value, json};

use super::{addresses_of, code, lock};
use crate::harness::process::{binary, output};
use crate::harness::{Cluster, Frame, SETTLE, acquire, eventually, http, release};

const TOKEN: &str = "operator";

/// A refusal by the cluster.
const REFUSED: i32 = 1;

fn start() -> Cluster {
    Cluster::start_with(3, &["--admin-token", TOKEN])
}

/// Runs a subcommand against these nodes; exit code, standard output and standard error.
fn operate(cluster: &Cluster, nodes: &[usize], arguments: &[&str]) -> (i32, String, String) {
    let admins = nodes.iter().map(|node| cluster.nodes[*node].admin.as_str());
    let mut command = binary();
    command
        .args(arguments)
        .env(
            "TICKETING_ADMIN_ADDRS",
            admins.collect::<Vec<_>>().join(","),
        )
        .env("TICKETING_ADMIN_TOKEN", TOKEN);
    let output = output(command, 2 * SETTLE);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    let code = output.status.code().expect("it exits by itself");
    (code, text(&output.stdout), text(&output.stderr))
}

const ALL: [usize; 3] = [0, 1, 2];

#[test]
fn a_lock_is_inspected_and_released_without_its_token() {
    let mut cluster = start();
    let token = cluster.hold("job");
    cluster.hold("job/2");
    let (code, shown, _) = operate(&cluster, &ALL, &["inspect", "job"]);
    let held = format!("\"job\" is held under token {token}: ");
    assert!(code == 0 && shown.starts_with(&held), "{shown}");
    let (_, shown, _) = operate(&cluster, &ALL, &["inspect", "--json", "job"]);
    let shown: Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(
        (&shown["held"], &shown["token"]),
        (&true.into(), &token.into())
    );

    let force = [
        "release",
        "--force",
        "job",
        "--reason",
        "the host\nburnt down",
    ];
    let (code, shown, errors) = operate(&cluster, &ALL, &force);
    assert_eq!(code, code::USAGE, "{errors}");
    assert!(
        shown.starts_with(&held) && errors.contains("--yes"),
        "{shown}, {errors}"
    );
    let leader = cluster.settle();
    let (code, shown, errors) = operate(&cluster, &ALL, &[&force[..], &["--yes"]].concat());
    assert_eq!(code, 0, "{errors}");
    assert!(shown.ends_with("\"job\" is released"), "{shown}");
    assert_eq!(
        cluster.ask(&release("job", token)),
        Frame::not_released(token, "job")
    );
    // One line says who did what, when, and why.
    cluster.nodes[leader].logs(&["by force"]);
    let log = cluster.nodes[leader].log();
    let audit = log
        .lines()
        .find(|line| line.contains("by force"))
        .expect("a line");
    let token = format!("token={token}");
    for part in [
        "identity=\"admin\"",
        "client=127.0.0.1:",
        "key=\"job\"",
        &token,
        "the host\\nburnt down",
    ] {
        assert!(audit.contains(part), "{part:?} is not in {audit}");
    }
    let (code, _, errors) = operate(&cluster, &ALL, &force);
    assert_eq!(
        (code, errors.as_str()),
        (code::NOT_CURRENT, "ticketing: \"job\" is not held")
    );
    let (code, shown, _) = operate(&cluster, &ALL, &["inspect", "job"]);
    assert_eq!((code, shown.as_str()), (0, "\"job\" is not held"));
}

#[test]
fn a_lock_that_was_freed_by_an_operator_goes_to_the_one_who_waits() {
    let mut cluster = start();
    let token = cluster.hold("job");
    let waits = lock(
        &addresses_of(&cluster),
        &["--wait", "200", "job", "--", "echo", "mine"],
    );
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| output(waits, 3 * SETTLE));
        eventually("the waiter", SETTLE, || {
            let (_, shown, _) = operate(&cluster, &ALL, &["inspect", "job"]);
            shown.contains(", 1 waiter\n  1. default at ").then_some(())
        });
        let force = ["release", "--force", "job", "--reason", "test", "--yes"];
        assert_eq!(operate(&cluster, &ALL, &force).0, 0);
        let said = waiting.join().expect("it does not panic");
        assert_eq!(String::from_utf8_lossy(&said.stdout), "mine\n", "{said:?}");
    });
    assert!(cluster.ask(&acquire("job", 10, 250, 1)).token() > token);
}

#[test]
fn a_follower_is_enough_to_inspect_a_long_queue() {
    let mut cluster = start();
    let mut keys = (0..).map(|round| format!("job/{round}"));
    // Another round if the leader changes, which ends the queue.
    eventually("the holder and the queue", SETTLE, || {
        let (key, leader) = (keys.next()?, cluster.settle());
        let mut session = cluster.session(leader);
        let acquires = (0..=1500).flat_map(|owner| acquire(&key, 250, 250, owner));
        session.try_send(acquires.collect::<Vec<u8>>()).ok()?;
        // The grant, and an answer that shows that all acquires have arrived.
        session.try_send(release(&key, 0)).ok()?;
        session.receive_reply(SETTLE);
        session.receive_reply(SETTLE);
        let (_, shown, _) = operate(&cluster, &cluster.others(leader)[..1], &["inspect", &key]);
        (shown.contains("ago to default at") && shown.ends_with("and 1,400 more")).then_some(())
    });
}

#[test]
fn without_a_quorum_no_key_is_said_to_be_free() {
    let mut cluster = start();
    cluster.ask(&acquire("job", 0, 250, 1));
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[0].start();
    let cluster = &cluster;
    std::thread::scope(|scope| {
        for arguments in [&["locks"][..], &["locks", "--json"], &["inspect", "job"]] {
            scope.spawn(move || {
                let arguments = [arguments, &["--timeout-ms", "30000"]].concat();
                let (code, shown, errors) = operate(cluster, &ALL, &arguments);
                assert_eq!((code, shown.as_str()), (code::NO_SERVER, ""), "{errors}");
                assert!(errors.contains("quorum"), "{errors}");
            });
        }
    });
}

#[test]
fn the_lead_is_given_to_the_node_that_is_named() {
    let mut cluster = start();
    let leader = cluster.settle();
    let heir = cluster.others(leader)[0];
    let address = cluster.nodes[heir].address.clone();
    let transfer = ["leader", "transfer", "--to", &address];

    // A follower passes the requests on.
    let (code, shown, _) = operate(&cluster, &[heir], &transfer);
    let plan = format!(
        "{} transfers leadership to {address}",
        cluster.nodes[leader].address
    );
    assert_eq!((code, shown.as_str()), (code::USAGE, plan.as_str()));
    eventually("the lead is transferred", SETTLE, || {
        // On a busy machine another voter may be elected, or none in time.
        operate(&cluster, &[heir], &[&transfer[..], &["--yes"]].concat());
        (cluster.settle() == heir).then_some(())
    });
    let (code, _, errors) = operate(&cluster, &ALL, &["leader", "transfer", "--to", "nowhere:1"]);
    assert!(
        code == REFUSED && errors.contains("not a member"),
        "{errors}"
    );
}

/// Serves the admin endpoint of a leader with this `status`, whose transfers all end with `winner`
/// as the leader. In a real cluster, the winner of such an election is a matter of chance.
fn leader_that_hands_over_to(winner: &str, status: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let transferred = json!({"leader": winner}).to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
            let is_change = head.starts_with("POST");
            let body = if is_change { &transferred } else { &status };
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}");
        }
    });
    address
}

#[test]
fn a_transfer_fails_if_another_node_than_the_named_one_takes_over() {
    let mut cluster = start();
    let leader = cluster.settle();
    let [named, winner] = [0, 1].map(|at| &cluster.nodes[cluster.others(leader)[at]].address);
    let status = http::get(&cluster.nodes[leader].admin, "/v1/status").body;
    let admin = leader_that_hands_over_to(winner, status);
    let transfer = |to: &[&str]| {
        let arguments = [
            "leader",
            "transfer",
            "--yes",
            "--timeout-ms=60s",
            "--admin",
            &admin,
        ];
        operate(&cluster, &ALL, &[&arguments, to].concat())
    };
    let (code, _, errors) = transfer(&["--to", named]);
    let line = format!("ticketing: {named} did not take over leadership: {winner} leads instead");
    assert_eq!((code, errors), (REFUSED, line));
    for to in [&["--to", winner][..], &[]] {
        let (code, shown, errors) = transfer(to);
        assert_eq!(code, 0, "{errors}");
        assert!(shown.ends_with(&format!("{winner} leads")), "{shown}");
    }
}

#[test]
fn a_member_is_removed_and_added_again() {
    let mut cluster = start();
    let leader = cluster.settle();
    let leaving = cluster.others(leader)[0];
    let address = cluster.nodes[leaving].address.clone();
    let members = |cluster: &Cluster| {
        let (code, shown, errors) = operate(cluster, &ALL, &["members"]);
        assert_eq!(code, 0, "{errors}");
        shown
    };
    let has = |cluster: &Cluster, kind: &str| {
        let shown = members(cluster);
        let row = shown.lines().find(|line| line.contains(&address));
        row.is_some_and(|row| row.contains(kind))
    };
    assert!(has(&cluster, "voter") && members(&cluster).lines().count() == 4);

    let (code, shown, _) = operate(&cluster, &ALL, &["members", "remove", &address]);
    assert!(
        code == code::USAGE && shown.contains("2 voters remain"),
        "{shown}"
    );
    assert!(has(&cluster, "voter"), "nothing was confirmed");
    cluster.nodes[leaving].kill();
    let remove = ["members", "remove", &address, "--yes", "--json"];
    // On a busy machine the leader may not have heard from the other one lately.
    let shown = eventually("it is removed", SETTLE, || {
        let (code, shown, _) = operate(&cluster, &ALL, &remove);
        (code == 0).then_some(shown)
    });
    let done: Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(done["done"], true, "{done}");
    assert!(!has(&cluster, ""));
    let add = ["members", "add", &address, "--yes"];
    let (code, _, errors) = operate(&cluster, &ALL, &add);
    assert!(
        code == REFUSED && errors.contains("start a node there"),
        "{errors}"
    );

    cluster.nodes[leaving].wipe();
    cluster.nodes[leaving].spawn();
    eventually("it has joined", SETTLE, || {
        has(&cluster, "learner").then_some(())
    });
    // Unlike a voter, a learner that was removed returns with the same data.
    cluster.nodes[leaving].kill();
    let shown = eventually("the learner is removed", SETTLE, || {
        let (code, shown, _) = operate(&cluster, &ALL, &remove);
        (code == 0).then_some(shown)
    });
    assert!(shown.contains("can join again"), "{shown}");
    assert!(!has(&cluster, ""));
    cluster.nodes[leaving].spawn();
    eventually("it has joined again", SETTLE, || {
        has(&cluster, "learner").then_some(())
    });
    let (code, _, errors) = operate(&cluster, &ALL, &add);
    assert_eq!(code, 0, "{errors}");
    assert!(has(&cluster, "voter"));
}

#[test]
fn without_a_node_that_answers_the_exit_code_is_that_of_an_outage() {
    for arguments in [&["locks"][..], &["inspect", "job"], &["members"]] {
        let mut command = binary();
        command.args(arguments).args(["--admin", "127.0.0.1:1"]);
        let said = output(command, SETTLE);
        assert_eq!(said.status.code(), Some(code::NO_SERVER), "{said:?}");
    }
}
