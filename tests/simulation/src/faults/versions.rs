//! Updates of a running cluster, and their taking back.
//!
//! A build that reads one format version has no older one to play, and only restarts its nodes.
//! `simulation-next` has two (`two-versions.patch`).

use support::format_version::VERSION_MAX;

use super::fault::Fault;
use super::process::restart_each;
use crate::cluster::Cluster;

/// Of so many nodes one gets the older build.
const DOWNGRADE_ONE_IN: u8 = 5;

/// Restarts node after node, most of them with the newer build. If all have it then, the cluster
/// has to go on to its format.
pub(super) async fn update(mut fault: Fault) {
    restart_each(&mut fault, install).await;
    fault.until(has_final_format).await;
}

fn install(fault: &mut Fault, node: usize) {
    let version = match fault.random.u8(..DOWNGRADE_ONE_IN) {
        0 => fault.node(node).older_version,
        _ => VERSION_MAX,
    };
    fault.node(node).install(version);
}

fn has_final_format(cluster: &Cluster) -> bool {
    let hosts = &cluster.nodes[..cluster.size];
    let mut written = hosts
        .iter()
        .map(|host| Some(host.seen.as_ref()?.version_written));
    hosts.iter().any(|host| host.version_read != VERSION_MAX)
        || written.all(|version| version == Some(VERSION_MAX))
}
