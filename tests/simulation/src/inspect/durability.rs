//! If the power of all nodes went now, each would start, and a majority would have what is applied.
//!
//! The check cuts the power of a copy of each disk and opens the store on it. A disk has an entry
//! if its log or its snapshot ends at that id or a greater one: then its node votes for no
//! candidate that lacks the entry (section 5.4.1 of <https://raft.github.io/raft.pdf>).

use crate::cluster::Cluster;
use crate::durable::{DurableState, term_and_index};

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
        let durable = DurableState::read(&host.disk).map_err(refused)?;
        copies += usize::from(durable.last >= Some(term_and_index(applied)));
    }
    if 2 * copies <= hosts.len() {
        return Err(format!(
            "{applied} is applied, and durable on {copies} disks only"
        ));
    }
    Ok(())
}
