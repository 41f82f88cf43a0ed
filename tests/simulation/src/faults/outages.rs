//! Outages that outlast a runner's lease. Clients still reach every node that runs.

use callers::once::OUTAGE_MS;
use storage::Crash;

use super::fault::{Fault, between};
use crate::context::HostId;

/// Hits a majority, or more. Returns those nodes, and sets the duration.
fn hit_majority(fault: &mut Fault) -> Vec<usize> {
    fault.duration_ms = fault.random.u64(OUTAGE_MS);
    let count = match fault.random.u8(..4) {
        0 => fault.size,
        _ => fault.size / 2 + 1,
    };
    let nodes = fault.random.choose_multiple(0..fault.size, count);
    fault.hit(&nodes);
    nodes
}

pub(super) async fn kill(mut fault: Fault) {
    let nodes = hit_majority(&mut fault);
    for node in &nodes {
        fault.node(*node).crash(Crash::Kill);
    }
    fault.keep_down(&nodes, fault.last()).await;
}

pub(super) async fn pause(mut fault: Fault) {
    let nodes = hit_majority(&mut fault);
    nodes.iter().for_each(|node| fault.node(*node).paused += 1);
    fault.last().await;
    nodes.iter().for_each(|node| fault.node(*node).paused -= 1);
}

/// Cuts each of the nodes off from all others.
pub(super) async fn partition(mut fault: Fault) {
    let (nodes, size) = (hit_majority(&mut fault), fault.size);
    let links = Vec::from_iter(nodes.iter().flat_map(|node| between(&[*node], 0..size)));
    fault.cut(&links, fault.last()).await;
}

pub(super) async fn stall_disks(mut fault: Fault) {
    for node in hit_majority(&mut fault) {
        fault.network.stall_disk(HostId(node), fault.duration_ms);
    }
    fault.last().await;
}
