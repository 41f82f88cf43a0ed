//! No node passes its health check for long while its cluster grants nothing.
//!
//! The health check is the server's own decision for `/readyz`. Canaries make sure that there is
//! an acquire to grant.

use std::collections::BTreeMap;

use raft::node::ELECTION_TIMEOUT_MS;

use crate::cluster::Cluster;
use crate::context::HostId;

/// For how long it may, in milliseconds: canaries start, and the nodes notice that nothing moves.
const FALSELY_READY_MS_MAX: u64 = 10 * ELECTION_TIMEOUT_MS;

/// For how long each host has been ready without a break, in milliseconds.
#[derive(Default)]
pub(super) struct Readiness(BTreeMap<HostId, u64>);

impl Readiness {
    /// Checks the cluster `passed_ms` after the check before.
    pub(super) fn check(&mut self, cluster: &Cluster, passed_ms: u64) -> Result<(), String> {
        for host in &cluster.nodes {
            let ready_ms = self.0.entry(host.id).or_default();
            let counts = host.is_ready() && !cluster.is_idle;
            *ready_ms = if counts { *ready_ms + passed_ms } else { 0 };
            let without_grant_ms = cluster.ms_without_grant(host).unwrap_or(0);
            if without_grant_ms.min(*ready_ms) > FALSELY_READY_MS_MAX {
                return Err(format!(
                    "node {} is ready, and nothing was granted for {without_grant_ms} ms",
                    host.id.0
                ));
            }
        }
        Ok(())
    }
}
