//! If the power of all nodes went now, each would start, and a majority would have what is applied.
//!
//! The check cuts the power of a copy of each disk and opens the store on it. A disk has an entry
//! if its log or its snapshot ends at that id or a greater one: then its node votes for no
//! candidate that lacks the entry (section 5.4.1 of <https://raft.github.io/raft.pdf>).

use std::error::Error;

use futures_util::FutureExt;
use openraft::storage::RaftLogStorage;
use raft::type_config::{LogId, SnapshotMeta, TypeConfig};
use storage::Crash;
use support::codec::Format;

use crate::cluster::Cluster;
use crate::node::NodeHost;
use crate::server::open_storage;

pub(super) fn check(cluster: &Cluster) -> Result<(), String> {
    // Disks are damaged on purpose then, or other hosts are voters.
    if cluster.is_changing {
        return Ok(());
    }
    let hosts = &cluster.nodes[..cluster.size];
    let applied = hosts
        .iter()
        .filter_map(|host| host.seen.as_ref()?.progress.last_applied);
    let Some(applied) = applied.max() else {
        return Ok(());
    };
    let mut copies = 0;
    for host in hosts {
        let refused = |error| {
            format!(
                "node {} would not start after a power cut: {error}",
                host.id.0
            )
        };
        copies += usize::from(last_after_power_cut(host).map_err(refused)? >= Some(applied));
    }
    if 2 * copies <= hosts.len() {
        return Err(format!(
            "{applied} is applied, and durable on {copies} disks only"
        ));
    }
    Ok(())
}

fn last_after_power_cut(host: &NodeHost) -> Result<Option<LogId>, Box<dyn Error>> {
    let storage = open_storage(&host.disk.after(Crash::PowerCut))?;
    let mut log = storage.log_store::<TypeConfig>()?;
    let log = log
        .get_log_state()
        .now_or_never()
        .expect("it is in memory")?;
    let Some(snapshot) = storage.snapshots().load()? else {
        return Ok(log.last_log_id);
    };
    let meta: SnapshotMeta = Format { what: "a snapshot" }.decode(&snapshot.meta)?;
    Ok(log.last_log_id.max(meta.last_log_id))
}
