//! The official client while nodes die under it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use client::{Client, Error, ReleaseOutcome, Ticket};

use crate::harness::{Cluster, Ending};

/// How often a node is killed, leaders and followers in turn, and how long each stays down.
const KILLS: u64 = 24;
const DOWN: Duration = Duration::from_millis(500);

const TASKS: usize = 64;
const KEYS: usize = 32;

/// Short, so that a grant which no client knows of blocks its key for less than a wait.
const LEASE: Duration = Duration::from_secs(3);
const WAIT: Duration = Duration::from_secs(20);

/// The data that one key protects.
#[derive(Default)]
struct Guarded {
    held: AtomicBool,
    token: AtomicU64,
    /// Read before the work and written after it, so that a second holder loses a count.
    count: AtomicU64,
    made: AtomicU64,
}

/// The results of all calls.
#[derive(Default, Debug)]
struct CallResults {
    done: u64,
    not_current: u64,
    failed: BTreeMap<String, u64>,
}

#[test]
#[ignore = "heavy: kills 24 nodes under load"]
fn calls_ride_through_nodes_that_are_killed_in_turn() {
    let mut cluster = Cluster::start(3);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let keys: Arc<Vec<Guarded>> = Arc::new((0..KEYS).map(|_| Guarded::default()).collect());
    let done = Arc::new(AtomicBool::new(false));
    let client = client(&runtime, &cluster);
    let tasks: Vec<_> = (0..TASKS)
        .map(|task| {
            runtime.spawn(work(
                client.clone(),
                Arc::clone(&keys),
                task,
                Arc::clone(&done),
            ))
        })
        .collect();
    {
        let _ending = Ending(&done);
        kill_in_turn(&mut cluster);
    }
    let mut results = CallResults::default();
    for task in tasks {
        let theirs = runtime.block_on(task).expect("no task found a violation");
        results.done += theirs.done;
        results.not_current += theirs.not_current;
        for (error, count) in theirs.failed {
            *results.failed.entry(error).or_default() += count;
        }
    }
    println!("{KILLS} kills: {results:?}");
    for (key, guarded) in keys.iter().enumerate() {
        let count = guarded.count.load(Ordering::SeqCst);
        assert_eq!(count, guarded.made.load(Ordering::SeqCst), "key {key}");
    }
    // Of each task one request at most is open when a node dies.
    let failed: u64 = results.failed.values().sum();
    assert!(failed <= KILLS * TASKS as u64, "{results:?}");
    assert!(results.done > failed, "{results:?}");
}

pub(crate) fn client(runtime: &tokio::runtime::Runtime, cluster: &Cluster) -> Client {
    let _inside = runtime.enter();
    let addresses = cluster.nodes.iter().map(|node| node.address.clone());
    let client = Client::builder().addresses(addresses).build();
    client.expect("the addresses are in order")
}

/// Kills the leader and then a follower, again and again.
fn kill_in_turn(cluster: &mut Cluster) {
    for kill in 0..KILLS {
        let leader = cluster.settle();
        let victim = match kill % 2 {
            0 => leader,
            _ => cluster.others(leader)[0],
        };
        cluster.nodes[victim].kill();
        std::thread::sleep(DOWN);
        cluster.nodes[victim].spawn();
    }
    cluster.settle();
}

async fn work(
    client: Client,
    keys: Arc<Vec<Guarded>>,
    task: usize,
    done: Arc<AtomicBool>,
) -> CallResults {
    let mut results = CallResults::default();
    for turn in 0.. {
        if done.load(Ordering::Relaxed) {
            break;
        }
        let key = (task + turn) % KEYS;
        match operate(&client, &keys[key], key).await {
            Ok(ReleaseOutcome::Released) => results.done += 1,
            Ok(ReleaseOutcome::NotCurrent | ReleaseOutcome::Over) => results.not_current += 1,
            Err(
                error @ (Error::Indeterminate
                | Error::InsufficientLease { .. }
                | Error::NoLeader
                | Error::NotConnected),
            ) => {
                *results.failed.entry(error.to_string()).or_default() += 1;
            }
            Err(error) => panic!("{error:?} while nodes are killed one at a time"),
        }
    }
    results
}

async fn operate(client: &Client, guarded: &Guarded, key: usize) -> Result<ReleaseOutcome, Error> {
    let name = format!("ride-{key}");
    let asked = client.lock(&name, LEASE / 3).wait(WAIT).lease(LEASE);
    let ticket = asked.await?;
    use_it(&ticket, guarded).await;
    ticket.release().await
}

/// The work under the lock, and the look at whether anybody else is at it.
async fn use_it(ticket: &Ticket, guarded: &Guarded) {
    let token = ticket.token().get();
    assert!(
        !guarded.held.swap(true, Ordering::SeqCst),
        "two holders of {ticket:?}"
    );
    let before = guarded.token.swap(token, Ordering::SeqCst);
    assert!(before < token, "{token} after {before}");
    let count = guarded.count.load(Ordering::SeqCst);
    tokio::task::yield_now().await;
    guarded.count.store(count + 1, Ordering::SeqCst);
    guarded.made.fetch_add(1, Ordering::SeqCst);
    guarded.held.store(false, Ordering::SeqCst);
}
