//! Operators bootstrap a cluster: at the wrong node, two at once, and while a node loses power.
//!
//! Exactly one cluster must result, and none without a request to the initiator.

use std::sync::Arc;

use fastrand::Rng;
use futures_util::FutureExt as _;
use raft::node::BootstrapOutcome;
use storage::Crash;
use tokio::task::JoinHandle;

use super::world::{PATIENCE_MS, World};
use crate::settings::Settings;

/// The node with the smallest address.
const INITIATOR: usize = 0;

/// Time for several rounds of each node, in which an unrequested cluster would form.
const IDLE_MS: u64 = 5_000;

/// An attempt takes less, so a crash in this time may hit each of its steps.
const ATTEMPT_MS: u64 = 80;

/// The most requests that an operator needs after the crash.
const REQUESTS_MAX: usize = 5;

/// Returns the time from the last request until all nodes are voters under one leader.
pub(super) fn run(seed: u64) -> Result<u64, String> {
    let mut random = Rng::with_seed(seed);
    let size = [3, 3, 5][random.usize(..3)];
    let world = &mut World::new(&Settings {
        awaits_bootstrap: true,
        ..Settings::undisturbed(seed, size)
    });
    stay_empty(world, "without a request")?;

    let misdirected = ask(world, random.usize(1..size))?;
    if misdirected != BootstrapOutcome::NotInitiator(world.cluster.nodes[INITIATOR].address()) {
        return Err(format!("the wrong node answered {misdirected:?}"));
    }
    stay_empty(world, "after a request to the wrong node")?;

    // The tasks continue without their handles.
    send(world, INITIATOR);
    world.pass(random.u64(..ATTEMPT_MS / 4));
    send(world, INITIATOR);
    world.pass(random.u64(..ATTEMPT_MS));
    let victim = [INITIATOR, random.usize(..size)][random.usize(..2)];
    world.cluster.nodes[victim].crash(Crash::PowerCut);
    world.pass(IDLE_MS);
    ask_until_done(world)?;

    let ms = world.until("a cluster of all nodes", PATIENCE_MS, |world| {
        let mut seen = world.cluster.nodes[..size].iter().map(|host| &host.seen);
        world.cluster.leader.is_some() && seen.all(|it| it.as_ref().is_some_and(|it| it.is_voter))
    })?;
    let again = ask(world, random.usize(..size))?;
    let clusters = std::mem::take(&mut world.cluster.counters).len();
    if again != BootstrapOutcome::Exists || clusters != 1 {
        return Err(format!("{clusters} clusters, and the answer {again:?}"));
    }

    for host in &mut world.cluster.nodes[..size] {
        host.wipe();
    }
    stay_empty(world, "after the loss of all disks")?;
    Ok(ms)
}

fn stay_empty(world: &mut World, when: &str) -> Result<(), String> {
    world.pass(IDLE_MS);
    match world.cluster.counters.is_empty() {
        true => Ok(()),
        false => Err(format!("a cluster has formed {when}")),
    }
}

fn send(world: &World, node: usize) -> JoinHandle<BootstrapOutcome> {
    let task = world.cluster.nodes[node].with_node(|node| {
        let node = Arc::clone(node);
        tokio::spawn(async move { node.bootstrap().await })
    });
    task.expect("the node has had time to start")
}

fn ask(world: &mut World, node: usize) -> Result<BootstrapOutcome, String> {
    let task = send(world, node);
    world.until("an answer", PATIENCE_MS, |_| task.is_finished())?;
    let outcome = task.now_or_never().and_then(Result::ok);
    outcome.ok_or_else(|| format!("node {node} has ended during a request"))
}

/// Repeats the request as the command does.
fn ask_until_done(world: &mut World) -> Result<(), String> {
    for _ in 0..REQUESTS_MAX {
        match ask(world, INITIATOR)? {
            BootstrapOutcome::Formed | BootstrapOutcome::Exists => return Ok(()),
            BootstrapOutcome::Waiting(_) => world.pass(1_000),
            refused => return Err(format!("the initiator answered {refused:?}")),
        };
    }
    Err("the bootstrap has not finished after the crash".to_owned())
}
