//! Planned and unplanned restarts, one node after another.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::raw::Received;
use crate::harness::{Cluster, Ending, Frame, PATIENCE, Raw, acquire, eventually, release};

/// How long a node may take to stop when it is asked to.
pub(crate) const STOP_MAX: Duration = Duration::from_secs(10);

#[test]
fn the_cluster_secret_is_changed_one_node_after_another() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("secret");
    let write =
        |lines: &str| support::secret::write(&file, lines).expect("the directory is writable");
    write("the old secret\n");
    let path = file.to_str().expect("a plain path");
    let mut cluster = Cluster::start_with(3, &["--cluster-secret-file", path]);
    let held = cluster.hold("held");
    for lines in ["the new secret\nthe old secret\n", "the new secret\n"] {
        write(lines);
        for index in 0..3 {
            cluster.nodes[index].stop();
            cluster.nodes[index].start();
            // All three name one leader, so the restarted one has been let in.
            cluster.settle();
        }
    }
    assert_eq!(
        cluster.ask(&release("held", held)),
        Frame::released(held, "held")
    );
}

#[test]
fn a_node_that_restarts_at_once_comes_up() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let follower = cluster.others(leader)[0];
    let held = cluster.hold("held");
    // Its sessions keep their sides of the connections open over all of it.
    let _open: Vec<_> = (0..20).map(|_| cluster.session(follower)).collect();
    for round in 0..3 {
        if round == 1 {
            assert_eq!(cluster.nodes[follower].stop().code(), Some(0));
        } else {
            cluster.nodes[follower].kill();
        }
        // Nothing is between its end and its start.
        cluster.nodes[follower].spawn();
        cluster.settle();
    }
    // The node is part of the quorum again.
    let third = cluster.others(leader)[1];
    cluster.nodes[third].kill();
    assert_eq!(
        cluster.ask(&release("held", held)),
        Frame::released(held, "held")
    );
}

#[test]
fn a_stop_in_the_middle_of_traffic_answers_or_closes_and_exits_cleanly() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let (granted, done) = (AtomicBool::new(false), AtomicBool::new(false));
    let held: Vec<_> = std::thread::scope(|scope| {
        let _ending = Ending(&done);
        let address = &cluster.nodes[leader].address;
        let (granted, done) = (&granted, &done);
        let clients: Vec<_> = (0..4)
            .map(|client| scope.spawn(move || take_until_refused(address, client, granted, done)))
            .collect();
        eventually("traffic", PATIENCE, || {
            granted.load(Ordering::Relaxed).then_some(())
        });
        cluster.nodes[leader].ask_to_stop();
        clients
            .into_iter()
            .flat_map(|client| client.join().expect("it ends quietly"))
            .collect()
    });
    assert_eq!(cluster.nodes[leader].wait(STOP_MAX).code(), Some(0));
    let mut session = cluster.leader_session();
    for (key, token) in held {
        assert_eq!(
            session.ask(acquire(&key, 0, 30, 1)),
            Frame::wait_over(1, &key)
        );
        assert_eq!(
            session.ask(release(&key, token)),
            Frame::released(token, &key)
        );
    }
}

/// Takes key after key until the node refuses or ends the session; gives back what it was granted.
fn take_until_refused(
    address: &str,
    client: u64,
    granted: &AtomicBool,
    done: &AtomicBool,
) -> Vec<(String, u64)> {
    let mut session = Raw::connect(address);
    let mut held = Vec::new();
    for number in (0..).take_while(|_| !done.load(Ordering::Relaxed)) {
        let key = format!("c{client}n{number}");
        if session.try_send(acquire(&key, 0, 250, number)).is_err() {
            break;
        }
        match session.receive_reply(PATIENCE) {
            Received::Frame(frame @ Frame::Granted { .. }) => {
                held.push((key, frame.token()));
                granted.store(true, Ordering::Relaxed);
            }
            Received::Frame(Frame::Moved(_) | Frame::Error(_)) | Received::End => break,
            other => panic!("expected a refusal or an orderly end, got {other:?}"),
        }
    }
    held
}

#[test]
fn a_single_node_cluster_serves_and_keeps_its_locks() {
    let mut cluster = Cluster::start(1);
    let token = cluster.hold("k");
    for round in 0..3 {
        if round == 1 {
            assert_eq!(cluster.nodes[0].stop().code(), Some(0));
        } else {
            cluster.nodes[0].kill();
        }
        cluster.start_all();
        assert_eq!(
            cluster.ask(&acquire("k", 0, 30, 2)),
            Frame::wait_over(2, "k")
        );
    }
    assert_eq!(
        cluster.ask(&release("k", token)),
        Frame::released(token, "k")
    );
    assert_eq!(
        cluster.ask(&acquire("k", 0, 30, 3)),
        Frame::granted(token + 1, 3, "k")
    );
}

#[test]
fn every_session_is_told_that_its_server_stops() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let follower = cluster.others(leader)[0];
    for index in [leader, follower] {
        let mut idle = cluster.session(index);
        idle.leads();
        let status = cluster.nodes[index].stop();
        assert_eq!(status.code(), Some(0));
        // An acquire that was on its way may be sent to another node.
        assert_eq!(idle.reply(), Frame::error("not_active"));
        idle.expect_end();
    }
}
