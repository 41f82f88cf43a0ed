//! Answers the initiator's requests during a bootstrap.

use tokio::time::timeout;

use super::agreement::Acceptor;
use super::initial_members;
use super::participant::{acceptor, begin_log, change_acceptor, take_cluster_id};
use crate::node::config::Bootstrap;
use crate::node::error::Error;
use crate::node::peers::control::{ANSWER_TIMEOUT, Answer, Ballot, Identity, NewCluster};
use crate::node::peers::unanswered::UNREACHED_ADVICE;
use crate::node::shared::context::NodeContext;
use crate::node::shared::notices::Topic;
use crate::node::versions::mixed_versions;

/// Says which node this is.
pub(crate) fn identity(context: &NodeContext) -> Result<Answer, Error> {
    Ok(Answer::Identity(Identity {
        id: context.id,
        client: context.own.client.clone(),
        initial_members: context.initial_members.clone(),
        cluster: context.identity.cluster_id(),
        promised: acceptor(context)?.promised,
        token_floor: context.token_floor,
        version: mixed_versions::own(),
    }))
}

/// Promises `ballot` to the initiator, node `from`, or says why not.
pub(crate) async fn promise(
    context: &NodeContext,
    from: u64,
    ballot: Ballot,
    initial_members: &str,
) -> Result<Answer, Error> {
    if context.bootstrap == Bootstrap::Never {
        return Ok(Answer::Refused("CLUSTER_BOOTSTRAP=never".into()));
    }
    if initial_members != context.initial_members {
        return Ok(Answer::Refused(format!(
            "CLUSTER_PEERS is \"{}\" here",
            context.initial_members
        )));
    }
    let address = initial_members::initiator(&context.peers).map_or("", |peer| &peer.raft);
    // The initiator waits for this answer no longer than for another.
    let there = timeout(ANSWER_TIMEOUT / 2, context.identity_at(address)).await;
    match there.ok().flatten() {
        Some(there) if there.id == from && ballot.initiator == from => {}
        Some(there) => {
            let why = format!("the initiator's address leads to node {:016x}", there.id);
            return Ok(Answer::Refused(why));
        }
        None => {
            let why = format!("it cannot reach the peer port at {address}: {UNREACHED_ADVICE}");
            return Ok(Answer::Refused(why));
        }
    }
    let promise = move |acceptor: &mut Acceptor| {
        let promised = acceptor.promise(ballot);
        promised.then(|| acceptor.confirmed.clone())
    };
    Ok(match change_acceptor(context, promise).await? {
        Some(Some(confirmed)) => Answer::Promised {
            id: context.id,
            confirmed,
        },
        refused => refusal(refused.is_some()),
    })
}

/// Confirms the cluster that the initiator has named, or says why not.
pub(crate) async fn confirm(context: &NodeContext, cluster: NewCluster) -> Result<Answer, Error> {
    let id = context.id;
    let confirm = move |acceptor: &mut Acceptor| acceptor.confirm(id, &cluster);
    Ok(match change_acceptor(context, confirm).await? {
        Some(true) => Answer::Confirmed { id },
        refused => refusal(refused.is_some()),
    })
}

fn refusal(has_no_cluster: bool) -> Answer {
    let why = if has_no_cluster {
        "it has agreed to another attempt"
    } else {
        "it belongs to a cluster"
    };
    Answer::Refused(why.into())
}

/// Takes the id of a cluster that this node has confirmed, now that all have, and begins the log.
pub(crate) async fn decided(context: &NodeContext, cluster: u128) -> Result<Answer, Error> {
    let confirmed = acceptor(context)?.confirmed;
    if confirmed.is_none_or(|confirmed| confirmed.id != cluster) {
        return Ok(Answer::Refused("it has not confirmed this cluster".into()));
    }
    take_cluster_id(context, &context.own, cluster).await?;
    // This node's own next round may be seconds away.
    context.notices.set(Topic::Bootstrap, None);
    begin_log(context).await?;
    Ok(Answer::Begun)
}
