//! A leader with a slow disk gives the lead to a voter with a fast one.
//!
//! One slow sync is no reason: all of the newest ones must be slow here, and most of them fast
//! there. So the lead stays where it is when the disks are slow alike, and does not come back. The
//! transfer is the one that operators ask for, and as safe.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::contact::{check_quorum, has_caught_up};
use super::context::NodeContext;
use super::control::{Answer, Request};
use super::operator::transfer_lead;

/// A sync that takes this long is slow.
const SLOW_SYNC: Duration = Duration::from_millis(150);

/// The factor by which the successor's disk must be faster.
const FASTER_MIN: u32 = 4;

/// The election timeouts after a transfer in which no other one is tried.
const PAUSE_TIMEOUTS: u32 = 30;

/// Runs as long as the node.
pub(crate) async fn watch(context: Arc<NodeContext>) {
    let election_timeout = context.election_timeout;
    loop {
        sleep(election_timeout / 2).await;
        let shortest = context.log_metrics.recent_syncs.shortest();
        let Some(own) = shortest.filter(|own| *own >= SLOW_SYNC) else {
            continue;
        };
        let Some(successor) = voter_faster_than(&context, own / FASTER_MIN).await else {
            continue;
        };
        tracing::warn!(
            sync_ms = own.as_millis(),
            "this node's disk is slow: it gives the lead to a node with a faster one"
        );
        let transfer = transfer_lead(
            &context.raft,
            &context.leadership,
            election_timeout,
            Some(successor),
        );
        if let Err(refusal) = transfer.await {
            tracing::info!(%refusal, "the lead was not transferred");
        }
        sleep(election_timeout * PAUSE_TIMEOUTS).await;
    }
}

/// Returns a voter whose newest syncs mostly took less than `limit`, if this node leads.
async fn voter_faster_than(context: &NodeContext, limit: Duration) -> Option<u64> {
    let voters: Vec<(u64, String)> = context.read_metrics(|metrics| {
        check_quorum(metrics, context.election_timeout)?;
        let members = &metrics.membership_config;
        let voters = members
            .voter_ids()
            .filter(|id| *id != context.id && has_caught_up(metrics, *id));
        voters
            .map(|id| Some((id, members.get_node(&id)?.raft.clone())))
            .collect::<Option<_>>()
    })?;
    let ask = |(id, address): (u64, String)| async move {
        (id, context.ask(&address, &Request::SyncTime).await)
    };
    let mut answers: FuturesUnordered<_> = voters.into_iter().map(ask).collect();
    while let Some((id, answer)) = answers.next().await {
        if matches!(answer, Some(Answer::SyncTime(Some(time))) if time < limit) {
            return Some(id);
        }
    }
    None
}
