//! Checks how long a failover or a takeover takes. In virtual time a busy machine changes nothing.
//!
//! Each scenario has one kind of fault, default timers, a fast network, and otherwise fast
//! disks. The seed only varies the order of events.

mod first_start;
mod late_acquires;
mod outages;
mod skewed_clocks;
mod world;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use clap::ValueEnum;
use client::Client;
use raft::node::ELECTION_TIMEOUT_MS;
use storage::Crash;
use tokio::time::sleep;

use crate::context::{HostId, now_ms};
use crate::network::address_of;
use crate::node::CLIENT_PORT;
use crate::settings::Settings;
use crate::tokens::TokenFile;
use world::{BUDGET, Observed, PATIENCE_MS, World};

/// How many leaders are killed, or go silent.
const ROUNDS: usize = 6;

/// The time between two faults, in which followers measure their new leader.
const CALM_MS: u64 = 2_000;

/// The longest acquire while leaders fail. Raft's timers alone would need 1.5 s.
const ACQUIRE_MS_MAX: u64 = 1_000;

/// The lease that must survive every failover, and that a dead holder leaves behind.
const LEASE_MS: u64 = 3_000;

/// How long after the end of a dead holder's lease the next waiter may get the lock.
const SUCCESSION_MS_MAX: u64 = 100;

/// How long three connected nodes of five may need to replace a leader that reaches one of them.
const STRANDED_MS_MAX: u64 = 5_000;

/// The time for each sync of a slow disk. It is more than the shortest election timer.
const SLOW_SYNC_MS: u64 = 600;

/// How long nodes with such disks may need to replace a killed leader. An election takes at least
/// two syncs, and the voters' own timers spoil some, so this allows for several.
const SLOW_ELECTION_MS_MAX: u64 = 10_000;

/// How long a follower whose disk hangs may count as reachable: 5 s, and a sample of its progress.
const HUNG_MS_MAX: u64 = 5_500;

/// How long nodes that all start at once may need for a leader. Raft's timers alone need 0.5 s.
const RESTART_MS_MAX: u64 = 400;

/// How long a waiter may need to get a free lock although its connection has died silently.
const DEAF_MS_MAX: u64 = 9_000;

/// A fault, with a limit on the time to recover from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    KilledLeaders,
    SilentLeaders,
    RollingRestarts,
    KilledHolder,
    StrandedLeader,
    SlowDisks,
    HungFollowers,
    RestartOfAll,
    DroppedConnection,
    /// The seed also chooses the kind of outage, the number of voters and the lengths.
    Outages,
    /// The seed also chooses how the calls end, and the lengths of their outages.
    LateAcquires,
    /// The seed also chooses the number of nodes, and which of them crashes when.
    FirstStart,
    /// The seed also chooses the order of the leaders, and the times of the calls.
    SkewedClocks,
}

impl Scenario {
    /// Returns the measured time in milliseconds, or the limit that was exceeded. The thread must
    /// be new.
    pub(crate) fn run(self, seed: u64) -> Result<u64, String> {
        let _token_file = TokenFile::create();
        let world = |nodes| with_holder(seed, nodes);
        match self {
            Self::KilledLeaders | Self::SilentLeaders | Self::RollingRestarts => {
                self.fail_leaders(&mut world(3)?)
            }
            Self::KilledHolder => kill_holder(&mut world(3)?),
            Self::StrandedLeader => strand_leader(&mut world(5)?),
            Self::SlowDisks => kill_leaders_on_slow_disks(&mut world(3)?),
            Self::HungFollowers => hang_followers(&mut world(3)?),
            Self::RestartOfAll => restart_all(&mut world(3)?),
            Self::DroppedConnection => drop_connection(&mut world(3)?),
            Self::Outages => outages::sweep(seed),
            Self::LateAcquires => late_acquires::sweep(seed),
            Self::FirstStart => first_start::run(seed),
            Self::SkewedClocks => skewed_clocks::run(seed),
        }
    }

    /// Returns the longest acquire. The holder must keep its lock throughout.
    fn fail_leaders(self, world: &mut World) -> Result<u64, String> {
        world.start_client(acquire_in_a_loop);
        world.pass(CALM_MS);
        let mut longest = 0;
        for round in 0..ROUNDS {
            let node = match self {
                Self::RollingRestarts => round % world.cluster.size,
                _ => world.leader(),
            };
            let host = &mut world.cluster.nodes[node];
            host.kept_down += 1;
            match self {
                Self::KilledLeaders => host.crash(Crash::Kill),
                Self::SilentLeaders => host.paused += 1,
                _ => host.terminate(),
            }
            longest = longest.max(world.pass(CALM_MS));
            let host = &mut world.cluster.nodes[node];
            (host.kept_down, host.paused) = (0, 0);
            longest = longest.max(world.pass(CALM_MS));
            if longest > ACQUIRE_MS_MAX {
                return Err(format!("an acquire took {longest} ms in round {round}"));
            }
            if world.observed.is_lost.load(Relaxed) {
                return Err(format!("the holder lost its lock in round {round}"));
            }
        }
        Ok(longest)
    }
}

/// Returns a calm cluster in which one client holds a lock.
fn with_holder(seed: u64, nodes: usize) -> Result<World, String> {
    let mut world = World::new(&Settings::undisturbed(seed, nodes));
    world.start_client(hold);
    world.until("the first grant", PATIENCE_MS, |world| world.holders() == 1)?;
    world.pass(CALM_MS);
    Ok(world)
}

/// Returns the time from the holder's death to the next grant.
fn kill_holder(world: &mut World) -> Result<u64, String> {
    world.start_client(hold);
    // By then the lease has been renewed.
    world.pass(2 * LEASE_MS);
    if world.holders() != 1 {
        return Err("the waiter got the lock of a live holder".to_owned());
    }
    world.clients.remove(0);
    let ms_max = LEASE_MS + SUCCESSION_MS_MAX;
    world.until("the next grant", ms_max, |world| world.holders() == 2)
}

/// Returns the time to the next grant, after the holder and the waiter's connection have died.
fn drop_connection(world: &mut World) -> Result<u64, String> {
    world.start_client(hold);
    // The worst moment: the waiter's second probe has just been answered.
    world.pass(4_200);
    let (network, leader) = (&world.cluster.network, HostId(world.leader()));
    let newest = network
        .connections_to(address_of(leader, CLIENT_PORT))
        .pop();
    network.drop_connection(newest.expect("the waiter is connected"), u64::MAX);
    world.clients.remove(0);
    world.until("the next grant", DEAF_MS_MAX, |world| world.holders() == 2)
}

/// Returns the time to the next leader. The old one's heartbeats still reach a node whose vote the
/// other two need.
fn strand_leader(world: &mut World) -> Result<u64, String> {
    let leader = world.leader();
    let after = |steps| (leader + steps) % 5;
    let down = &mut world.cluster.nodes[after(1)];
    down.kept_down += 1;
    down.crash(Crash::Kill);
    for follower in [after(2), after(3)] {
        world.cluster.network.cut(HostId(leader), HostId(follower));
        world.cluster.network.cut(HostId(follower), HostId(leader));
    }
    world.until("another leader", STRANDED_MS_MAX, |world| {
        world.cluster.leader.is_some_and(|next| next.0 != leader)
    })
}

/// Returns the longest time from a leader's death to the next leader.
fn kill_leaders_on_slow_disks(world: &mut World) -> Result<u64, String> {
    world.sync_ms = Some(SLOW_SYNC_MS);
    let mut longest = 0;
    for _ in 0..ROUNDS {
        let leader = world.leader();
        let host = &mut world.cluster.nodes[leader];
        host.kept_down += 1;
        host.crash(Crash::Kill);
        longest = longest.max(
            world.until("another leader", SLOW_ELECTION_MS_MAX, |world| {
                world.cluster.leader.is_some_and(|next| next.0 != leader)
            })?,
        );
        world.cluster.nodes[leader].kept_down = 0;
        // A start has many syncs.
        world.pass(PATIENCE_MS);
    }
    Ok(longest)
}

/// Returns the time for which the leader keeps a quorum whose disks hang. The holder's renewals
/// give them something to write.
fn hang_followers(world: &mut World) -> Result<u64, String> {
    let leader = world.leader();
    for follower in (0..world.cluster.size).filter(|node| *node != leader) {
        world
            .cluster
            .network
            .stall_disk(HostId(follower), PATIENCE_MS);
    }
    let ms_max = LEASE_MS + HUNG_MS_MAX + ELECTION_TIMEOUT_MS;
    world.until("the loss of the quorum", ms_max, |world| {
        world.cluster.leader.is_none()
    })
}

/// Returns the time from the start of all nodes to their first leader.
fn restart_all(world: &mut World) -> Result<u64, String> {
    let size = world.cluster.size;
    for host in &mut world.cluster.nodes[..size] {
        host.kept_down += 1;
        host.crash(Crash::Kill);
    }
    world.pass(CALM_MS);
    for host in &mut world.cluster.nodes[..size] {
        host.kept_down = 0;
    }
    world.until("a leader", RESTART_MS_MAX, |world| {
        world.cluster.leader.is_some()
    })
}

/// Waits for the one renewed lock, and holds it until it is lost.
async fn hold(client: Client, observed: Arc<Observed>) {
    let acquire = client.lock("held", BUDGET);
    let acquire = acquire.lease(Duration::from_millis(LEASE_MS)).renew();
    let ticket = acquire.wait_forever().await.expect("it waits for good");
    observed.holders.fetch_add(1, Relaxed);
    ticket.lost().await;
    observed.is_lost.store(true, Relaxed);
}

/// Acquires and releases one key. Its lease is long, so a grant left behind stops the loop.
async fn acquire_in_a_loop(client: Client, observed: Arc<Observed>) {
    loop {
        observed.acquire_began_ms.store(now_ms(), Relaxed);
        let acquire = client.lock("loop", BUDGET).wait_forever();
        let ticket = acquire.lease(Duration::from_secs(250)).await;
        let released = ticket.expect("the key is free").release().await;
        // After a failover, a repeated release may find that the first one took effect.
        let _ = released.expect("a leader answers");
        sleep(Duration::from_millis(20)).await;
    }
}
