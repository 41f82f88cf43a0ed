//! One bootstrap begins a log, an index is applied with one term, and a node's vote never goes back
//! or to a second candidate of a term, also across its restarts. The last two are State Machine
//! Safety and the rule for votes in figures 2 and 3 of <https://raft.github.io/raft.pdf>.
//!
//! Each cluster has a log of its own. A second bootstrap may follow only the loss of the first one.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::Damage;
use futures_util::FutureExt;
use openraft::RaftLogReader;
use raft::type_config::{LogId, TypeConfig, Vote};

use crate::cluster::Cluster;
use crate::node::NodeHost;

/// All that nodes have agreed to so far.
#[derive(Default)]
pub(super) struct Agreement {
    /// The cluster id and the members with which the log began.
    bootstrap: Option<(u128, BTreeSet<u64>)>,
    /// By cluster id and index.
    applied: BTreeMap<(u128, u64), LogId>,
    /// By cluster id and node id.
    votes: BTreeMap<(u128, u64), Vote>,
}

impl Agreement {
    pub(super) fn check(&mut self, cluster: &Cluster) -> Result<(), String> {
        self.bootstrap
            .take_if(|(id, _)| cluster.abandoned.contains(id));
        for host in &cluster.nodes {
            let Some(seen) = &host.seen else { continue };
            let (node, id) = (host.id.0, seen.cluster_id.unwrap_or_default());
            let is_bootstrapped =
                !cluster.recovered.contains(&id) && !cluster.abandoned.contains(&id);
            if seen.last_log == Some(0) && is_bootstrapped {
                let members = seen.members.iter().map(|member| member.id).collect();
                let own = (id, members);
                if *self.bootstrap.get_or_insert_with(|| own.clone()) != own {
                    return Err(format!("node {node} began the log of a second cluster"));
                }
            }
            if let Some(own) = seen.progress.last_applied {
                let first = *self.applied.entry((id, own.index())).or_insert(own);
                if first != own {
                    return Err(format!(
                        "node {node} applied {own}, and another one {first}"
                    ));
                }
            }
            // The others refuse an old copy, so its vote counts nowhere.
            if host.damage != Some(Damage::OldCopy)
                && let Some(vote) = durable_vote(host)
                && let Some(before) = self.votes.insert((id, seen.node_id), vote)
                && vote.partial_cmp(&before).is_none_or(|order| order.is_lt())
            {
                return Err(format!("node {node} has the vote {vote} after {before}"));
            }
        }
        Ok(())
    }
}

fn durable_vote(host: &NodeHost) -> Option<Vote> {
    let mut log = host.storage()?.log_store::<TypeConfig>().ok()?;
    log.read_vote().now_or_never()?.ok()?
}
