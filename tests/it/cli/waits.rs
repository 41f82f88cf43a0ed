//! How a wait for a lock ends while the cluster loses its leader, or cannot have one.

use tempfile::TempDir;

use super::{Running, addresses_of, client, code, lock};
use crate::harness::http::get;
use crate::harness::process::output;
use crate::harness::{Cluster, Frame, SETTLE, Server, eventually, release};

/// Waits until so many wait for `job` at the leader, and returns it. On a busy machine that need
/// not be the node that led a moment ago.
fn queued(cluster: &mut Cluster, waiters: usize) -> usize {
    eventually("the waiters", SETTLE, || {
        let leader = cluster.leader();
        let list = get(&cluster.nodes[leader].admin, "/v1/locks?prefix=job").json();
        (list["locks"][0]["waiters"] == waiters).then_some(leader)
    })
}

#[test]
fn without_a_quorum_no_lock_is_said_to_be_held_by_others() {
    let mut cluster = Cluster::start(3);
    let addresses = addresses_of(&cluster);
    let conflict = ["--wait", "1", "--conflict-exit-code", "0"];
    for is_leader_left in [true, false] {
        let leader = cluster.settle();
        let mut others = cluster.others(leader);
        if !is_leader_left {
            others[0] = leader;
        }
        for other in others {
            cluster.nodes[other].kill();
        }
        std::thread::scope(|scope| {
            for (subcommand, rest) in [
                // A lock for each: behind the other's request one would be in a queue.
                ("lock", [&conflict[..], &["one", "--", "true"]].concat()),
                ("acquire", [&conflict[..], &["other"]].concat()),
                ("bench", vec!["--operations", "1"]),
            ] {
                let command = client(subcommand, &addresses, &rest);
                scope.spawn(move || {
                    let said = output(command, SETTLE);
                    assert_eq!(said.status.code(), Some(code::NO_SERVER), "{said:?}");
                });
            }
        });
        cluster.start_all();
    }
}

#[test]
fn a_wait_that_ends_during_a_stall_says_so() {
    let mut cluster = Cluster::start(1);
    cluster.hold("job");
    let words = [
        "--id",
        "1",
        "--remember=1d",
        "--wait",
        "4",
        "job",
        "--",
        "true",
    ];
    let mut waiting = Running::start(client("once", &addresses_of(&cluster), &words));
    let leader = queued(&mut cluster, 1);
    cluster.nodes[leader].pause();
    assert_eq!(waiting.code(), code::NO_SERVER);
    let log = waiting.process.log();
    assert!(log.contains("The cluster has stalled"), "{log}");
}

#[test]
fn a_follower_is_enough_with_follow() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let follower = &cluster.nodes[cluster.others(leader)[0]].address;
    let by_flag = client("acquire", follower, &["--follow", "--wait", "50", "one"]);
    let mut by_variable = client("acquire", follower, &["--wait", "50", "other"]);
    by_variable.env("TICKETING_FOLLOW", "true");
    for command in [by_flag, by_variable] {
        let said = output(command, 2 * SETTLE);
        assert!(said.status.success(), "{said:?}");
    }
}

#[test]
fn a_wait_goes_on_when_the_leader_is_killed_unless_told_otherwise() {
    let mut cluster = Cluster::start(3);
    let addresses = addresses_of(&cluster);
    let token = cluster.hold("job");
    let waits = |flags: &[&str]| {
        let rest = [&["--wait", "100"], flags, &["job", "--", "echo", "mine"]].concat();
        Running::start(lock(&addresses, &rest))
    };
    let (mut once, mut again) = (waits(&["--no-retry"]), waits(&[]));
    let mut no_retry = waits(&["--no-retry"]);
    let leader = queued(&mut cluster, 3);
    cluster.nodes[leader].kill();
    assert_eq!([once.code(), no_retry.code()], [code::NO_SERVER; 2]);
    assert!(!once.process.log().contains("warning"));
    let released = Frame::released(token, "job");
    assert_eq!(cluster.ask(&release("job", token)), released);
    assert_eq!(again.code(), 0);
    assert_eq!(again.count("mine"), 1);
    let log = again.process.log();
    assert!(log.contains("retrying"), "{log}");
}

#[test]
fn a_wait_for_others_is_told_as_such_though_the_leader_changed_in_it() {
    let mut cluster = Cluster::start(3);
    cluster.hold("job");
    // Long enough for the next leader to be found on a busy machine.
    let rest = ["--wait", "15", "job", "--", "true"];
    let mut waiting = Running::start(lock(&addresses_of(&cluster), &rest));
    let leader = queued(&mut cluster, 1);
    assert!(cluster.nodes[leader].stop().success());
    assert_eq!(waiting.code(), code::NOT_ACQUIRED);
}

#[test]
fn a_wait_outlasts_a_short_quarantine_and_names_a_long_one() {
    for (quarantine, wait, expected, says) in [
        ("3", "20", 0, "mine"),
        (
            "250",
            "3",
            code::NOT_ACQUIRED,
            "was not acquired: the server is busy: it is in quarantine",
        ),
    ] {
        let flags = [
            "--cluster-token-floor",
            "5000",
            "--cluster-quarantine-seconds",
            quarantine,
        ];
        let cluster = Cluster::start_with(1, &flags);
        let rest = ["--wait", wait, "job", "--", "echo", "mine"];
        let mut waiting = Running::start(lock(&addresses_of(&cluster), &rest));
        assert_eq!(waiting.code(), expected);
        assert!(waiting.process.log().contains(says));
    }
}

#[test]
fn a_forbidden_key_ends_any_wait_at_once() {
    let dir = TempDir::new().expect("a temporary directory");
    let file = dir.path().join("identities.toml");
    let identity = r#"[[identity]]
name = "pay"
tokens = ["secret-of-payments"]
prefixes = ["pay/"]
rights = ["acquire", "release"]
"#;
    support::secret::write(&file, identity).expect("it can be written");
    let server = Server::single(&["--identities-file", &file.display().to_string()]);
    for (subcommand, rest) in [
        ("lock", &["--wait", "forever", "web/1", "--", "true"][..]),
        ("watch", &["pay/1"]),
    ] {
        let mut command = client(subcommand, &server.address, rest);
        command.env("TICKETING_AUTH_TOKEN", "secret-of-payments");
        let mut refused = Running::start(command);
        assert_eq!(refused.code(), code::NOT_ALLOWED);
        assert!(
            refused
                .process
                .log()
                .contains("lacks the right or the prefix")
        );
    }
}
