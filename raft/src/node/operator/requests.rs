//! Operators' requests: transfer leadership, admit a host, promote a learner, remove a member.
//!
//! Handles:
//!
//! - *A leader that speaks on while its lead is transferred.* The successor is elected at once,
//!   because a transfer has the voters give up the leader's lease. So this node gives up its term
//!   first: its epoch is over, and every session was told so, before another node can lead.
//! - *A transfer to a voter that is gone by then.* Raft marks the leader as leaving and lets it
//!   propose nothing more in that term, and nothing takes that back: not a second transfer, and not
//!   `trigger().elect()`, which a leader ignores. What ends such a term is the leader's own
//!   silence: marked, it sends no heartbeats. So the other voters' election timers run out within a
//!   few election timeouts, and one of them is elected, with this node's vote if need be: entries
//!   are replicated all the while, and no voter that can be reached stays behind.
//! - *A successor that can't serve* ([`step_down`](crate::node::disk::step_down)) is asked first,
//!   and declines.
//! - *A membership without a quorum.* A change that too few voters are left to commit would leave
//!   the cluster between two memberships, without service. So a majority of the resulting voters,
//!   and a learner that is promoted, must answer after the request came. Their last heartbeat is
//!   not enough: a node that was stopped a moment ago still has a recent one.
//! - *Two changes at once*: one is carried out at a time, and only on a committed membership.
//! - *A leader that was cut off.* It would say that a change is under way that it can't commit, or
//!   transfer a lead that another node has already. It refuses ([`check_quorum`]).

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::{ChangeMembers, ServerState};
use tokio::time::{Instant, timeout};

use crate::node::membership::change::{self, MembershipChange};
use crate::node::membership::presence::present_members;
use crate::node::membership::replacement;
use crate::node::peers::contact::{
    RaftMetrics, check_quorum, has_caught_up, is_membership_changing, lag_entries, last_contact,
};
use crate::node::peers::control::{Answer, Request};
use crate::node::peers::quorum;
use crate::node::shared::context::NodeContext;

/// The election timeouts that a transfer of the lead may take.
const TRANSFER_TIMEOUTS: u32 = 2;

/// Time limit for a successor to decline. A leader that is stopping serves nothing meanwhile.
const DECLINE_TIMEOUT: Duration = Duration::from_millis(250);

/// Why an operator's request was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperatorRefusal {
    /// Only a leader can do it.
    #[error("this node does not lead")]
    NotLeading,
    /// This leader may have been deposed already.
    #[error(
        "this node has not reached a majority of the voters recently, so it can't act as leader"
    )]
    NoQuorum,
    /// No voter can take the lead.
    #[error("no other voter that can serve has responded recently")]
    NoSuccessor,
    /// The node that is to lead has no vote.
    #[error("{0:016x} is not a voter")]
    NoVoter(u64),
    /// The node that is to lead does so.
    #[error("{0:016x} leads already")]
    Leads(u64),
    /// The node that is to lead would serve no client.
    #[error("{0:016x} can't serve: {1}")]
    CannotServe(u64, String),
    /// The node that is to lead or to vote may be gone.
    #[error("{0:016x} has not responded recently")]
    Silent(u64),
    /// No voter took over the lead in time.
    #[error("no voter took over leadership in time; there is a new election")]
    NotTakenOver,
    /// The membership is being changed already.
    #[error("another membership change is in progress")]
    Changing,
    /// This restored or recovered node has not passed its check for other clusters.
    #[error("this node waits until no other cluster has a leader: see `ticketing status`")]
    HeldBack,
    /// There is no such member.
    #[error("{0:016x} is not a member")]
    NoMember(u64),
    /// It has its vote already.
    #[error("{0:016x} is already a voter")]
    Voter(u64),
    /// It does not have the log yet.
    #[error("{0:016x} has not caught up yet")]
    Behind(u64),
    /// The voter that a learner would replace is not lost.
    #[error("voter {0:016x} has the same address, and is running")]
    Runs(u64),
    /// A leader does not remove itself.
    #[error("this node leads: transfer leadership, and ask the new leader to remove it")]
    Own,
    /// The voters that remain could not go on without it.
    #[error("without {0:016x} no majority of the remaining voters has responded recently")]
    Needed(u64),
    /// Too few voters answer for the larger quorum.
    #[error("with {0:016x} as a voter, no majority of the voters has responded recently")]
    NoMajority(u64),
}

impl OperatorRefusal {
    /// Returns true if the same request may succeed a little later.
    pub fn will_pass(&self) -> bool {
        matches!(self, Self::Changing | Self::HeldBack | Self::Behind(_))
    }
}

/// Transfers the lead to the voter `to`, or without it to the one that is most up to date. Returns
/// the id of the node that leads then.
pub(crate) async fn transfer_lead(
    context: &NodeContext,
    to: Option<u64>,
) -> Result<u64, OperatorRefusal> {
    let (raft, election_timeout) = (&context.raft, context.election_timeout);
    let (term, candidates) = context.read_metrics(|metrics| {
        check_leads(metrics, election_timeout)?;
        let candidates = match to {
            Some(id) => vec![check_successor(metrics, election_timeout, id)?],
            None => successors(metrics, election_timeout),
        };
        Ok((metrics.current_term, candidates))
    })?;
    let successor = first_that_can_serve(context, candidates).await?;
    if context.read_metrics(|metrics| metrics.current_term) != term {
        return Err(OperatorRefusal::NotLeading);
    }
    let given_up = context.leadership.give_up(term);
    tracing::info!(
        term,
        successor = format!("{successor:016x}"),
        "transferring leadership"
    );
    let asked = raft.trigger().transfer_leader(successor).await;
    asked.map_err(|_| OperatorRefusal::NotTakenOver)?;
    given_up.keep();
    let own = *raft.node_id();
    let is_other = move |leader: Option<u64>| leader.is_some_and(|leader| leader != own);
    let seen = raft
        .wait(Some(election_timeout * TRANSFER_TIMEOUTS))
        .metrics(move |m| is_other(m.current_leader), "leadership transfer")
        .await;
    let leader = seen.ok().and_then(|seen| seen.current_leader);
    leader.ok_or(OperatorRefusal::NotTakenOver)
}

/// Returns the other voters that were heard from within `recent`, the longest log first.
fn successors(metrics: &RaftMetrics, recent: Duration) -> Vec<u64> {
    let is_there = |id: &u64| last_contact(metrics, *id).is_some_and(|age| age < recent);
    let voters = metrics.membership_config.voter_ids();
    let mut voters: Vec<u64> = voters.filter(is_there).collect();
    voters.sort_by_key(|id| lag_entries(metrics, *id).unwrap_or(u64::MAX));
    voters
}

/// Returns the first candidate that says that it can serve, or else one that is slow to answer.
async fn first_that_can_serve(
    context: &NodeContext,
    candidates: Vec<u64>,
) -> Result<u64, OperatorRefusal> {
    let members = context.read_metrics(|metrics| metrics.membership_config.clone());
    let mut fallback = Err(OperatorRefusal::NoSuccessor);
    for id in candidates {
        let Some(peer) = members.get_node(&id) else {
            continue;
        };
        let answer = context.ask(&peer.raft, &Request::SyncTime);
        fallback = match timeout(DECLINE_TIMEOUT, answer).await {
            Ok(Some(Answer::SyncTime(_))) => return Ok(id),
            Ok(Some(Answer::Refused(why))) => {
                fallback.or(Err(OperatorRefusal::CannotServe(id, why)))
            }
            _ => fallback.or(Ok(id)),
        };
    }
    fallback
}

/// Returns `id` if that node can take the lead.
fn check_successor(
    metrics: &RaftMetrics,
    recent: Duration,
    id: u64,
) -> Result<u64, OperatorRefusal> {
    if id == metrics.id {
        return Err(OperatorRefusal::Leads(id));
    }
    if !metrics
        .membership_config
        .voter_ids()
        .any(|voter| voter == id)
    {
        return Err(OperatorRefusal::NoVoter(id));
    }
    let is_there = last_contact(metrics, id).is_some_and(|age| age < recent);
    is_there.then_some(id).ok_or(OperatorRefusal::Silent(id))
}

/// Lets a node at the host of this peer address join; see
/// [`new_hosts`](crate::node::shared::new_hosts).
pub(crate) fn admit(context: &NodeContext, address: String) -> Result<(), OperatorRefusal> {
    context.read_metrics(|metrics| check_leads(metrics, context.election_timeout))?;
    context.new_hosts.admit(address, Instant::now());
    Ok(())
}

/// Gives the learner `id` a vote, in place of a voter with its address. Returns when the change is
/// under way.
pub(crate) async fn promote(context: &NodeContext, id: u64) -> Result<(), OperatorRefusal> {
    // A second voter would be ready, and could be elected and grant without that check.
    if context.leadership.is_held() {
        return Err(OperatorRefusal::HeldBack);
    }
    let present = present_members(context, Some(id)).await;
    let change = context.read_metrics(|m| promotion(m, id, context.election_timeout, &present))?;
    begin(context, change)
}

/// Takes the member `id` out of the cluster. Returns when the change is under way.
pub(crate) async fn remove(context: &NodeContext, id: u64) -> Result<(), OperatorRefusal> {
    let present = present_members(context, None).await;
    let change = context.read_metrics(|m| removal(m, id, context.election_timeout, &present))?;
    begin(context, change)
}

fn begin(context: &NodeContext, change: MembershipChange) -> Result<(), OperatorRefusal> {
    let begun = change::begin(context, change);
    begun.then_some(()).ok_or(OperatorRefusal::Changing)
}

fn promotion(
    metrics: &RaftMetrics,
    id: u64,
    recent: Duration,
    present: &BTreeSet<u64>,
) -> Result<MembershipChange, OperatorRefusal> {
    let mut voters = settled_voters(metrics, recent)?;
    let membership = metrics.membership_config.membership();
    if membership.get_node(&id).is_none() {
        return Err(OperatorRefusal::NoMember(id));
    }
    if voters.contains(&id) {
        return Err(OperatorRefusal::Voter(id));
    }
    if !present.contains(&id) {
        return Err(OperatorRefusal::Silent(id));
    }
    // A learner that has just joined answers before its first heartbeat is acknowledged.
    if !has_caught_up(metrics, id) || !replacement::runs(metrics, id, recent) {
        return Err(OperatorRefusal::Behind(id));
    }
    // Two voters at one address could never both be there.
    let replaced = replacement::replaced_by(metrics, id);
    let runs = |old: &&u64| replacement::runs(metrics, **old, recent);
    if let Some(old) = replaced.iter().find(runs) {
        return Err(OperatorRefusal::Runs(*old));
    }
    // The change needs a majority of the voters before it and of those after it.
    let before = voters.clone();
    voters.retain(|voter| !replaced.contains(voter));
    voters.insert(id);
    if !quorum::is_majority(&[before, voters], present) {
        return Err(OperatorRefusal::NoMajority(id));
    }
    Ok(match replaced.is_empty() {
        true => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
        false => replacement::replace(id, replaced),
    })
}

fn removal(
    metrics: &RaftMetrics,
    id: u64,
    recent: Duration,
    present: &BTreeSet<u64>,
) -> Result<MembershipChange, OperatorRefusal> {
    let mut voters = settled_voters(metrics, recent)?;
    let membership = metrics.membership_config.membership();
    if membership.get_node(&id).is_none() {
        return Err(OperatorRefusal::NoMember(id));
    }
    if id == metrics.id {
        return Err(OperatorRefusal::Own);
    }
    let one = BTreeSet::from([id]);
    if !voters.remove(&id) {
        return Ok(ChangeMembers::RemoveNodes(one));
    }
    if !quorum::is_majority(&[voters], present) {
        return Err(OperatorRefusal::Needed(id));
    }
    Ok(ChangeMembers::RemoveVoters(one))
}

/// Refuses unless this node leads and a quorum was heard from within `recent`.
fn check_leads(metrics: &RaftMetrics, recent: Duration) -> Result<(), OperatorRefusal> {
    match (metrics.state, check_quorum(metrics, recent)) {
        (ServerState::Leader, Some(_)) => Ok(()),
        (ServerState::Leader, None) => Err(OperatorRefusal::NoQuorum),
        _ => Err(OperatorRefusal::NotLeading),
    }
}

/// Returns the voters, if this node leads them and no change is under way.
fn settled_voters(
    metrics: &RaftMetrics,
    recent: Duration,
) -> Result<BTreeSet<u64>, OperatorRefusal> {
    check_leads(metrics, recent)?;
    if is_membership_changing(metrics) {
        return Err(OperatorRefusal::Changing);
    }
    Ok(metrics.membership_config.voter_ids().collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use openraft::metrics::SerdeInstant;
    use openraft::{Instant, LogId, Membership, StoredMembership, TokioInstant};

    use super::*;
    use crate::type_config::Peer;

    const RECENT: Duration = Duration::from_secs(1);

    /// Node 1 leads voters 1, 2 and 3 and the learner 4. All have everything, and those in `heard`
    /// have just answered.
    fn leader(heard: &[u64]) -> RaftMetrics {
        let peer = |id: u64| Peer {
            client: format!("c:{id}"),
            raft: format!("r:{id}"),
        };
        let nodes: BTreeMap<u64, Peer> = (1..=4).map(|id| (id, peer(id))).collect();
        let membership = Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap();
        let mut metrics = RaftMetrics::new_initial(1);
        metrics.membership_config = Arc::new(StoredMembership::new(None, membership));
        metrics.committed_membership_config = Arc::clone(&metrics.membership_config);
        metrics.state = ServerState::Leader;
        metrics.last_log_index = Some(5000);
        let now = SerdeInstant::new(TokioInstant::now());
        metrics.last_quorum_acked = Some(now);
        metrics.heartbeat = Some(heard.iter().map(|id| (*id, Some(now))).collect());
        let log_id = LogId::new_term_index(1, 5000);
        metrics.replication = Some((1..=4).map(|id| (id, Some(log_id))).collect());
        metrics
    }

    /// Returns the leader and the members that it has heard.
    fn present(metrics: &RaftMetrics) -> BTreeSet<u64> {
        let heard = metrics.heartbeat.iter().flat_map(BTreeMap::keys);
        heard.copied().chain([1]).collect()
    }

    type Decision = Result<MembershipChange, OperatorRefusal>;

    fn promotion(metrics: &RaftMetrics, id: u64, recent: Duration) -> Decision {
        super::promotion(metrics, id, recent, &present(metrics))
    }

    fn removal(metrics: &RaftMetrics, id: u64, recent: Duration) -> Decision {
        super::removal(metrics, id, recent, &present(metrics))
    }

    #[test]
    fn a_learner_is_promoted_only_if_it_and_a_majority_answer() {
        let promote = |heard| promotion(&leader(heard), 4, RECENT).map(|_| ());
        assert_eq!(promote(&[2, 3]), Err(OperatorRefusal::Silent(4)));
        assert_eq!(promote(&[4]), Err(OperatorRefusal::NoMajority(4)));
        assert_eq!(promote(&[2, 4]), Ok(()));
        let just_joined = super::promotion(&leader(&[2]), 4, RECENT, &[1, 2, 4].into());
        assert_eq!(just_joined, Err(OperatorRefusal::Behind(4)));
    }

    #[test]
    fn a_learner_that_has_caught_up_is_promoted() {
        let mut metrics = leader(&[2, 3, 4]);
        let expected = ChangeMembers::AddVoterIds(BTreeSet::from([4]));
        assert_eq!(promotion(&metrics, 4, RECENT), Ok(expected));
        assert_eq!(
            promotion(&metrics, 2, RECENT),
            Err(OperatorRefusal::Voter(2))
        );
        assert_eq!(
            promotion(&metrics, 9, RECENT),
            Err(OperatorRefusal::NoMember(9))
        );
        metrics.replication = Some(BTreeMap::from([(4, None)]));
        assert_eq!(
            promotion(&metrics, 4, RECENT),
            Err(OperatorRefusal::Behind(4))
        );
    }

    #[test]
    fn a_voter_goes_only_if_the_others_can_go_on() {
        let one = |id| BTreeSet::from([id]);
        let all = leader(&[2, 3]);
        assert_eq!(
            removal(&all, 3, RECENT),
            Ok(ChangeMembers::RemoveVoters(one(3)))
        );
        assert_eq!(removal(&all, 1, RECENT), Err(OperatorRefusal::Own));
        assert_eq!(removal(&all, 9, RECENT), Err(OperatorRefusal::NoMember(9)));
        // Of 1 and 2, which would remain, both are needed.
        let without_two = leader(&[3]);
        assert_eq!(
            removal(&without_two, 3, RECENT),
            Err(OperatorRefusal::Needed(3))
        );
        assert_eq!(
            removal(&without_two, 2, RECENT),
            Ok(ChangeMembers::RemoveVoters(one(2)))
        );
        // A learner counts for nothing.
        assert_eq!(
            removal(&leader(&[]), 4, RECENT),
            Ok(ChangeMembers::RemoveNodes(one(4)))
        );
    }

    #[test]
    fn the_lead_goes_only_to_another_voter_that_is_there() {
        let metrics = leader(&[2, 4]);
        let check = |id| check_successor(&metrics, RECENT, id);
        assert_eq!(check(1), Err(OperatorRefusal::Leads(1)));
        assert_eq!(check(2), Ok(2));
        assert_eq!(check(3), Err(OperatorRefusal::Silent(3)));
        assert_eq!(check(4), Err(OperatorRefusal::NoVoter(4)));
    }

    #[test]
    fn a_leader_that_was_cut_off_changes_nothing() {
        let mut metrics = leader(&[2, 3]);
        let long_ago = TokioInstant::now() - RECENT;
        metrics.last_quorum_acked = Some(SerdeInstant::new(long_ago));
        assert_eq!(
            promotion(&metrics, 4, RECENT),
            Err(OperatorRefusal::NoQuorum)
        );
        assert_eq!(removal(&metrics, 4, RECENT), Err(OperatorRefusal::NoQuorum));
        assert_eq!(
            check_leads(&metrics, RECENT),
            Err(OperatorRefusal::NoQuorum)
        );
    }

    #[test]
    fn only_a_leader_decides_and_one_change_at_a_time() {
        let mut metrics = leader(&[2, 3]);
        metrics.committed_membership_config = Arc::default();
        assert_eq!(
            promotion(&metrics, 4, RECENT),
            Err(OperatorRefusal::Changing)
        );
        assert_eq!(removal(&metrics, 3, RECENT), Err(OperatorRefusal::Changing));
        metrics.state = ServerState::Follower;
        assert_eq!(
            promotion(&metrics, 4, RECENT),
            Err(OperatorRefusal::NotLeading)
        );
    }
}
