//! How long a rolling restart interrupts the service.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::faults::restart::STOP_MAX;
use crate::harness::raw::Received;
use crate::harness::{Cluster, Ending, Frame, PATIENCE, Raw, acquire, release};

#[test]
#[ignore = "heavy: asserts a time"]
fn a_rolling_restart_loses_no_lock_and_hardly_interrupts() {
    let mut cluster = Cluster::start_alone(3);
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
    // Leadership is handed over, so no timer of an election has to pass.
    assert!(
        longest < Duration::from_secs(3),
        "interrupted for {longest:?}"
    );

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

/// Takes and releases a key again and again, wherever the leader is; tokens must grow. Gives back
/// the longest time between two grants.
fn longest_interruption(addresses: &[String], done: &AtomicBool) -> Duration {
    let (mut last, mut longest, mut greatest) = (Instant::now(), Duration::ZERO, 0);
    while !done.load(Ordering::Relaxed) {
        for address in addresses {
            let Ok(mut session) = Raw::try_connect(address, b"") else {
                continue;
            };
            // A key of its own for each session: one whose answer was lost may stay held.
            let key = format!("session{greatest}");
            while !done.load(Ordering::Relaxed) && session.try_send(acquire(&key, 0, 1, 1)).is_ok()
            {
                let Received::Frame(Frame::Granted { token, .. }) = session.receive_reply(PATIENCE)
                else {
                    break;
                };
                assert!(token > greatest, "token {token} after {greatest}");
                greatest = token;
                longest = longest.max(last.elapsed());
                last = Instant::now();
                let released = Received::Frame(Frame::released(token, &key));
                if session.try_send(release(&key, token)).is_err()
                    || session.receive_reply(PATIENCE) != released
                {
                    break;
                }
            }
        }
    }
    longest
}
