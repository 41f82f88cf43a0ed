//! How long a rolling restart interrupts the service.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::faults::restart::STOP_MAX;
use crate::harness::raw::Received;
use crate::harness::{Cluster, Ending, Frame, PATIENCE, Raw, acquire, release};

/// The maximum time without a grant.
const INTERRUPTION_MAX: Duration = Duration::from_secs(3);

#[test]
#[ignore = "heavy: asserts a time"]
fn a_rolling_restart_loses_no_lock_and_hardly_interrupts() {
    restart_each_node(Cluster::start_alone(3));
}

#[test]
#[ignore = "heavy: asserts a time"]
fn a_rolling_restart_waits_for_no_election_timer() {
    // A default timer would expire within the allowed interruption, but this one cannot.
    let timeout_ms = (2 * INTERRUPTION_MAX).as_millis().to_string();
    let flags = ["--cluster-election-timeout-ms", &timeout_ms];
    restart_each_node(Cluster::start_alone_with(3, &flags));
}

/// Restarts one node after another. No lock may be lost, and grants must continue.
fn restart_each_node(mut cluster: Cluster) {
    let keys: Vec<_> = (0..10).map(|n| format!("held{n}")).collect();
    let mut session = cluster.leader_session();
    let tokens: Vec<_> = keys
        .iter()
        .map(|key| session.ask(acquire(key, 0, 250, 1)).token())
        .collect();
    let addresses: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.address.clone())
        .collect();

    let done = AtomicBool::new(false);
    let longest = std::thread::scope(|scope| {
        let ending = Ending(&done);
        let client = scope.spawn(|| longest_interruption(&addresses, &done));
        for index in 0..3 {
            let asked = Instant::now();
            cluster.nodes[index].ask_to_stop();
            let status = cluster.nodes[index].wait(STOP_MAX);
            assert_eq!(
                status.code(),
                Some(0),
                "{status}, after {:?}",
                asked.elapsed()
            );
            cluster.nodes[index].spawn();
            cluster.settle();
        }
        drop(ending);
        client.join().expect("the client goes on through all of it")
    });
    println!("the longest time without a grant: {longest:?}");
    assert!(longest < INTERRUPTION_MAX, "interrupted for {longest:?}");

    for (key, token) in keys.iter().zip(tokens) {
        assert_eq!(
            cluster.ask(&acquire(key, 0, 30, 2)),
            Frame::wait_over(2, key)
        );
        assert_eq!(
            cluster.ask(&release(key, token)),
            Frame::released(token, key)
        );
    }
}

/// Acquires and releases keys wherever the leader is, and checks that tokens grow. Returns the
/// longest time without a grant. It ends only with a grant that it requested after `done` was set,
/// or after [`PATIENCE`] without one, so an outage at the end counts too.
fn longest_interruption(addresses: &[String], done: &AtomicBool) -> Duration {
    let (mut last, mut longest, mut greatest) = (Instant::now(), Duration::ZERO, 0);
    for (number, address) in addresses.iter().cycle().enumerate() {
        if last.elapsed() > PATIENCE {
            break;
        }
        let Ok(mut session) = Raw::try_connect(address, b"") else {
            continue;
        };
        // A key of its own for each session: one whose answer was lost may stay held.
        let key = format!("session{number}");
        loop {
            let is_final = done.load(Ordering::Relaxed);
            if session.try_send(acquire(&key, 0, 1, 1)).is_err() {
                break;
            }
            let Received::Frame(Frame::Granted { token, .. }) = session.receive_reply(PATIENCE)
            else {
                break;
            };
            assert!(token > greatest, "token {token} after {greatest}");
            greatest = token;
            longest = longest.max(last.elapsed());
            last = Instant::now();
            if is_final {
                return longest;
            }
            let released = Received::Frame(Frame::released(token, &key));
            if session.try_send(release(&key, token)).is_err()
                || session.receive_reply(PATIENCE) != released
            {
                break;
            }
        }
    }
    longest.max(last.elapsed())
}
