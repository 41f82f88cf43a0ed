//! A node comes back without some of its data. Each fault lasts until the cluster is whole again.

use checker::history::Damage;
use storage::Crash;

use super::fault::{Fault, between};
use crate::cluster::Cluster;
use crate::inspect::LOOK_MS;
use crate::node::SCRUB_PERIOD_MS;
use crate::server::open_storage;

/// How many bits are changed, each before a start of its own.
const CHANGED_BITS: u32 = 4;

/// How long the cluster goes on after a copy was made, in milliseconds. The product notices copies
/// that are more than three seconds old.
const AGE_OF_COPY_MS: u64 = 4_500;

/// How long the cluster goes on without a minority, in milliseconds.
const APART_MS: u64 = 2_000;

pub(super) async fn wipe(mut fault: Fault) {
    let node = fault.aim();
    forget(&mut fault, node, |fault| fault.node(node).wipe()).await;
    fault.until_whole().await;
}

pub(super) async fn put_old_copy_back(mut fault: Fault) {
    let node = fault.aim();
    // The three seconds also hold right after a cut.
    fault
        .cut(&between(&[node], 0..fault.size), fault.sleep(APART_MS))
        .await;
    fault.until_whole().await;
    let copy = fault.node(node).disk.copy();
    // A copy is old from the first entry that it lacks.
    let last_log = |cluster: &Cluster| cluster.nodes[node].seen.as_ref()?.last_log;
    fault.sleep(LOOK_MS).await;
    let copied = last_log(&fault.cluster());
    fault.until(|cluster| last_log(cluster) > copied).await;
    fault.sleep(AGE_OF_COPY_MS).await;
    let put_back = |fault: &Fault| {
        fault.node(node).replace_disk(copy);
        fault.node(node).damage = Some(Damage::OldCopy);
    };
    forget(&mut fault, node, put_back).await;
    // The node has to refuse it.
    fault
        .until(|cluster| cluster.nodes[node].damage.is_none())
        .await;
    fault.until_whole().await;
}

/// Has `node` lose data at the worst moment: it then reaches only nodes that missed the newest
/// entries, and is a majority with them.
async fn forget(fault: &mut Fault, node: usize, lose: impl FnOnce(&Fault)) {
    let others = (0..fault.size).filter(|other| *other != node);
    let mut behind = fault.random.choose_multiple(others, fault.size / 2);
    fault
        .cut(&between(&behind, 0..fault.size), fault.sleep(APART_MS))
        .await;
    lose(fault);
    behind.push(node);
    fault
        .cut(&between(&behind, 0..fault.size), fault.last())
        .await;
}

/// Changes bits of a stopped node's files. The node may start, or refuse its data.
pub(super) async fn change_bits(mut fault: Fault) {
    let node = fault.aim();
    for _ in 0..CHANGED_BITS {
        fault.node(node).crash(Crash::Kill);
        let place = fault.node(node).disk.change_bit();
        tracing::info!(node, ?place, "a bit is changed");
        fault.node(node).damage = Some(Damage::ChangedBit);
        fault.until_whole().await;
        // A node that has started on the data may not refuse them later.
        let was_refused = fault.node(node).damage.take().is_none();
        if was_refused {
            return;
        }
    }
}

/// Damages the data of several nodes, at once or one after the other, and undoes the damage of
/// those that have kept their data. The cluster is lost if too many have given theirs up.
pub(super) async fn damage_several(mut fault: Fault) {
    let count = fault.random.usize(2..=fault.size);
    let mut nodes = fault.random.choose_multiple(0..fault.size, count);
    fault.random.shuffle(&mut nodes);
    fault.hit(&nodes);
    let pause_ms_max = fault.duration_ms * u64::from(fault.random.bool());
    let mut intact = Vec::new();
    for node in nodes {
        let pause_ms = fault.random.u64(..=pause_ms_max);
        fault.sleep(pause_ms).await;
        let mut host = fault.node(node);
        host.crash(Crash::Kill);
        intact.push((node, host.disk.copy()));
        while open_storage(&host.disk.copy()).is_ok() {
            let place = host.disk.change_bit();
            tracing::info!(node, ?place, "a bit is changed");
        }
        host.damage = Some(Damage::ChangedBit);
    }
    fault.last().await;
    for (node, disk) in intact {
        let mut host = fault.node(node);
        if host.damage.is_some() {
            host.replace_disk(disk);
        }
    }
    fault.until_whole().await;
}

/// Changes a bit under a running node. Unless the node needs that part first, its scrub repairs it,
/// and the next start succeeds.
pub(super) async fn damage_while_running(mut fault: Fault) {
    let node = fault.aim();
    let place = fault.node(node).disk.change_bit();
    tracing::info!(node, ?place, "a bit is changed");
    fault.node(node).damage = Some(Damage::ChangedBit);
    fault.sleep(3 * SCRUB_PERIOD_MS).await;
    fault.until_whole().await;
    fault.node(node).damage = None;
    fault.node(node).crash(Crash::PowerCut);
    fault.until_whole().await;
}
