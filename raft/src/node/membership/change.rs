//! Makes membership changes. Every change goes through this module.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::ChangeMembers;

use crate::node::peers::contact::check_quorum;
use crate::node::shared::context::NodeContext;
use crate::type_config::Peer;

/// A change of the membership, as openraft takes it.
pub(crate) type MembershipChange = ChangeMembers<u64, Peer>;

/// Starts a change in the background; false if one is running.
pub(crate) fn begin(context: &NodeContext, change: MembershipChange) -> bool {
    let Ok(running) = Arc::clone(&context.membership_change).try_lock_owned() else {
        return false;
    };
    let raft = context.raft.clone();
    tracing::info!(change = describe(&change), "changing the membership");
    tokio::spawn(async move {
        let _running = running;
        match raft.change_membership(change, false).await {
            Ok(done) => tracing::info!(at = done.log_id.index(), "changed the membership"),
            // The node or the operator that wanted it asks again.
            Err(error) => tracing::warn!(%error, "the membership change failed"),
        }
    });
    true
}

/// Describes a change for the log, with node ids as `ticketing members` shows them.
fn describe(change: &MembershipChange) -> String {
    let (what, ids): (_, Vec<&u64>) = match change {
        ChangeMembers::AddVoterIds(ids) if ids.is_empty() => ("finish the last change", Vec::new()),
        ChangeMembers::AddVoterIds(ids) => ("promote", ids.iter().collect()),
        ChangeMembers::AddNodes(nodes) => ("add learner", nodes.keys().collect()),
        ChangeMembers::RemoveVoters(ids) | ChangeMembers::RemoveNodes(ids) => {
            if ids.is_empty() {
                return String::new();
            }
            ("remove", ids.iter().collect())
        }
        ChangeMembers::Batch(changes) => {
            let parts = changes.iter().map(describe).filter(|part| !part.is_empty());
            return parts.collect::<Vec<_>>().join(", ");
        }
        other => return other.to_string(),
    };
    let ids: String = ids.iter().map(|id| format!(" {id:016x}")).collect();
    format!("{what}{ids}")
}

/// Finishes a joint membership that an earlier leader left behind.
pub(crate) fn finish_joint(context: &NodeContext) {
    let left_joint = context.read_metrics(|metrics| {
        check_quorum(metrics, context.election_timeout).is_some()
            && metrics.membership_config.get_joint_config().len() > 1
            && metrics.membership_config == metrics.committed_membership_config
    });
    if left_joint {
        // A change of nothing takes a joint membership to its final configuration. If the change
        // that made it joint still runs here, the lock is taken and this does nothing.
        begin(context, ChangeMembers::AddVoterIds(BTreeSet::new()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_shows_node_ids_in_hexadecimal() {
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::RemoveNodes(BTreeSet::new()),
            ChangeMembers::AddVoterIds(BTreeSet::from([255])),
            ChangeMembers::RemoveVoters(BTreeSet::from([16])),
        ]);
        let expected = "promote 00000000000000ff, remove 0000000000000010";
        assert_eq!(describe(&change), expected);
    }
}
