//! A leader's knowledge of its followers, read from openraft's metrics.
//!
//! A leader that was cut off stays the leader in openraft's eyes until it hears of the next one.
//! So everything that speaks for the cluster calls [`check_quorum`] first. That check believes the
//! clock, which stands still while a machine is suspended. No loss of data may depend on it.

use std::time::Duration;

use openraft::{Instant, ServerState};

use crate::type_config::TypeConfig;

/// A learner that is at most this many entries behind may become a voter.
pub(crate) const CAUGHT_UP_ENTRIES: u64 = 1024;

/// The state that openraft publishes about this node.
pub(crate) type RaftMetrics = openraft::RaftMetrics<TypeConfig>;

/// Returns for how much longer this node may be believed to lead: until an election timeout after
/// the newest request that a quorum has acknowledged was sent. `None` if it does not lead, or if
/// that time is over.
///
/// This is the rule of section 6.2 of Ongaro's thesis
/// (<https://web.stanford.edu/~ouster/cgi-bin/papers/OngaroPhD.pdf>); etcd calls it `CheckQuorum`.
pub(crate) fn check_quorum(metrics: &RaftMetrics, election_timeout: Duration) -> Option<Duration> {
    if metrics.state != ServerState::Leader {
        return None;
    }
    let mut voters = metrics.membership_config.voter_ids();
    if voters.next() == Some(metrics.id) && voters.next().is_none() {
        return Some(Duration::MAX); // This node alone is the quorum.
    }
    let acked = metrics.last_quorum_acked?.into_inner();
    let left = election_timeout.checked_sub(acked.elapsed())?;
    (!left.is_zero()).then_some(left)
}

/// Returns how long ago this leader had an answer from another member.
pub(crate) fn last_contact(metrics: &RaftMetrics, id: u64) -> Option<Duration> {
    let heard = metrics.heartbeat.as_ref()?.get(&id).copied().flatten();
    heard
        .filter(|_| id != metrics.id)
        .map(|at| at.into_inner().elapsed())
}

/// Returns how many entries of its log this leader does not know a member to have.
pub(crate) fn lag_entries(metrics: &RaftMetrics, id: u64) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&id)?;
    let has = |index: Option<u64>| index.map_or(0, |index| index + 1);
    let matched = has(matched.as_ref().map(|log_id| log_id.index()));
    Some(has(metrics.last_log_index).saturating_sub(matched))
}

/// True if this leader knows that a member has its log, but for [`CAUGHT_UP_ENTRIES`].
pub(crate) fn has_caught_up(metrics: &RaftMetrics, id: u64) -> bool {
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|all| all.get(&id)?.as_ref());
    let last = metrics.last_log_index.unwrap_or(0);
    matched.is_some_and(|matched| matched.index() + CAUGHT_UP_ENTRIES >= last)
}

/// True while a change of the membership is under way: it is joint, or not committed yet.
pub(crate) fn is_membership_changing(metrics: &RaftMetrics) -> bool {
    let membership = &metrics.membership_config;
    membership.get_joint_config().len() > 1 || *membership != metrics.committed_membership_config
}
