//! How this node joins the cluster, and how it notices that it has been removed.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use storage::Storage;
use tokio::time::{Instant, sleep, timeout};

use super::admission::{VOTER_RESPONDS, replaceable_after};
use crate::node::bootstrap::attempt::{self, BootstrapRound, WaitReason};
use crate::node::bootstrap::participant::has_log;
use crate::node::bootstrap::request;
use crate::node::error::Error;
use crate::node::peers::control::{ANSWER_TIMEOUT, Answer, JoinAnswer, Request};
use crate::node::peers::unanswered::Unanswered;
use crate::node::shared::bootstrap_requests::Requester;
use crate::node::shared::context::NodeContext;
use crate::node::shared::notices::Topic;
use crate::node::shared::peer_wait::PeerWait;
use crate::transport::{self, Refusal};

/// Pause between two tries to bootstrap or join, at first and at most.
const ASK_PAUSE: Duration = Duration::from_millis(100);
const ASK_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Each node adds a pause of its own below this many milliseconds, by its id.
const OWN_PAUSES_MS: u64 = 100;

/// An empty node raises a notice when it has waited for this long. A bootstrap takes less.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// A replacement waits for the old voter's silence, and each new leader counts that anew. Only
/// after this many such waits is the voter reported as running.
const SILENCE_WAITS_MAX: u32 = 3;

/// The name under which it is stored that this node has been a voter.
const VOTER_STORED_AS: &str = "voter";

/// Raft has stopped.
struct RaftStopped;

/// Brings this node into the cluster, and keeps looking whether it still belongs to it, for as long
/// as the process runs. Returns only with a reason to stop.
pub(crate) async fn run(context: &NodeContext) -> Error {
    let mut pause = ASK_PAUSE;
    let mut logged = None;
    let mut wait = PeerWait::new(NOTICE_AFTER);
    // Two initiators that ask in step would outbid each other again and again.
    let own_pause = Duration::from_millis(context.id % OWN_PAUSES_MS);
    let silence = replaceable_after(context.election_timeout);
    let mut first_deferred = None;
    loop {
        if let Some(error) = misplaced(context) {
            return error;
        }
        let requesters = context.bootstrap_requests.take();
        let step = if is_settled_voter(context) {
            // A member has nothing to bootstrap, which they learn at once.
            drop(requesters);
            pause = ASK_PAUSE;
            wait.observe(&context.notices, None);
            context.notices.set(Topic::Bootstrap, None);
            stay(context).await.map(Some)
        } else {
            become_member(context, requesters).await
        };
        let mut reason = match step {
            Ok(Some(reason)) => reason,
            Ok(None) => {
                wait.observe(&context.notices, None);
                rest(context, ASK_PAUSE_MAX).await;
                continue;
            }
            Err(error) => return error,
        };
        let (WaitReason::Temporary(text) | WaitReason::NeedsOperator(text)) = &mut reason;
        let is_routine = text.ends_with(VOTER_RESPONDS)
            && first_deferred.get_or_insert_with(Instant::now).elapsed()
                < silence * SILENCE_WAITS_MAX;
        if is_routine {
            *text = format!(
                "joining: waiting until the voter with this address has been silent for {silence:?}"
            );
        }
        // Once this node has a log, the rounds of incarnations report peers that it cannot reach.
        let is_stuck = !is_routine && !has_log(context);
        wait.observe(&context.notices, is_stuck.then(|| text.clone()));
        if logged.as_ref() != Some(&reason) {
            match &reason {
                WaitReason::Temporary(why) => tracing::info!("{why}"),
                WaitReason::NeedsOperator(what) => tracing::warn!("{what}"),
            }
            logged = Some(reason);
        }
        rest(context, pause + own_pause).await;
        pause = (pause * 5 / 4).min(ASK_PAUSE_MAX);
    }
}

/// Pauses between two rounds. An operator's request ends the pause.
async fn rest(context: &NodeContext, pause: Duration) {
    let _ = timeout(pause, context.bootstrap_requests.arrival()).await;
}

/// Returns an error if the members know this node under another address than it was started with.
fn misplaced(context: &NodeContext) -> Option<Error> {
    context.read_metrics(|metrics| {
        let known = metrics.membership_config.membership();
        let known = known.get_node(&context.id)?;
        (*known != context.own).then(|| Error::Misplaced {
            own: context.own.clone(),
            known: known.clone(),
        })
    })
}

fn is_settled_voter(context: &NodeContext) -> bool {
    context.read_metrics(|metrics| {
        let mut voters = metrics.committed_membership_config.voter_ids();
        voters.any(|id| id == context.id)
    })
}

/// Waits until this voter has a reason to doubt that it is one, and then asks.
async fn stay(context: &NodeContext) -> Result<WaitReason, Error> {
    remember_voter(context).await?;
    if let Err(RaftStopped) = await_doubt(context).await {
        // The task that stopped it, or its error, says why.
        pending::<()>().await;
    }
    ask_to_join(context).await
}

async fn remember_voter(context: &NodeContext) -> Result<(), Error> {
    if context.values.get(VOTER_STORED_AS)?.is_some() {
        return Ok(());
    }
    let put = |storage: &Storage| Ok(storage.put(VOTER_STORED_AS, &[1])?);
    context.values.write(put).await
}

/// Waits until this voter has heard no leader for as long as it takes to be replaced, or is no
/// voter any more.
async fn await_doubt(context: &NodeContext) -> Result<(), RaftStopped> {
    let silence = replaceable_after(context.election_timeout);
    let mut status = context.leadership.status();
    let mut role_changes = context.role_changes.clone();
    loop {
        let silent = status.borrow().leader.is_none();
        tokio::select! {
            changed = status.changed() => changed.map_err(|_| RaftStopped)?,
            changed = role_changes.changed() => changed.map_err(|_| RaftStopped)?,
            () = sleep(silence), if silent => return Ok(()),
        }
        if !is_settled_voter(context) {
            return Ok(());
        }
    }
}

/// Makes one attempt to become a member. Returns what this node waits for then, or `None` if that
/// is a bootstrap, which has a notice of its own.
async fn become_member(
    context: &NodeContext,
    requesters: Vec<Requester>,
) -> Result<Option<WaitReason>, Error> {
    // When Raft has stopped, nothing may be bootstrapped or promised any more.
    let round = match context.raft.is_initialized().await.unwrap_or(true) {
        true => BootstrapRound::ClusterKnown,
        false => attempt::round(context, !requesters.is_empty()).await?,
    };
    request::answer(context, requesters, &round);
    let notice = match &round {
        BootstrapRound::AllEmpty(text) => Some(text.clone()),
        _ => None,
    };
    context.notices.set(Topic::Bootstrap, notice);
    Ok(match round {
        BootstrapRound::AllEmpty(_) => None,
        BootstrapRound::LogBegun => Some(WaitReason::Temporary(
            "waiting for the first election".into(),
        )),
        BootstrapRound::Waiting(reason) | BootstrapRound::PeersHaveCluster(reason) => Some(reason),
        BootstrapRound::ClusterKnown => Some(ask_to_join(context).await?),
    })
}

/// Asks all peers, and the leader that they name, for membership. Returns what this node waits for
/// then.
async fn ask_to_join(context: &NodeContext) -> Result<WaitReason, Error> {
    let was_voter = context.values.get(VOTER_STORED_AS)?.is_some();
    let request = Request::Join {
        peer: context.own.clone(),
        was_voter,
    }
    .encode();
    let is_other = |address: &String| *address != context.own.raft;
    let addresses = context.peers.iter().map(|peer| peer.raft.clone());
    let mut addresses: Vec<String> = addresses.filter(is_other).collect();
    let mut asked = BTreeSet::new();
    let (mut reason, mut unanswered) = (None, Unanswered::default());
    let mut strangers = 0;
    while let Some(address) = addresses.pop() {
        if !asked.insert(address.clone()) {
            continue;
        }
        let answer = context
            .dialer
            .control(&address, request.clone(), ANSWER_TIMEOUT)
            .await;
        if matches!(
            answer,
            Err(transport::Error::Refused(Refusal::OtherCluster))
        ) {
            strangers += 1;
        }
        let answer = answer.map_err(|error| unanswered.add(&address, error));
        let Some(Answer::Join(answer)) = answer.ok().and_then(|bytes| Answer::decode(&bytes))
        else {
            continue;
        };
        match answer {
            JoinAnswer::NotLeader(leader) => {
                addresses.extend(leader.map(|peer| peer.raft).filter(is_other));
            }
            JoinAnswer::Voter => reason = Some("waiting for the log".into()),
            JoinAnswer::Learner => {
                let why = "a learner: this address belongs to no voter; an operator may promote it";
                reason = Some(why.into());
            }
            JoinAnswer::Wait(why) => reason = Some(format!("joining: {why}")),
            JoinAnswer::Replaced { term } => {
                if term >= context.read_metrics(|metrics| metrics.current_term) {
                    return Err(Error::Replaced { id: context.id });
                }
                let why = "a leader of an earlier term does not know this node as a member";
                reason = Some(why.into());
            }
        }
    }
    // A single stranger has the wrong data itself. When most peers are strangers, this node has.
    if 2 * strangers > context.peers.len() {
        return Err(Error::OtherCluster {
            own: context.identity.cluster_id().unwrap_or_default(),
        });
    }
    let reason = reason.or_else(|| unanswered.describe());
    let reason = reason.unwrap_or("no leader answers".into());
    Ok(WaitReason::Temporary(reason))
}
