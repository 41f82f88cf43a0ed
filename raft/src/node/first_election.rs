//! Elects a leader soon after all nodes have restarted.
//!
//! A node that starts waits for an election timeout, because a leader may be about to call it. If
//! all voters say that they have no leader, that wait only makes the outage longer. So the node
//! asks them, and then stands for an ordinary election with pre-vote, which Raft allows at any
//! time. A node that joins a cluster with a leader does nothing here, and a silent voter leaves the
//! election to the timers.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::context::NodeContext;
use super::control::{Answer, KnownLeader, Request};
use super::quorum;

/// The pause before each attempt. A voter takes one more for each with a smaller id, so that the
/// votes are not split.
const PAUSE: Duration = Duration::from_millis(20);

/// Tries until the timers take over. Never returns.
pub(crate) async fn run(context: Arc<NodeContext>) {
    context.identity.taking_part().await;
    let _ = timeout(context.election_timeout / 2, elect(&context)).await;
    pending().await
}

/// Returns when an election has begun, or none is needed.
async fn elect(context: &NodeContext) {
    let vote = || context.read_metrics(|metrics| metrics.vote);
    let members = context.read_metrics(|metrics| metrics.membership_config.clone());
    let voters = quorum::voters(members.get_joint_config());
    let Some(rank) = voters.iter().position(|id| *id == context.id) else {
        return;
    };
    let others = voters.iter().filter(|id| **id != context.id);
    let others: Vec<_> = others.filter_map(|id| members.get_node(id)).collect();
    let first_vote = vote();
    let mut pause = PAUSE * (1 + rank as u32);
    loop {
        sleep(pause).await;
        let asked = others
            .iter()
            .map(|peer| context.ask(&peer.raft, &Request::WhoLeads));
        let answers = join_all(asked.collect::<Vec<_>>()).await;
        if vote() != first_vote || context.known_leader() != KnownLeader::None {
            return;
        }
        let none = Some(Answer::Leader(KnownLeader::None));
        if answers.iter().all(|answer| *answer == none) {
            // An error means that Raft has stopped, which is reported elsewhere.
            let _ = context.raft.trigger().elect(true).await;
            // A vote shows only after its sync, and another attempt would spoil this one.
            pause *= 4;
        }
    }
}
