//! Manages learners that have the address of a voter. It updates and stores their
//! [limit](ReplacementLimit), reports what they are waiting for, and removes them if the voter
//! returns.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::ChangeMembers;
use storage::Storage;
use support::codec::Format;
use tokio::time::{Instant, sleep};

use super::change::{self, MembershipChange};
use crate::node::error::Error;
use crate::node::peers::contact::{
    RaftMetrics, check_quorum, is_membership_changing, last_contact,
};
use crate::node::shared::context::NodeContext;
use crate::node::shared::durable_values::DurableValues;
use crate::node::shared::notices::Topic;
use crate::node::shared::replacement_limit::{ReplacementLimit, ReplacementWait};

/// The name under which the history is stored.
const STORED_AS: &str = "voters";
const FORMAT: Format = Format {
    what: "the history of the voters",
};

/// Makes the limit, with the history that was stored.
pub(crate) fn load(values: &DurableValues, delay: Duration) -> Result<ReplacementLimit, Error> {
    let history = values
        .get(STORED_AS)?
        .map(|bytes| FORMAT.decode(&bytes))
        .transpose();
    let history = history.map_err(|error| Error::StorageFailed(error.to_string()))?;
    Ok(ReplacementLimit::new(
        Instant::now(),
        delay,
        history.unwrap_or_default(),
    ))
}

/// Returns the limit, after it has seen the membership in `metrics`.
pub(crate) fn limit<'a>(
    context: &'a NodeContext,
    metrics: &RaftMetrics,
) -> MutexGuard<'a, ReplacementLimit> {
    let mut limit = context
        .replacement_limit
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    let committed = metrics.committed_membership_config.membership();
    if let [voters] = &committed.get_joint_config()[..] {
        limit.observe(
            Instant::now(),
            voters.clone(),
            committed.non_write_voter_ids(),
        );
    }
    limit
}

/// Returns the voters that have the client address of the member `learner`.
pub(crate) fn replaced_by(metrics: &RaftMetrics, learner: u64) -> BTreeSet<u64> {
    let members = &metrics.membership_config;
    let address = |id: &u64| members.get_node(id).map(|peer| &peer.client);
    members
        .voter_ids()
        .filter(|voter| address(voter) == address(&learner))
        .collect()
}

/// Returns the change that gives `learner` the place of the voters `replaced`.
pub(crate) fn replace(learner: u64, replaced: BTreeSet<u64>) -> MembershipChange {
    ChangeMembers::Batch(vec![
        ChangeMembers::AddVoterIds(BTreeSet::from([learner])),
        ChangeMembers::RemoveVoters(replaced),
    ])
}

/// True if `id` is this leader, or has answered it within `recent`.
pub(crate) fn runs(metrics: &RaftMetrics, id: u64, recent: Duration) -> bool {
    id == metrics.id || last_contact(metrics, id).is_some_and(|age| age < recent)
}

/// Runs as long as the node. Returns only with a reason to stop.
pub(crate) async fn watch(context: Arc<NodeContext>) -> Option<Error> {
    let mut stored = None;
    loop {
        sleep(context.election_timeout / 2).await;
        let (history, text, needless) = context.read_metrics(|metrics| {
            let limit = limit(&context, metrics);
            (
                limit.history().clone(),
                notice(&limit, metrics),
                needless(metrics, context.election_timeout),
            )
        });
        if let Some(learner) = needless {
            change::begin(
                &context,
                ChangeMembers::RemoveNodes(BTreeSet::from([learner])),
            );
        }
        // A crash before this write loses nothing: the old voters then show the replacement again.
        if stored.as_ref() != Some(&history) {
            stored = Some(history.clone());
            let put = move |storage: &Storage| {
                let bytes = FORMAT.encode(storage.written_version().get(), &history);
                Ok(storage.put(STORED_AS, &bytes)?)
            };
            if let Err(error) = context.values.write(put).await {
                return Some(error);
            }
        }
        context.notices.set(Topic::Replacement, text);
    }
}

/// Returns a learner that is gone while the voter with its address is back, if this node leads.
fn needless(metrics: &RaftMetrics, recent: Duration) -> Option<u64> {
    check_quorum(metrics, recent).filter(|_| !is_membership_changing(metrics))?;
    let runs = |id| runs(metrics, id, recent);
    let mut learners = metrics.membership_config.membership().non_write_voter_ids();
    learners.find(|id| !runs(*id) && replaced_by(metrics, *id).into_iter().any(runs))
}

fn notice(limit: &ReplacementLimit, metrics: &RaftMetrics) -> Option<String> {
    let members = metrics.membership_config.membership();
    let describe = |learner| {
        let voter = replaced_by(metrics, learner).pop_first()?;
        let address = &members.get_node(&learner)?.client;
        let (left, why) = match limit.wait(Instant::now(), learner)? {
            ReplacementWait::Delay(left) => (left, "CLUSTER_REPLACE_AFTER"),
            ReplacementWait::Interval(left) => (left, "an hour after the last replacement"),
        };
        Some(format!(
            "{address} runs without the data of voter {voter:016x}, and replaces it in {} s \
             ({why}). If the data exists, start the node with it. If it is lost, `ticketing \
             members add {address} --yes` replaces the voter now",
            left.as_secs()
        ))
    };
    let texts: Vec<String> = members.non_write_voter_ids().filter_map(describe).collect();
    (!texts.is_empty()).then(|| texts.join(". "))
}
