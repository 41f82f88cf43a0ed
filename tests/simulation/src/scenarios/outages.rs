//! Bounds the time from the end of an outage, which takes the quorum away, to the next grant.
//!
//! A delay often shows only for lengths just beyond some timer, so one seed plays many lengths of
//! one kind of outage, one after the other. The first [`SEEDS`] seeds play every kind, with
//! three and with five voters. The next ones have other lengths, and an idle cluster in place of a
//! busy one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use callers::Connector;
use client::Client;
use fastrand::Rng;
use raft::node::HEARTBEAT_MS;
use storage::Crash;
use tokio::time::sleep;

use super::world::{BUDGET, Observed, PATIENCE_MS, World};
use crate::canaries;
use crate::context::{HostId, now_ms};
use crate::inspect::LOOK_MS;
use crate::node::leads;
use crate::process::Process;
use crate::settings::Settings;

/// The maximum time from the end of an outage to the next grant.
const RECOVERY_MS_MAX: u64 = 500;

/// The lengths of outages as ranges with their steps. Most timers expire within the first range:
/// silence, heartbeats, appends, dials, leases and elections. Then follow the quiet phases, a disk
/// that counts as hung, and connections that count as dead.
const LENGTHS_MS: [(u64, u64, u64); 3] = [
    (100, 2_200, 70),
    (2_200, 7_400, 400),
    (7_400, 12_000, 1_150),
];

/// The time between two outages, in which the followers measure their leader.
const CALM_MS: u64 = 500;

/// The shortest absence of a leader. One that replies to a probe after all counts as a false alarm,
/// and its followers rightly wait longer for the next one.
const ABSENCE_MS_MIN: u64 = 1_500;

/// The seeds that play each kind with each number of voters.
const SEEDS: u64 = 2 * KINDS.len() as u64;

/// The fault of the nodes that are not away.
#[derive(Clone, Copy, Debug)]
enum Outage {
    /// All packets between them are dropped.
    Dropped,
    /// The same, except for the packets from the leader.
    DroppedOneWay,
    /// Their connections are reset, and new ones refused.
    Refused,
    /// One follower's packets are dropped.
    FollowerCutOff,
    FollowerPaused,
    LeaderPaused,
    AllPaused,
    FollowersDisksStall,
    AllDisksStall,
    FollowersRestart,
}

/// The largest minority may be away from the start of the outage until after the next grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Away {
    Nobody,
    KilledFollowers,
    SilentFollowers,
    KilledLeader,
    SilentLeader,
}

const KINDS: [(Outage, Away); 14] = [
    (Outage::Dropped, Away::Nobody),
    (Outage::Dropped, Away::KilledLeader),
    (Outage::Dropped, Away::SilentLeader),
    (Outage::DroppedOneWay, Away::Nobody),
    (Outage::Refused, Away::Nobody),
    (Outage::FollowerCutOff, Away::SilentFollowers),
    (Outage::FollowerPaused, Away::KilledFollowers),
    (Outage::FollowerPaused, Away::KilledLeader),
    (Outage::LeaderPaused, Away::KilledFollowers),
    (Outage::AllPaused, Away::Nobody),
    (Outage::AllPaused, Away::SilentFollowers),
    (Outage::FollowersDisksStall, Away::Nobody),
    (Outage::AllDisksStall, Away::Nobody),
    (Outage::FollowersRestart, Away::Nobody),
];

/// Returns the longest time to recover, or all lengths for which it was too long.
pub(super) fn sweep(seed: u64) -> Result<u64, String> {
    let (outage, away) = KINDS[(seed % SEEDS / 2) as usize];
    let voters = [3, 5][(seed % 2) as usize];
    let is_busy = (seed / SEEDS).is_multiple_of(2);
    let mut world = World::new(&Settings::undisturbed(seed, voters));
    if is_busy {
        world.start_client(acquire_new_keys);
    }
    let mut random = Rng::with_seed(seed);
    let mut times = Vec::new();
    for (from, to, step) in LENGTHS_MS {
        for first in (from..to).step_by(step as usize) {
            world.until("a whole cluster", PATIENCE_MS, |world| {
                world.cluster.leader.is_some() && world.cluster.has_voters(voters)
            })?;
            // So that the outage meets any phase of the heartbeats.
            world.pass(CALM_MS + random.u64(..HEARTBEAT_MS));
            let length = first + random.u64(..step);
            let took = play(&mut world, outage, away, length, &mut random)?;
            times.push((length, took));
        }
    }
    let longest = times.iter().map(|(_, took)| *took).max();
    times.retain(|(_, took)| *took > RECOVERY_MS_MAX);
    if times.is_empty() {
        return Ok(longest.unwrap_or_default());
    }
    Err(format!(
        "{outage:?} with {away:?} away, of {voters} voters: \
         no grant within {RECOVERY_MS_MAX} ms; (length, ms to recover): {times:?}"
    ))
}

/// Plays one outage. Returns the time from its end to the next grant.
fn play(
    world: &mut World,
    outage: Outage,
    away: Away,
    length_ms: u64,
    random: &mut Rng,
) -> Result<u64, String> {
    let (size, leader) = (world.cluster.size, world.leader());
    let mut present: Vec<_> = (0..size).filter(|node| *node != leader).collect();
    random.shuffle(&mut present);
    match away {
        Away::KilledLeader | Away::SilentLeader => present.push(leader),
        _ => present.insert(0, leader),
    }
    let absent = match away {
        Away::Nobody => Vec::new(),
        _ => present.split_off(size / 2 + 1),
    };
    let roles = Roles { leader, present };

    tracing::info!(length_ms, leader, ?absent, "an outage begins");
    away.set(world, &absent, true);
    outage.set(world, &roles, true);
    world.pass(length_ms);
    outage.set(world, &roles, false);
    tracing::info!("the outage ends");
    let took = until_grant(world, &roles.present)?;
    tracing::info!(length_ms, took, "granted after the outage");
    if absent.contains(&leader) {
        world.pass(ABSENCE_MS_MIN.saturating_sub(length_ms + took));
    }
    away.set(world, &absent, false);
    Ok(took)
}

/// The nodes at the start of an outage.
struct Roles {
    leader: usize,
    /// Those that are not away. The last one is a follower.
    present: Vec<usize>,
}

impl Outage {
    /// Begins or ends the outage.
    fn set(self, world: &mut World, roles: &Roles, is_on: bool) {
        let all = &roles.present[..];
        let follower = &all[all.len() - 1..];
        let mut followers = all.to_vec();
        followers.retain(|node| *node != roles.leader);
        match self {
            Self::Dropped => cut(world, &links(all, all), is_on),
            Self::DroppedOneWay => cut(world, &links(&followers, all), is_on),
            Self::Refused => {
                world.cluster.network.refuse(&links(all, all), is_on);
                if is_on {
                    world.cluster.network.reset_connections(&links(all, all));
                }
            }
            Self::FollowerCutOff => isolate(world, follower, is_on),
            Self::FollowerPaused => pause(world, follower, is_on),
            Self::LeaderPaused => pause(world, &[roles.leader], is_on),
            Self::AllPaused => pause(world, all, is_on),
            Self::FollowersDisksStall => stall_disks(world, &followers, is_on),
            Self::AllDisksStall => stall_disks(world, all, is_on),
            Self::FollowersRestart => kill(world, &followers, is_on),
        }
    }
}

impl Away {
    fn set(self, world: &mut World, nodes: &[usize], is_on: bool) {
        match self {
            Self::Nobody => {}
            Self::KilledFollowers | Self::KilledLeader => kill(world, nodes, is_on),
            Self::SilentFollowers | Self::SilentLeader => isolate(world, nodes, is_on),
        }
    }
}

/// Returns the directions from some nodes to others.
fn links(from: &[usize], to: &[usize]) -> Vec<(HostId, HostId)> {
    let pairs = from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b)));
    let pairs = pairs.filter(|(a, b)| a != b);
    pairs.map(|(a, b)| (HostId(a), HostId(b))).collect()
}

fn cut(world: &World, links: &[(HostId, HostId)], is_on: bool) {
    for (from, to) in links {
        match is_on {
            true => world.cluster.network.cut(*from, *to),
            false => world.cluster.network.mend(*from, *to),
        }
    }
}

/// Drops all packets between these hosts and the nodes, or ends that.
pub(super) fn isolate(world: &World, nodes: &[usize], is_on: bool) {
    let all: Vec<_> = (0..world.cluster.size).collect();
    cut(world, &links(nodes, &all), is_on);
    cut(world, &links(&all, nodes), is_on);
}

fn pause(world: &mut World, nodes: &[usize], is_on: bool) {
    for node in nodes {
        world.cluster.nodes[*node].paused = is_on.into();
    }
}

fn stall_disks(world: &World, nodes: &[usize], is_on: bool) {
    for node in nodes {
        match is_on {
            true => world.cluster.network.stall_disk(HostId(*node), PATIENCE_MS),
            false => world.cluster.network.resume_disk(HostId(*node)),
        }
    }
}

fn kill(world: &mut World, nodes: &[usize], is_on: bool) {
    for node in nodes {
        let host = &mut world.cluster.nodes[*node];
        host.kept_down = is_on.into();
        if is_on {
            host.crash(Crash::Kill);
        }
    }
}

/// Returns the time until one of `nodes` grants a key that was requested from now on. The requests
/// come from the leader's own host, so no client's backoff counts.
fn until_grant(world: &mut World, nodes: &[usize]) -> Result<u64, String> {
    let network = Arc::new(world.cluster.network.clone());
    let connector = Connector::new(Arc::clone(&world.cluster.recorder), network);
    let (began, is_granted) = (now_ms(), Arc::new(AtomicBool::new(false)));
    let mut requests = Vec::new();
    while !is_granted.load(Relaxed) {
        if now_ms() - began > PATIENCE_MS {
            return Err(format!("no grant within {PATIENCE_MS} ms after an outage"));
        }
        for host in nodes.iter().map(|node| &world.cluster.nodes[*node]) {
            if now_ms().is_multiple_of(2 * LOOK_MS) && host.seen.as_ref().is_some_and(leads) {
                let key = format!("after-{}", now_ms());
                let tried = canaries::try_key(connector.clone(), host.address(), key);
                let is_granted = Arc::clone(&is_granted);
                requests.push(Process::start(host.id, async move {
                    is_granted.fetch_or(tried.await, Relaxed);
                }));
            }
        }
        requests.iter_mut().for_each(Process::step);
        requests.retain(|request| !request.has_ended());
        world.step();
    }
    Ok(now_ms() - began)
}

/// Keeps entries in flight, so that an outage catches them in TCP's backoff.
async fn acquire_new_keys(client: Client, _: Arc<Observed>) {
    loop {
        let acquire = client.lock(format!("busy-{}", now_ms()), BUDGET);
        // Many of these fail during an outage.
        if let Ok(ticket) = acquire.lease(Duration::from_secs(1)).await {
            let _ = ticket.release().await;
        }
        sleep(Duration::from_millis(100)).await;
    }
}
