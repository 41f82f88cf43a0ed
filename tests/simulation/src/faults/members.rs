//! Changes of the leader and of the members, and a bootstrap with two initiators.

use std::ops::Range;
use std::sync::Arc;

use raft::node::Overview;
use storage::Crash;

use super::fault::Fault;
use super::operator;
use crate::context::{HostId, now_ms};
use crate::node::peer;
use crate::settings::SPARE_HOSTS;

/// The pause before an operator asks again, in milliseconds.
const ASK_AGAIN_MS: u64 = 200;

/// The pause between two moves of an address, in milliseconds.
const MOVE_MS: Range<u64> = 1..60;

/// The number of commands while nodes are down, and the longest pause before each in milliseconds.
const COMMANDS: usize = 12;
const COMMAND_PAUSE_MS_MAX: u64 = 1_000;

pub(super) async fn transfer(mut fault: Fault) {
    let node = fault.aim();
    fault.node(node).transfer();
}

/// Adds the spare hosts as voters, and removes them again.
pub(super) async fn grow_and_shrink(fault: Fault) {
    fault.hit_all();
    let spares = fault.size..fault.size + SPARE_HOSTS;
    for spare in spares.clone() {
        fault.node(spare).wipe();
        fault.node(spare).kept_down -= 1;
    }
    let mut ids = Vec::new();
    for spare in spares.clone() {
        fault
            .until(|cluster| cluster.nodes[spare].seen.is_some())
            .await;
        let id = fault
            .node(spare)
            .seen
            .as_ref()
            .expect("it was seen")
            .node_id;
        ask_leader(&fault, spare + 1, |fault, leader| {
            fault.node(leader).with_node(|node| {
                let node = Arc::clone(node);
                tokio::spawn(async move { node.promote(id).await });
            });
        })
        .await;
        ids.push(id);
    }
    fault.last().await;
    for (spare, id) in spares.zip(ids).rev() {
        fault.node(spare).may_be_removed = true;
        ask_leader(&fault, spare, |fault, leader| {
            if leader == spare {
                fault.node(leader).transfer();
            } else {
                fault.node(leader).with_node(|node| {
                    let node = Arc::clone(node);
                    tokio::spawn(async move { node.remove(id).await });
                });
            }
        })
        .await;
        fault.node(spare).kept_down += 1;
        fault.node(spare).wipe();
    }
}

/// Gives any commands about any members while some voters and learners are down. Whichever of them
/// the leader accepts, the nodes that run have to serve.
pub(super) async fn command_while_down(mut fault: Fault) {
    let initial = fault.hit_all();
    let spares: Vec<usize> = (fault.size..fault.size + SPARE_HOSTS).collect();
    let mut ids = Vec::new();
    for spare in &spares {
        fault.node(*spare).wipe();
        fault.node(*spare).kept_down -= 1;
    }
    for node in initial.iter().chain(&spares) {
        let caught_up = |seen: &Overview| seen.caught_up;
        fault
            .until(|cluster| cluster.nodes[*node].seen.as_ref().is_some_and(caught_up))
            .await;
        ids.push(operator::node_id(&fault, *node).expect("it was seen"));
    }
    let spared = (fault.size - 1) / 2;
    let count = [spared, fault.random.usize(..=spared)][fault.random.usize(..2)];
    let mut down = fault.random.choose_multiple(0..fault.size, count);
    down.extend(spares.iter().filter(|_| fault.random.u8(..3) > 0));
    for node in &down {
        fault.node(*node).crash(Crash::PowerCut);
        fault.node(*node).kept_down += 1;
    }
    // If all initial members were removed and started empty, they would bootstrap a new cluster.
    let never_removed = fault.random.usize(..fault.size);
    for _ in 0..COMMANDS {
        fault.hesitate(COMMAND_PAUSE_MS_MAX).await;
        let node = fault.random.usize(..ids.len());
        let leader = operator::leader(&fault.cluster());
        let Some(leader) = leader else { continue };
        let is_learner = operator::members(&fault, leader).contains(&(ids[node], false));
        match fault.random.u8(..4) {
            0 => operator::transfer(&fault, leader, ids[node]).await,
            kind if node != never_removed && (kind == 1 || !is_learner) => {
                let was_asked = std::mem::replace(&mut fault.node(node).may_be_removed, true);
                let is_accepted = operator::remove(&fault, leader, ids[node]).await;
                fault.node(node).may_be_removed = was_asked || is_accepted;
            }
            _ => drop(operator::promote(&fault, leader, ids[node]).await),
        }
    }
    fault.expect_grant().await;
    down.iter()
        .for_each(|node| fault.node(*node).kept_down -= 1);
    operator::add_initial_members(&fault).await;
    // The last promotion has to be committed on all sides before the spare voters go.
    fault.expect_grant().await;
    for spare in spares {
        fault.node(spare).kept_down += 1;
        fault.node(spare).wipe();
    }
    operator::remove_other_members(&fault).await;
    initial
        .iter()
        .for_each(|node| fault.node(*node).may_be_removed = false);
}

/// Repeats a request to the leader until the first `voters` nodes are the voters.
async fn ask_leader(fault: &Fault, voters: usize, ask: impl Fn(&Fault, usize)) {
    while !fault.cluster().has_voters(voters) {
        let leader = fault.cluster().leader;
        if let Some(leader) = leader {
            ask(fault, leader.0);
        }
        fault.sleep(ASK_AGAIN_MS).await;
    }
}

/// Starts a second empty node with the address of the one that bootstraps. For each other node the
/// address leads now to one and now to the other. In the end the one that is no voter is stopped.
pub(super) async fn bootstrap_twice(mut fault: Fault) {
    fault.hit_all();
    let (first, second) = (HostId(0), HostId(fault.size));
    fault.node(second.0).own = peer(first);
    fault.node(second.0).kept_down -= 1;
    fault.network.route(second, first, second);
    while now_ms() < fault.duration_ms {
        let from = HostId(fault.random.usize(1..fault.size));
        fault
            .network
            .route(from, first, [first, second][fault.random.usize(..2)]);
        let ms = fault.random.u64(MOVE_MS);
        fault.sleep(ms).await;
    }
    (0..=fault.size).for_each(|from| fault.network.route(HostId(from), first, first));
    if fault
        .node(second.0)
        .seen
        .as_ref()
        .is_some_and(|seen| seen.is_voter)
    {
        let disk = fault.node(second.0).disk.after(Crash::Kill);
        fault.node(first.0).replace_disk(disk);
    }
    fault.node(second.0).own = peer(second);
    fault.node(second.0).kept_down += 1;
    fault.node(second.0).wipe();
    fault.until_whole().await;
}
