//! Finds out which members are running, by asking them. This needs no clock, because a reply always
//! comes after its request.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::replacement;
use crate::node::shared::context::NodeContext;

/// Returns this node, and the members that answer now. It asks `learner` and those that have
/// answered Raft recently, so that a node that is known to be down causes no delay.
pub(crate) async fn present_members(context: &NodeContext, learner: Option<u64>) -> BTreeSet<u64> {
    let candidates: Vec<(u64, String)> = context.read_metrics(|metrics| {
        let is_recent = |id| replacement::runs(metrics, id, context.election_timeout);
        let is_candidate = |id| id != context.id && (Some(id) == learner || is_recent(id));
        let members = metrics.membership_config.nodes();
        let members = members.filter(|(id, _)| is_candidate(**id));
        members.map(|(id, peer)| (*id, peer.raft.clone())).collect()
    });
    let asked = candidates.into_iter().map(|(id, address)| async move {
        (context.identity_at(&address).await?.id == id).then_some(id)
    });
    let answered = join_all(asked).await.into_iter().flatten();
    answered.chain([context.id]).collect()
}
