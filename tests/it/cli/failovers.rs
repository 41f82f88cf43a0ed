//! Renewed locks and `bench` while leaders are killed.
//!
//! These assert nothing about speed. `tests/simulation/src/scenarios` has the time limits.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::outages::{await_renewal, finish, holding};
use super::{Running, addresses_of, client, lock, stubborn};
use crate::harness::http::get;
use crate::harness::{Cluster, SETTLE, Server, eventually};

/// The time for which the cluster is left alone between two faults.
const CALM: Duration = Duration::from_secs(2);

fn kill_and_restart_leader(cluster: &mut Cluster) {
    let leader = cluster.settle();
    cluster.nodes[leader].kill();
    // If its port were open again before busy followers had checked it, they would wait for the
    // tests' long election timeout, and a release is tried for only 5 s.
    cluster.settle();
    cluster.start_all();
}

#[test]
fn a_renewed_lock_keeps_its_token_through_leader_kills_and_a_rolling_restart() {
    let mut cluster = Cluster::start(3);
    let (addresses, dir) = (addresses_of(&cluster), TempDir::new().expect("a directory"));
    let done = dir.path().join("done");
    let script = "echo token $TICKETING_TOKEN; until [ -e \"$DONE\" ]; do sleep 0.1; done";
    let mut command = lock(
        &addresses,
        &["--renew", "--lease", "15", "job", "--", "sh", "-c", script],
    );
    command.env("DONE", &done);
    let mut holder = Running::start(command);
    assert_eq!(holder.said("token "), "1");
    let rest = [
        "--wait",
        "forever",
        "job",
        "--",
        "sh",
        "-c",
        "echo next $TICKETING_TOKEN",
    ];
    let mut next = Running::start(lock(&addresses, &rest));

    let (started, mut kills) = (Instant::now(), 0);
    for node in 0..3 {
        assert!(cluster.nodes[node].stop().success());
        cluster.start_all();
    }
    while kills == 0 || started.elapsed().as_secs() < 16 {
        sleep(CALM);
        kill_and_restart_leader(&mut cluster);
        kills += 1;
    }
    assert!(next.process.ended().is_none(), "it still waits");
    std::fs::write(done, "").expect("it can be written");
    // 0 means that the release found the token still current.
    assert_eq!((holder.code(), next.code()), (0, 0));
    assert_eq!(next.said("next "), "2");
}

#[test]
fn a_renewed_lock_survives_silent_leaders() {
    let mut cluster = Cluster::start(3);
    let mut holder = holding(lock(&addresses_of(&cluster), &["--renew", "--lease", "15"]));
    // Followers detect silence early only after they have measured their leader.
    sleep(CALM);
    let leader = cluster.settle();
    cluster.nodes[leader].pause();
    let next = eventually("another leader", SETTLE, || {
        let mut others = cluster
            .others(leader)
            .into_iter()
            .map(|n| &cluster.nodes[n]);
        others.find(|node| node.names_leader().as_ref() == Some(&node.address))
    });
    await_renewal(next);
    cluster.nodes[leader].resume();
    assert_eq!(finish(&mut holder), 0);
}

#[test]
fn a_killed_holder_is_succeeded_when_its_lease_expires() {
    let server = Server::single(&[]);
    let script = stubborn("command");
    let rest = ["--renew", "--lease", "5", "job", "--", "sh", "-c", &script];
    let mut holder = Running::start(lock(&server.address, &rest));
    holder.said("command ");
    let next = Running::start(lock(
        &server.address,
        &["--wait", "60", "job", "--", "echo", "mine"],
    ));
    // By then the lease has been renewed.
    next.said("ticketing: waiting for the lock");
    holder.process.kill();
    next.said("mine");
}

#[test]
fn no_key_of_a_benchmark_stays_held_after_leader_kills() {
    let mut cluster = Cluster::start(3);
    // A grant that no task received would block its key for longer than any task waits.
    let flags = ["--seconds", "8", "--lease", "250", "--label-bytes", "64"];
    let mut bench = Running::start(client("bench", &addresses_of(&cluster), &flags));
    let held = |cluster: &mut Cluster| {
        let leader = cluster.settle();
        let locks = get(&cluster.nodes[leader].admin, "/v1/locks").json();
        locks["locks"].as_array().expect("a list").len()
    };
    eventually("the load", SETTLE, || {
        (held(&mut cluster) > 1).then_some(())
    });
    let mut kills = 0;
    while kills < 2 && bench.process.ended().is_none() {
        kill_and_restart_leader(&mut cluster);
        kills += 1;
        sleep(CALM);
    }
    assert!(bench.process.wait(3 * SETTLE).success());
    assert_eq!(held(&mut cluster), 0);
}
