//! No node calls itself the leader for long without packets from a majority.

use std::collections::BTreeMap;

use raft::node::ELECTION_TIMEOUT_MS;

use crate::cluster::Cluster;
use crate::context::HostId;
use crate::node::leads;

/// For how long it may, in milliseconds. A node that has stood still reads old answers first, and
/// its monitor waits an election timeout for a Raft that is stuck on its disk.
const LONE_MS_MAX: u64 = 2 * ELECTION_TIMEOUT_MS;

/// For how long each host has run as a leader without a majority, in milliseconds.
#[derive(Default)]
pub(super) struct LoneLeaders(BTreeMap<HostId, u64>);

impl LoneLeaders {
    /// Checks the cluster `passed_ms` after the check before.
    pub(super) fn check(&mut self, cluster: &Cluster, passed_ms: u64) -> Result<(), String> {
        for host in &cluster.nodes {
            let others = cluster.nodes.iter().filter(|other| other.id != host.id);
            let heard = others.filter(|other| {
                cluster.network.silence_ms(other.id, host.id) < ELECTION_TIMEOUT_MS
            });
            // A joint membership has more voters than either of its two parts.
            let members = host.seen.iter().flat_map(|seen| &seen.members);
            let voters = members.filter(|member| member.voter).count();
            let voters = voters.saturating_sub(usize::from(cluster.is_changing));
            let is_lone = host.seen.as_ref().is_some_and(leads)
                && host.paused + host.suspended == 0
                && 2 * (heard.count() + 1) <= voters.min(cluster.size);
            let lone_ms = self.0.entry(host.id).or_default();
            *lone_ms = if is_lone { *lone_ms + passed_ms } else { 0 };
            if *lone_ms > LONE_MS_MAX {
                return Err(format!(
                    "node {} leads, and no majority reaches it",
                    host.id.0
                ));
            }
        }
        Ok(())
    }
}
