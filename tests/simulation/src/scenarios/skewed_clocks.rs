//! Two hosts call the same jobs every minute, and one of them has a slow clock. Each node leads in
//! turn: one with a true clock, one that is 200 s fast, and one that is hours fast.
//!
//! The healthy host must never be refused, not even for a backfill. The slow one must never begin a
//! run while the job is already past its clock, whether the job's runs succeed or fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use callers::Dialer as _;
use client::{Client, Error, Once, Ticket};
use fastrand::Rng;
use tokio::time::sleep;

use super::world::{PATIENCE_MS, World};
use crate::context::{HostId, now_ms, set_clock_skew, unix_ms};
use crate::node::peer;
use crate::process::Process;
use crate::settings::Settings;

const NODES_FAST_SECONDS: [i64; 3] = [0, 200, 3 * 3600];
const HOST_SLOW_SECONDS: i64 = 8 * 60;

/// A minute of the wall clock, in milliseconds of the simulation.
const MINUTE_MS: u64 = 2_000;

/// How long each node leads. It is long enough for the slow host to reach expired records.
const TURN_MS: u64 = 10 * MINUTE_MS;

const JOBS: [&str; 2] = ["succeeds", "fails"];

#[derive(Default)]
struct Seen {
    /// The newest minute that each job has begun.
    newest: BTreeMap<&'static str, u64>,
    backfills: u64,
    refusals: u64,
    violation: Option<String>,
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Seen>>);

impl Log {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().expect("no caller panics")
    }
}

/// Returns the time for which it has played.
pub(super) fn run(seed: u64) -> Result<u64, String> {
    let size = NODES_FAST_SECONDS.len();
    let mut world = World::new(&Settings::undisturbed(seed, size));
    for (node, seconds) in NODES_FAST_SECONDS.into_iter().enumerate() {
        set_clock_skew(HostId(node), seconds);
    }
    let (healthy, slow) = (world.client_host, HostId(world.client_host.0 + 1));
    set_clock_skew(slow, -HOST_SLOW_SECONDS);
    let log = Log::default();
    for host in [healthy, slow] {
        let nodes = Vec::from_iter((0..size).map(|node| peer(HostId(node)).client));
        let (network, log) = (world.cluster.network.clone(), log.clone());
        world.clients.push(Process::start(host, async move {
            let client = network.official_client(&nodes);
            let client = client.expect("the addresses are valid");
            call_forever(client, host == slow, Rng::with_seed(seed), log).await;
        }));
    }
    for node in (0..size).map(|turn| (turn + seed as usize) % size) {
        make_leader(&mut world, node)?;
        world.pass(TURN_MS);
        let mut seen = log.seen();
        if let Some(violation) = seen.violation.take() {
            return Err(format!("under node {node}: {violation}"));
        }
        if seen.backfills == 0 || seen.refusals == 0 {
            return Err(format!("node {node} met no backfill, or refused nobody"));
        }
        (seen.backfills, seen.refusals) = (0, 0);
    }
    Ok(now_ms())
}

/// Stops the other leaders, one after the other, until `node` is elected.
fn make_leader(world: &mut World, node: usize) -> Result<(), String> {
    const ELECTIONS_MAX: usize = 50;
    for _ in 0..ELECTIONS_MAX {
        world.until("a whole cluster", PATIENCE_MS, |world| {
            world.cluster.leader.is_some() && world.cluster.has_voters(world.cluster.size)
        })?;
        let leader = world.leader();
        if leader == node {
            return Ok(());
        }
        world.cluster.nodes[leader].terminate();
        world.pass(MINUTE_MS);
    }
    Err(format!("node {node} was never elected"))
}

async fn call_forever(client: Client, is_slow: bool, mut random: Rng, log: Log) {
    loop {
        for job in JOBS {
            let minutes_ago = match !is_slow && random.u8(..3) == 0 {
                true => random.u64(1..10),
                false => 0,
            };
            call(&client, job, is_slow, minutes_ago, &log).await;
        }
        sleep(Duration::from_millis(random.u64(..MINUTE_MS / 2))).await;
    }
}

async fn call(client: &Client, job: &'static str, is_slow: bool, minutes_ago: u64, log: &Log) {
    let (called, minute) = (now_ms(), unix_ms() / 60_000 - minutes_ago);
    let once = Once::per(Duration::from_secs(60))
        .at(UNIX_EPOCH + Duration::from_secs(minute * 60))
        .remember(Duration::from_millis(2 * MINUTE_MS))
        .lease(Duration::from_secs(2))
        .at_most_once();
    let work = async |_: &Ticket| {
        let mut seen = log.seen();
        let newest = seen.newest.entry(job).or_default();
        *newest = minute.max(*newest);
        if *newest > unix_ms() / 60_000 {
            seen.violation = Some(format!("a slow host began minute {minute} of {job:?}"));
        }
        seen.backfills += u64::from(minutes_ago > 0);
        (job == JOBS[0]).then_some(()).ok_or(Error::Busy)
    };
    let Err(error) = client.once(job, once, work).await else {
        return;
    };
    if error.to_string().contains("behind the leader's") {
        let mut seen = log.seen();
        seen.refusals += 1;
        // A call that a failover has held up may rightly find that its record has expired.
        if !is_slow && now_ms() - called < MINUTE_MS {
            seen.violation = Some(format!("a healthy host was refused: {error}"));
        }
    }
}
