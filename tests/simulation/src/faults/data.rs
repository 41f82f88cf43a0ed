//! A node comes back without some of its data. Each fault lasts until the cluster is whole again.

use checker::history::Damage;
use storage::Crash;

use super::fault::{Fault, between};
use crate::cluster::Cluster;
use crate::context::HostId;
use crate::inspect::LOOK_MS;
use crate::node::{SCRUB_PERIOD_MS, peer};
use crate::server::open_storage;
use crate::settings::SPARE_HOSTS;

/// How many bits are changed, each before a start of its own.
const CHANGED_BITS: u32 = 4;

/// How long the cluster goes on after a copy was made, in milliseconds. The product notices copies
/// that are more than three seconds old.
const AGE_OF_COPY_MS: u64 = 4_500;

/// How long the cluster goes on without a minority, in milliseconds.
const APART_MS: u64 = 2_000;

/// How long clones run at least, in milliseconds.
const CLONE_MS_MIN: u64 = 2_000;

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

/// Runs copies of idle nodes on the spare hosts for a moment, with the settings of the originals,
/// as a restore drill does. The originals have to keep running, and to start again.
pub(super) async fn run_clones(mut fault: Fault) {
    fault.hit_all();
    let count = fault.random.usize(1..=SPARE_HOSTS);
    let originals = fault.random.choose_multiple(0..fault.size, count);
    let hosts: Vec<usize> = (0..fault.cluster().nodes.len()).collect();
    let clones = &hosts[fault.size..fault.size + count];
    let drill = async {
        until_idle(&fault).await;
        for (clone, original) in clones.iter().zip(originals) {
            let disk = fault.node(original).disk.copy();
            let mut host = fault.node(*clone);
            host.replace_disk(disk);
            (host.own, host.is_clone) = (peer(HostId(original)), true);
            host.kept_down -= 1;
        }
        fault.sleep(CLONE_MS_MIN + fault.duration_ms).await;
        for clone in clones {
            let mut host = fault.node(*clone);
            host.wipe();
            (host.own, host.is_clone) = (peer(HostId(*clone)), false);
            host.kept_down += 1;
        }
    };
    fault.cluster().is_idle = true;
    fault
        .cut(&between(&hosts, 0..fault.network.hosts()), drill)
        .await;
    fault.cluster().is_idle = false;
    for node in 0..fault.size {
        fault.node(node).crash(Crash::Kill);
        fault.until_whole().await;
    }
}

/// Waits until no log has grown for as long as a copy can be behind unnoticed.
async fn until_idle(fault: &Fault) {
    let last_logs = || -> Vec<_> {
        let hosts = &fault.cluster().nodes;
        hosts
            .iter()
            .map(|host| host.seen.as_ref()?.last_log)
            .collect()
    };
    loop {
        let before = last_logs();
        fault.sleep(AGE_OF_COPY_MS).await;
        if last_logs() == before {
            return;
        }
    }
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
