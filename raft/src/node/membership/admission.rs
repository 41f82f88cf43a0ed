//! The leader's side of joining: handles a node's request to become a member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::time::Instant;

use super::change::{self, MembershipChange};
use super::replacement;
use crate::node::peers::contact::{
    RaftMetrics, check_quorum, has_caught_up, is_membership_changing, last_contact,
};
use crate::node::peers::control::JoinAnswer;
use crate::node::peers::unanswered::UNREACHED_ADVICE;
use crate::node::shared::context::NodeContext;
use crate::type_config::Peer;

/// The election timeouts for which a voter must have been silent before it may be replaced.
const SILENT_TIMEOUTS: u32 = 10;

/// The reply until the voter has been silent for that long. Joining nodes recognise it by its
/// text, which all releases send.
pub(super) const VOTER_RESPONDS: &str = "the voter with this address still responds";

/// Most learners that a cluster takes.
const LEARNERS_MAX: usize = 16;

/// Returns for how long a voter must be silent to count as gone.
pub(crate) fn replaceable_after(election_timeout: Duration) -> Duration {
    election_timeout * SILENT_TIMEOUTS
}

/// Answers node `id` at the addresses `peer`, which asks to join.
pub(crate) async fn admit(
    context: &NodeContext,
    id: u64,
    peer: Peer,
    was_voter: bool,
) -> JoinAnswer {
    let led_for = context.leadership.led_for();
    let decision = context.read_metrics(|metrics| {
        let wait = replacement::limit(context, metrics).wait(Instant::now(), id);
        let joining = JoiningNode {
            id,
            peer: &peer,
            was_voter,
            may_replace: wait.is_none(),
        };
        decide(metrics, joining, context.election_timeout, led_for)
    });
    let change = match decision {
        JoinDecision::Answer(answer) => return answer,
        JoinDecision::Change(change) => change,
    };
    // The address must lead to the new id: else it is another process, or it is not there yet.
    if context.identity_at(&peer.raft).await.map(|there| there.id) != Some(id) {
        return JoinAnswer::Wait(format!(
            "the leader does not reach this node at {}: {UNREACHED_ADVICE}",
            peer.raft
        ));
    }
    if change::begin(context, change) {
        JoinAnswer::Wait("the change is in progress".into())
    } else {
        JoinAnswer::Wait("another change is in progress".into())
    }
}

/// The reaction of a leader to a node that asks to join.
#[derive(Debug, PartialEq)]
enum JoinDecision {
    Answer(JoinAnswer),
    Change(MembershipChange),
}

/// The node that asks to join.
#[derive(Clone, Copy)]
struct JoiningNode<'a> {
    id: u64,
    peer: &'a Peer,
    was_voter: bool,
    /// True if it has waited long enough for the place of a voter.
    may_replace: bool,
}

fn decide(
    metrics: &RaftMetrics,
    joining: JoiningNode<'_>,
    election_timeout: Duration,
    led_for: Duration,
) -> JoinDecision {
    let JoiningNode {
        id,
        peer,
        was_voter,
        may_replace,
    } = joining;
    let answer = JoinDecision::Answer;
    let wait = |why: &str| answer(JoinAnswer::Wait(why.into()));
    let membership = metrics.membership_config.membership();
    if check_quorum(metrics, election_timeout).is_none() {
        let leader = metrics
            .current_leader
            .filter(|leader| *leader != metrics.id);
        let leader = leader.and_then(|leader| membership.get_node(&leader).cloned());
        return answer(JoinAnswer::NotLeader(leader));
    }
    if is_membership_changing(metrics) {
        return wait("a membership change is in progress");
    }
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    if voters.contains(&id) {
        return answer(JoinAnswer::Voter);
    }
    let known = membership.get_node(&id).is_some();
    if was_voter && !known {
        let term = metrics.current_term;
        return answer(JoinAnswer::Replaced { term });
    }
    let at_address = |voter: bool| {
        let nodes = membership.nodes().filter(|(node, p)| {
            **node != id && p.client == peer.client && voters.contains(*node) == voter
        });
        nodes.map(|(node, _)| *node).collect::<BTreeSet<u64>>()
    };
    let replaced = at_address(true);
    let is_silent =
        |old: &u64| silent_for(metrics, *old, led_for) >= replaceable_after(election_timeout);
    if !replaced.iter().all(is_silent) {
        return wait(VOTER_RESPONDS);
    }
    if !known {
        let stale = at_address(false);
        if membership.non_write_voter_ids().count() >= LEARNERS_MAX + stale.len() {
            return wait("the cluster has the maximum number of learners");
        }
        // An earlier learner at this address is gone: the address reaches the new one.
        return JoinDecision::Change(ChangeMembers::Batch(vec![
            ChangeMembers::RemoveNodes(stale),
            ChangeMembers::AddNodes(BTreeMap::from([(id, peer.clone())])),
        ]));
    }
    if replaced.is_empty() {
        return answer(JoinAnswer::Learner);
    }
    if !has_caught_up(metrics, id) {
        return wait("it is catching up");
    }
    if !may_replace {
        return wait("the replacement of the voter with this address is delayed");
    }
    JoinDecision::Change(replacement::replace(id, replaced))
}

/// Returns for how long this leader has heard nothing from `id`. It can't know of the time before
/// it led.
fn silent_for(metrics: &RaftMetrics, id: u64, led_for: Duration) -> Duration {
    if id == metrics.id {
        return Duration::ZERO;
    }
    last_contact(metrics, id).map_or(led_for, |age| age.min(led_for))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::metrics::SerdeInstant;
    use openraft::{Instant, Membership, ServerState, StoredMembership, TokioInstant};

    use super::*;
    use crate::node::peers::contact::CAUGHT_UP_ENTRIES;

    const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
    const LED_LONG: Duration = Duration::from_secs(1_000);

    fn peer(address: u64) -> Peer {
        Peer {
            client: format!("c:{address}"),
            raft: format!("r:{address}"),
        }
    }

    /// A leader, node 1 of voters 1, 2 and 3 at the addresses of the same number, with learner 20
    /// at address 2 and learner 40 at address 4.
    fn leader() -> RaftMetrics {
        let nodes = [(1, 1), (2, 2), (3, 3), (20, 2), (40, 4)];
        membership(
            RaftMetrics::new_initial(1),
            vec![BTreeSet::from([1, 2, 3])],
            &nodes,
        )
    }

    fn membership(
        mut metrics: RaftMetrics,
        configs: Vec<BTreeSet<u64>>,
        nodes: &[(u64, u64)],
    ) -> RaftMetrics {
        let nodes: BTreeMap<u64, Peer> = nodes.iter().map(|(id, at)| (*id, peer(*at))).collect();
        let stored = StoredMembership::new(None, Membership::new(configs, nodes).unwrap());
        metrics.membership_config = Arc::new(stored);
        metrics.committed_membership_config = Arc::clone(&metrics.membership_config);
        metrics.state = ServerState::Leader;
        metrics.last_quorum_acked = Some(SerdeInstant::new(TokioInstant::now()));
        metrics.current_term = 3;
        metrics.current_leader = Some(1);
        metrics.last_log_index = Some(5000);
        metrics
    }

    fn heard_now(mut metrics: RaftMetrics, id: u64) -> RaftMetrics {
        let now = SerdeInstant::new(TokioInstant::now());
        metrics.heartbeat = Some(BTreeMap::from([(id, Some(now))]));
        metrics
    }

    fn matched(mut metrics: RaftMetrics, id: u64, index: u64) -> RaftMetrics {
        let log_id = openraft::LogId::new_term_index(1, index);
        metrics.replication = Some(BTreeMap::from([(id, Some(log_id))]));
        metrics
    }

    fn decision(metrics: &RaftMetrics, id: u64, at: u64, was_voter: bool) -> JoinDecision {
        let peer = peer(at);
        decide(
            metrics,
            JoiningNode {
                id,
                peer: &peer,
                was_voter,
                may_replace: true,
            },
            ELECTION_TIMEOUT,
            LED_LONG,
        )
    }

    fn waits(decision: &JoinDecision) -> bool {
        matches!(decision, JoinDecision::Answer(JoinAnswer::Wait(_)))
    }

    #[test]
    fn only_a_leader_decides() {
        let mut metrics = leader();
        metrics.state = ServerState::Follower;
        metrics.current_leader = Some(3);
        assert_eq!(
            decision(&metrics, 50, 2, false),
            JoinDecision::Answer(JoinAnswer::NotLeader(Some(peer(3))))
        );
    }

    #[test]
    fn a_leader_without_a_fresh_quorum_does_not_answer_as_one() {
        let mut metrics = leader();
        let long_ago = TokioInstant::now() - ELECTION_TIMEOUT;
        metrics.last_quorum_acked = Some(SerdeInstant::new(long_ago));
        let not_leader = JoinDecision::Answer(JoinAnswer::NotLeader(None));
        assert_eq!(
            decision(&metrics, 99, 2, true),
            not_leader,
            "not \"replaced\""
        );
        assert_eq!(
            decision(&metrics, 2, 2, true),
            not_leader,
            "nor \"a voter\""
        );
        assert_eq!(decision(&metrics, 20, 2, false), not_leader);
    }

    #[test]
    fn a_voter_is_told_that_it_is_one() {
        assert_eq!(
            decision(&leader(), 2, 2, true),
            JoinDecision::Answer(JoinAnswer::Voter)
        );
    }

    #[test]
    fn a_node_that_was_replaced_is_never_readmitted() {
        assert_eq!(
            decision(&leader(), 99, 2, true),
            JoinDecision::Answer(JoinAnswer::Replaced { term: 3 })
        );
    }

    #[test]
    fn a_new_node_at_a_live_voters_address_waits() {
        assert!(waits(&decision(&heard_now(leader(), 2), 50, 2, false)));
        assert!(waits(&decision(&heard_now(leader(), 2), 20, 2, false)));
    }

    #[test]
    fn a_leader_that_has_just_won_does_not_know_yet_who_is_silent() {
        let metrics = leader();
        let peer = peer(2);
        let joining = JoiningNode {
            id: 50,
            peer: &peer,
            was_voter: false,
            may_replace: true,
        };
        let led_for = replaceable_after(ELECTION_TIMEOUT) / 2;
        assert!(waits(&decide(&metrics, joining, ELECTION_TIMEOUT, led_for)));
    }

    #[test]
    fn a_new_node_takes_the_place_of_an_earlier_learner_at_its_address() {
        let expected = ChangeMembers::Batch(vec![
            ChangeMembers::RemoveNodes(BTreeSet::from([20])),
            ChangeMembers::AddNodes(BTreeMap::from([(50, peer(2))])),
        ]);
        assert_eq!(
            decision(&leader(), 50, 2, false),
            JoinDecision::Change(expected)
        );
    }

    #[test]
    fn a_learner_replaces_the_silent_voter_once_it_has_caught_up() {
        let behind = matched(leader(), 20, 5000 - CAUGHT_UP_ENTRIES - 1);
        assert!(waits(&decision(&behind, 20, 2, false)));
        let expected = ChangeMembers::Batch(vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([20])),
            ChangeMembers::RemoveVoters(BTreeSet::from([2])),
        ]);
        assert_eq!(
            decision(&matched(leader(), 20, 5000), 20, 2, false),
            JoinDecision::Change(expected)
        );
    }

    #[test]
    fn a_learner_at_an_address_of_its_own_stays_one() {
        assert_eq!(
            decision(&leader(), 40, 4, false),
            JoinDecision::Answer(JoinAnswer::Learner)
        );
    }

    #[test]
    fn the_leaders_own_address_is_never_given_away() {
        assert!(waits(&decision(&leader(), 50, 1, false)));
    }

    #[test]
    fn during_a_change_every_node_waits() {
        let configs = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 3, 20])];
        let nodes = [(1, 1), (2, 2), (3, 3), (20, 2)];
        let joint = membership(RaftMetrics::new_initial(1), configs, &nodes);
        assert!(waits(&decision(&joint, 50, 2, false)));

        let mut uncommitted = leader();
        uncommitted.committed_membership_config = Arc::default();
        assert!(waits(&decision(&uncommitted, 50, 2, false)));
    }

    #[test]
    fn learners_are_bounded() {
        let mut nodes: Vec<(u64, u64)> = vec![(1, 1), (2, 2), (3, 3)];
        nodes.extend((0..LEARNERS_MAX as u64).map(|n| (100 + n, 100 + n)));
        let full = membership(
            RaftMetrics::new_initial(1),
            vec![BTreeSet::from([1, 2, 3])],
            &nodes,
        );
        assert!(waits(&decision(&full, 50, 5, false)));
    }
}
