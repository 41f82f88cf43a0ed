//! Disks that take longer for a sync than an election timeout.

use std::time::Duration;

use crate::harness::raw::Received;
use crate::harness::{Cluster, Frame, SETTLE, acquire, eventually};
use crate::recovery::await_ready;
use crate::recovery::disks::inject;

#[test]
#[ignore = "needs strace"]
fn syncs_of_1100_ms_on_all_nodes_fail_no_acquire() {
    let mut cluster = Cluster::start_alone(3);
    cluster.nodes.iter().for_each(await_ready);
    let leader = cluster.settle();
    let mut session = cluster.session(leader);
    let slow = |node| inject(node, "fdatasync", "delay_enter=1100000", &[]);
    let straces: Vec<_> = cluster.nodes.iter().map(slow).collect();
    for strace in &straces {
        eventually("strace is attached", SETTLE, || {
            strace.log().contains("attached").then_some(())
        });
    }

    // Alone, and then arriving during each other's syncs, so that the disks are never idle.
    let mut owner = 0;
    for acquires in [1, 12] {
        for _ in 0..acquires {
            owner += 1;
            session.send(acquire(format!("key{owner}"), 60, 60, owner));
            std::thread::sleep(Duration::from_millis(400));
        }
        for _ in 0..acquires {
            let answer = session.receive_reply(SETTLE);
            let is_granted = matches!(answer, Received::Frame(Frame::Granted { .. }));
            assert!(is_granted, "{answer:?}");
        }
    }
    for strace in &straces {
        assert!(strace.log().contains("DELAYED"), "{}", strace.log());
    }
}
