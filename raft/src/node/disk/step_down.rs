//! Transfers leadership to a healthier voter when the leader cannot serve, or serves slowly.
//!
//! Handles: *a leader that keeps sending heartbeats but does not serve its clients.* Its followers
//! see no reason for an election. So every node measures its own progress
//! ([`stall`](crate::node::shared::stall)). After three election timeouts without any, it raises a
//! notice, reports that it is not ready, and refuses to take over leadership in a transfer.
//!
//! - *One slow sync* is no reason: all of the newest ones must be slow here.
//! - *All disks are slow, hung or full.* The successor must have no such stall, and its syncs must
//!   be several times as fast as the delay here. So leadership stays where it is when the nodes are
//!   alike, and does not go round in circles.
//! - *New connections fail* while heartbeats continue on the old ones, so no voter can be asked. A
//!   leader that can't serve then chooses one that answers its heartbeats.
//! - *A thread of Raft that is blocked itself* sends no heartbeats, and the followers elect.
//!
//! The transfer is the one that operators ask for, and as safe.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use crate::node::leadership::proposals::ProposalMetrics;
use crate::node::membership::replacement::runs;
use crate::node::operator::requests::transfer_lead;
use crate::node::peers::contact::{check_quorum, has_caught_up};
use crate::node::peers::control::{Answer, KnownLeader, Request};
use crate::node::shared::context::NodeContext;
use crate::node::shared::notices::Topic;
use crate::node::shared::stall::{Pulse, Sample, Stage, Stall, StallDetector};

/// Samples of the progress per election timeout.
const SAMPLES_PER_TIMEOUT: u32 = 4;

/// A sync that takes this long is slow.
const SLOW_SYNC: Duration = Duration::from_millis(150);

/// The factor by which the successor's disk must be faster.
const FASTER_MIN: u32 = 4;

/// The most syncs that a commit waits for: the one in progress, and its own.
const SYNCS_PER_COMMIT: u32 = 2;

/// The election timeouts after a transfer in which a slow disk causes no other one.
const PAUSE_TIMEOUTS: u32 = 30;

/// Keeps the node's stall and its notice up to date. Runs as long as the node.
pub(crate) async fn measure(
    context: Arc<NodeContext>,
    proposals: Arc<ProposalMetrics>,
    pulse: Arc<Pulse>,
) {
    let period = context.election_timeout / SAMPLES_PER_TIMEOUT;
    let mut detector = StallDetector::default();
    loop {
        sleep(period).await;
        let finished = proposals.finished();
        let commit = Sample {
            stage: Stage::Commit,
            // Without a quorum nothing can be committed, and that is reported as such.
            has_work: proposals.queued.get() > finished
                && context.known_leader() != KnownLeader::None,
            finished,
        };
        let log = sample_log(&context);
        let admission = Sample {
            stage: Stage::Admission,
            has_work: context.reserve.is_low(),
            finished: 0,
        };
        let stall = detector.observe([commit, log, pulse.sample(), admission], period);
        context.stall.send_replace(stall);
        let text = outage(&context).map(|stall| {
            let symptom = stall.describe();
            format!("this node can't serve: {symptom}. Check its disk and its machine")
        });
        context.notices.set(Topic::Stalled, text);
    }
}

fn sample_log(context: &NodeContext) -> Sample {
    Sample {
        stage: Stage::Log,
        has_work: context.reserve.has_unwritten(),
        finished: context.log_metrics.bytes.get(),
    }
}

/// Returns the sampled stall, unless it is an outage from which the disk has since recovered.
/// Voters without a leader wait for a majority of working disks, so they must hear of that at once.
/// A shorter stall stays until the next sample, as a sign of a slow disk.
fn current_stall(context: &NodeContext) -> Option<Stall> {
    let stall = *context.stall.borrow();
    stall.filter(|stall| {
        !(stall.is_outage(context.election_timeout) && stall.is_ended_by(sample_log(context)))
    })
}

/// Returns the stall that keeps this node from serving, if there is one.
fn outage(context: &NodeContext) -> Option<Stall> {
    let stall = current_stall(context);
    stall.filter(|stall| stall.is_outage(context.election_timeout))
}

/// Answers a leader that looks for a successor.
pub(crate) fn answer(context: &NodeContext) -> Answer {
    if let Some(stall) = outage(context) {
        return Answer::Refused(stall.describe());
    }
    if context.reserve.is_low() {
        return Answer::Refused("its disk has no room for acquires".into());
    }
    // Disks that have just turned slow together still have fast medians. So the newest sync counts
    // too, and one that has not returned yet.
    let waiting = current_stall(context).map(|stall| stall.duration);
    let syncs = &context.log_metrics.recent_syncs;
    let newest = syncs.newest().filter(|newest| *newest >= SLOW_SYNC);
    Answer::SyncTime(syncs.median().max(newest).max(waiting))
}

/// Transfers leadership whenever there is a reason and a successor. Runs as long as the node.
pub(crate) async fn watch(context: Arc<NodeContext>) {
    let period = context.election_timeout / SAMPLES_PER_TIMEOUT;
    let mut periods_to_skip = 0_u32;
    loop {
        sleep(period).await;
        periods_to_skip = periods_to_skip.saturating_sub(1);
        let shortest = context.log_metrics.recent_syncs.shortest();
        let slow_sync = shortest.filter(|own| *own >= SLOW_SYNC && periods_to_skip == 0);
        let successor = if let Some(stall) = outage(&context) {
            let limit = stall.duration / (SYNCS_PER_COMMIT * FASTER_MIN);
            // A voter with too few syncs to judge is better off than this node.
            let is_better = |sync: Option<Duration>| sync.is_none_or(|sync| sync < limit);
            let successor = better_voter(&context, is_better).await;
            successor.inspect(|_| {
                tracing::warn!(
                    reason = stall.describe(),
                    "this node can't serve: it steps down"
                );
            })
        } else if let Some(own) = slow_sync {
            let limit = own / FASTER_MIN;
            let is_better = |sync: Option<Duration>| sync.is_some_and(|sync| sync < limit);
            let successor = better_voter(&context, is_better).await;
            successor.inspect(|_| {
                tracing::warn!(
                    sync_ms = own.as_millis(),
                    "this node's disk is slow: transferring leadership to a faster node"
                );
            })
        } else {
            None
        };
        if successor.is_some() {
            if let Err(refusal) = transfer_lead(&context, successor).await {
                tracing::info!(%refusal, "leadership was not transferred");
            }
            periods_to_skip = PAUSE_TIMEOUTS * SAMPLES_PER_TIMEOUT;
        }
    }
}

/// Returns a voter that can serve and whose time for a sync `is_better`, if this node leads. A
/// voter that does not answer has no known time, and comes last.
async fn better_voter(
    context: &NodeContext,
    is_better: impl Fn(Option<Duration>) -> bool,
) -> Option<u64> {
    let voters: Vec<(u64, String)> = context.read_metrics(|metrics| {
        check_quorum(metrics, context.election_timeout)?;
        let members = &metrics.membership_config;
        let is_there = |id| runs(metrics, id, context.election_timeout);
        let voters = members
            .voter_ids()
            .filter(|id| *id != context.id && has_caught_up(metrics, *id) && is_there(*id));
        voters
            .map(|id| Some((id, members.get_node(&id)?.raft.clone())))
            .collect::<Option<_>>()
    })?;
    let ask = |(id, address): (u64, String)| async move {
        (id, context.ask(&address, &Request::SyncTime).await)
    };
    let mut answers: FuturesUnordered<_> = voters.into_iter().map(ask).collect();
    let mut silent = None;
    while let Some((id, answer)) = answers.next().await {
        match answer {
            Some(Answer::SyncTime(sync)) if is_better(sync) => return Some(id),
            None => silent = Some(id),
            Some(_) => {}
        }
    }
    silent.filter(|_| is_better(None))
}
