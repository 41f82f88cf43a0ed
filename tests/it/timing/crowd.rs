//! A crowd that reconnects must not delay the new leader for longer than the default timers allow.

use std::time::{Duration, Instant};

use client::{Client, Error, ReleaseOutcome};

use crate::faults::client::client;
use crate::harness::raw::Received;
use crate::harness::{Cluster, Frame, Raw, SETTLE};

/// The default election timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// As many as a node's default limit on connections has room for, with some to spare.
const CROWD: usize = 1000;

/// How long it takes at most to read what has arrived.
const AT_HAND: Duration = Duration::from_millis(100);

#[test]
#[ignore = "heavy: asserts a time"]
fn a_crowd_that_loses_its_leader_does_not_make_a_second_election() {
    let mut cluster = Cluster::start_alone(3);
    let leader = cluster.settle();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let clients: Vec<_> = (0..CROWD).map(|_| client(&runtime, &cluster)).collect();
    runtime.block_on(async {
        for client in &clients {
            let ready = client.wait_ready(SETTLE).await;
            ready.expect("there is room for all of them");
        }
    });
    let others = cluster.others(leader);
    let watchers: Vec<_> = others.iter().map(|node| cluster.session(*node)).collect();
    cluster.nodes[leader].kill();
    // Every one of them wants something at once.
    let calls: Vec<_> = clients
        .iter()
        .enumerate()
        .map(|(index, client)| runtime.spawn(lock_and_release(client.clone(), index)))
        .collect();
    let outcomes = calls.into_iter().map(|call| runtime.block_on(call));
    let granted = outcomes.filter(|outcome| matches!(outcome, Ok(Ok(_))));
    // What was sent to the leader as it died is unknown.
    assert!(granted.count() >= CROWD * 9 / 10);
    let next = cluster.settle();
    let (former, next) = (&cluster.nodes[leader].address, &cluster.nodes[next].address);
    let until = Instant::now() + 3 * ELECTION_TIMEOUT;
    for watcher in watchers {
        let mut named = leaders_named(watcher, until);
        named.retain(|address| address != former);
        assert_eq!(named, std::slice::from_ref(next), "one leader, named once");
    }
}

async fn lock_and_release(client: Client, index: usize) -> Result<ReleaseOutcome, Error> {
    let name = format!("crowd-{index}");
    let asked = client.lock(&name, Duration::ZERO).wait(SETTLE);
    asked.await?.release().await
}

/// The leaders that a node names until then.
fn leaders_named(mut watcher: Raw, until: Instant) -> Vec<String> {
    let mut named = Vec::new();
    loop {
        // What has arrived by then is read even when that moment is over.
        let left = until.saturating_duration_since(Instant::now());
        match watcher.receive(left.max(AT_HAND)) {
            Received::Frame(Frame::Leads(address)) => named.push(address),
            Received::Nothing => return named,
            other => panic!("{other:?}"),
        }
    }
}
