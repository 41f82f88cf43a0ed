//! Disks that are slow, stuck or full, or fail. None loses what was synced.

use std::ops::Range;
use std::pin::pin;

use futures_util::future::select;
use storage::Crash;

use super::fault::Fault;
use super::sessions::flood;
use crate::cluster::Cluster;
use crate::context::{HostId, now_ms};

/// How long a slow disk stands still each time, in milliseconds.
const SLOW_MS: Range<u64> = 20..300;

/// How long it works in between, in milliseconds.
const WORKING_MS: u64 = 2;

/// Most operations before the one that fails.
const OPERATIONS_MAX: u64 = 60;

pub(super) async fn slow_down(mut fault: Fault) {
    let node = HostId(fault.aim());
    let end = now_ms() + fault.duration_ms;
    while now_ms() < end {
        let ms = fault.random.u64(SLOW_MS);
        fault.network.stall_disk(node, ms);
        fault.sleep(ms + WORKING_MS).await;
    }
}

pub(super) async fn stall(mut fault: Fault) {
    let node = HostId(fault.aim());
    fault.network.stall_disk(node, fault.duration_ms);
    fault.last().await;
}

/// Fills the disk of a node whose first start is over: that start needs room.
pub(super) async fn fill(mut fault: Fault) {
    let node = fault.aim();
    if fault
        .node(node)
        .seen
        .as_ref()
        .is_some_and(|seen| seen.is_voter)
    {
        fault.node(node).set_disk_full(true);
        fault.last().await;
        fault.node(node).set_disk_full(false);
    }
}

/// Fills all disks under a flood of releases, which one node misses. Then the power may go. The
/// cluster has to become whole and go on before there is room again.
pub(super) async fn fill_all(mut fault: Fault) {
    let all = fault.hit_all();
    let set_full = |fault: &Fault, is_full| {
        all.iter()
            .for_each(|node| fault.node(*node).set_disk_full(is_full));
    };
    set_full(&fault, true);
    let away = fault.random.usize(..fault.size);
    fault.node(away).crash(Crash::Kill);
    fault.keep_down(&[away], flood_leaders(&fault)).await;
    flood_leaders(&fault).await;
    if fault.random.bool() {
        all.iter()
            .for_each(|node| fault.node(*node).crash(Crash::PowerCut));
    }
    fault.until_whole().await;
    let applied = |cluster: &Cluster| cluster.nodes[away].seen.as_ref()?.progress.last_applied;
    let before = applied(&fault.cluster());
    fault.until(|cluster| applied(cluster) > before).await;
    set_full(&fault, false);
}

/// Floods each node that leads during half of the fault's time.
async fn flood_leaders(fault: &Fault) {
    let floods = pin!(async {
        loop {
            let leader = fault.cluster().leader;
            if let Some(leader) = leader {
                flood(fault, leader.0).await;
            }
            fault.sleep(1).await;
        }
    });
    select(floods, pin!(fault.sleep(fault.duration_ms / 2))).await;
}

/// Has one write or sync fail with EIO.
pub(super) async fn fail(mut fault: Fault) {
    let (node, operations) = (fault.aim(), fault.random.u64(..OPERATIONS_MAX));
    fault.node(node).disk.fail_after(operations);
    fault.last().await;
    fault.node(node).disk.call_off_faults();
}
