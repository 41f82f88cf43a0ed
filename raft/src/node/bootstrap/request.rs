//! An operator's request for a bootstrap, and its answer.

use std::time::Duration;

use tokio::time::timeout;

use super::attempt::{BootstrapRound, WaitReason};
use super::initial_members;
use super::participant::has_log;
use crate::node::config::Bootstrap;
use crate::node::shared::bootstrap_requests::{BootstrapOutcome, Requester};
use crate::node::shared::context::NodeContext;

/// Time limit for the round in progress and the requested one. It is below the admin endpoint's.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Permits one round, and returns its outcome.
pub(crate) async fn submit(context: &NodeContext) -> BootstrapOutcome {
    if context.identity.cluster_id().is_some() || has_log(context) {
        return BootstrapOutcome::Exists;
    }
    let Some(answer) = context.bootstrap_requests.add() else {
        return BootstrapOutcome::Waiting("too many requests are in flight".into());
    };
    match timeout(REQUEST_TIMEOUT, answer).await {
        Ok(Ok(outcome)) => outcome,
        // A node that has got a cluster meanwhile makes no round, and drops the request.
        _ if context.identity.cluster_id().is_some() => BootstrapOutcome::Exists,
        _ => BootstrapOutcome::Waiting("the node has not finished the attempt".into()),
    }
}

/// Gives `requesters` the outcome of the round that they have permitted.
pub(crate) fn answer(context: &NodeContext, requesters: Vec<Requester>, round: &BootstrapRound) {
    let initiator = initial_members::initiator(&context.peers).unwrap_or(&context.own);
    let outcome = match round {
        BootstrapRound::LogBegun => BootstrapOutcome::Formed,
        BootstrapRound::ClusterKnown | BootstrapRound::PeersHaveCluster(_) => {
            BootstrapOutcome::Exists
        }
        _ if context.bootstrap == Bootstrap::Never => BootstrapOutcome::Refused(
            "this node has CLUSTER_BOOTSTRAP=never. If the cluster has run before, keep that, and \
             mount its volumes or restore a backup. Only for a first start, remove that setting on \
             all nodes, and restart them"
                .into(),
        ),
        _ if *initiator != context.own => BootstrapOutcome::NotInitiator(initiator.client.clone()),
        BootstrapRound::Waiting(WaitReason::NeedsOperator(what)) => {
            BootstrapOutcome::Refused(what.clone())
        }
        BootstrapRound::Waiting(WaitReason::Temporary(why)) | BootstrapRound::AllEmpty(why) => {
            BootstrapOutcome::Waiting(why.clone())
        }
    };
    for requester in requesters {
        // The operator may have left during the round.
        let _ = requester.send(outcome.clone());
    }
}
