//! A leader that goes silent is replaced before the election timers act, and only such a leader.

use std::time::Duration;

use crate::harness::{Cluster, Frame, SETTLE, acquire, eventually, gate};

const SILENT: &str = "the leader is silent";
const PROBED: &str = "the leader replied to a probe";

/// Longer than the followers' patience, and shorter than the election timeout.
const NAP: Duration = Duration::from_millis(2500);

/// Returns a cluster and its leader, once both followers have measured their distance to it.
fn watched_cluster() -> (Cluster, usize) {
    // The timers need 6 to 8 s, and silence 1.8 s.
    let mut cluster = Cluster::prepare(gate::shared(), 3, &[]);
    for node in &mut cluster.nodes {
        node.set_variable("RUST_LOG", "info,raft::node::leadership::silence=debug");
    }
    cluster.start_all();
    let leader = cluster.settle();
    for follower in cluster.others(leader) {
        cluster.nodes[follower].logs(&[PROBED]);
    }
    (cluster, leader)
}

#[test]
fn followers_that_were_paused_do_not_blame_the_leader() {
    let (mut cluster, leader) = watched_cluster();
    let followers = cluster.others(leader);
    for &follower in &followers {
        cluster.nodes[follower].pause();
    }
    std::thread::sleep(NAP);
    for &follower in &followers {
        cluster.nodes[follower].resume();
    }
    cluster.ask(&acquire("after", 0, 60, 1)).token();
    assert_eq!(cluster.settle(), leader);
    for follower in followers {
        assert!(!cluster.nodes[follower].log().contains(SILENT));
    }
}

#[test]
fn the_followers_of_a_frozen_leader_notice_its_silence_and_elect() {
    let (mut cluster, old) = watched_cluster();
    let followers = cluster.others(old);
    cluster.ask(&acquire("held", 0, 60, 1)).token();

    cluster.nodes[old].pause();
    let new = eventually("another leader", SETTLE, || {
        followers.iter().copied().find(|&index| {
            let node = &cluster.nodes[index];
            node.names_leader().as_ref() == Some(&node.address)
        })
    });
    cluster.nodes[new].logs(&[SILENT]);
    cluster.nodes[old].resume();
    assert_eq!(
        cluster.ask(&acquire("held", 0, 60, 2)),
        Frame::wait_over(2, "held")
    );
}
