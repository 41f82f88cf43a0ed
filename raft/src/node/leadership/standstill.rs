//! Finds members that are behind and make no progress.
//!
//! Handles: *a follower that gets heartbeats but no entries,* as when a wrong MTU drops large
//! packets. It looks healthy, but cannot help to commit, so stopping another node would stop the
//! service. Heartbeats carry the commit index, so the follower sees that by itself. It then raises
//! a notice, is not ready, and declines a transfer of leadership.
//!
//! Handles: *a check that does not list that follower.* The leader raises the notice too. To it, a
//! snapshot that is being installed looks like one that was lost, so it asks the follower first.
//!
//! Handles: *a follower that is only slow.* Any entry that it appends or applies is progress, and
//! so is each step of a snapshot. Time is counted in polls, so a pause of this process is just one.
//!
//! None of this can cause an outage: the follower still votes, replicates and redirects clients,
//! and a leader's readiness never depends on it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::node::peers::contact::last_contact;
use crate::node::peers::control::{Answer, KnownLeader, Request};
use crate::node::shared::context::NodeContext;
use crate::node::shared::notices::Topic;
use crate::state_machine::StateMachine;
use crate::transport::PeerServer;
use crate::type_config::{LogId, Peer};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The polls without progress after which a member is stuck. That is 10 s, by when the transport
/// has given up on any append or chunk of a snapshot.
const IDLE_POLLS_MAX: u32 = 20;

/// How often in a row such a member must fail to report progress, before the leader names it.
const QUESTIONS_MAX: u32 = 3;

/// Counts for how long a member has been behind at one position.
#[derive(Default)]
struct Standstill<P> {
    position: Option<P>,
    polls: u32,
}

impl<P: PartialEq> Standstill<P> {
    /// Takes the position of a member that is behind, and else `None`. Returns true if it is stuck.
    fn observe(&mut self, position: Option<P>) -> bool {
        let is_idle = position.is_some() && position == self.position;
        self.polls = if is_idle {
            self.polls.saturating_add(1)
        } else {
            0
        };
        self.position = position;
        self.polls >= IDLE_POLLS_MAX
    }

    /// Takes the reply of a member that seems stuck. Returns true once that is confirmed.
    fn confirm(&mut self, reports_progress: bool) -> bool {
        if reports_progress {
            self.polls = IDLE_POLLS_MAX;
        }
        self.polls >= IDLE_POLLS_MAX + QUESTIONS_MAX
    }
}

/// The progress of a follower, as it sees that itself.
#[derive(Default, PartialEq)]
struct Position {
    appended: Option<u64>,
    applied: Option<u64>,
    snapshot_chunks: u64,
}

/// A leader's lagging followers by id. The position is the last entry that each has acknowledged.
type Followers = BTreeMap<u64, Standstill<Option<u64>>>;

/// Keeps [`NodeContext::is_stuck`] and the notice up to date. Runs as long as the node.
pub(super) async fn watch(context: Arc<NodeContext>, server: Weak<PeerServer<StateMachine>>) {
    let (mut own, mut followers) = (Standstill::default(), Followers::new());
    loop {
        sleep(POLL_INTERVAL).await;
        let is_stuck = own.observe(own_position(&context, &server));
        context.is_stuck.store(is_stuck, Ordering::Relaxed);
        let mut stuck = stuck_followers(&context, &mut followers).await;
        stuck.extend(is_stuck.then(|| context.own.client.clone()));
        context.notices.set(Topic::Replication, describe(&stuck));
    }
}

/// Declines a transfer of leadership, if this node is stuck and `from` is its current leader. Other
/// nodes send the same request to find a majority for an election, and get the usual answer.
pub(crate) fn refusal(context: &NodeContext, from: u64) -> Option<Answer> {
    let leader = context.leadership.status().borrow().leader.as_ref()?.id;
    (leader == from && context.is_stuck.load(Ordering::Relaxed))
        .then(|| Answer::Refused("it is behind and makes no progress".into()))
}

/// Returns the position of this node, if it is waiting for entries that its leader has committed.
fn own_position(
    context: &NodeContext,
    server: &Weak<PeerServer<StateMachine>>,
) -> Option<Position> {
    let snapshot_chunks = server.upgrade()?.snapshot_progress()?;
    let follows = context.known_leader() == KnownLeader::Other;
    context.read_metrics(|metrics| {
        let applied = index(metrics.last_applied);
        (follows && applied < index(metrics.cluster_committed)).then_some(Position {
            appended: metrics.last_log_index,
            applied,
            snapshot_chunks,
        })
    })
}

/// Returns the client addresses of the stuck members, if this node leads.
async fn stuck_followers(context: &NodeContext, followers: &mut Followers) -> Vec<String> {
    let lagging = lagging_followers(context);
    followers.retain(|id, _| lagging.contains_key(id));
    let mut questions = Vec::new();
    for (id, (peer, matched)) in lagging {
        if followers.entry(id).or_default().observe(Some(matched)) {
            questions.push(async move {
                let answer = context.ask(&peer.raft, &Request::SyncTime).await;
                (id, peer.client, matches!(answer, Some(Answer::SyncTime(_))))
            });
        }
    }
    let mut stuck = Vec::new();
    for (id, address, reports_progress) in join_all(questions).await {
        if followers.entry(id).or_default().confirm(reports_progress) {
            stuck.push(address);
        }
    }
    stuck
}

/// Returns the members that answer this leader but lack committed entries, each with its last one.
fn lagging_followers(context: &NodeContext) -> BTreeMap<u64, (Peer, Option<u64>)> {
    context.read_metrics(|metrics| {
        let all = metrics.replication.iter().flatten();
        let lagging = all.filter_map(|(&id, &matched)| {
            let answers = last_contact(metrics, id)? < context.election_timeout;
            let (peer, matched) = (metrics.membership_config.get_node(&id)?, index(matched));
            (answers && matched < index(metrics.cluster_committed))
                .then(|| (id, (peer.clone(), matched)))
        });
        lagging.collect()
    })
}

fn index(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index())
}

fn describe(stuck: &[String]) -> Option<String> {
    (!stuck.is_empty()).then(|| {
        format!(
            "replication to {} makes no progress, although heartbeats arrive. Do not stop another \
             node. Check the disk there, and that large packets get through (the MTU)",
            stuck.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stuck_at(position: u32) -> Standstill<u32> {
        let mut member = Standstill::default();
        assert!((0..IDLE_POLLS_MAX).all(|_| !member.observe(Some(position))));
        assert!(member.observe(Some(position)));
        member
    }

    #[test]
    fn a_member_is_not_stuck_while_it_is_slow_or_has_everything() {
        let (mut slow, mut idle) = (stuck_at(0), stuck_at(0));
        for poll in IDLE_POLLS_MAX..10 * IDLE_POLLS_MAX {
            assert!(!slow.observe(Some(poll / IDLE_POLLS_MAX)));
            assert!(!idle.observe(None));
        }
    }

    #[test]
    fn a_leader_believes_a_member_that_reports_progress() {
        let mut member = stuck_at(7);
        let replies = [true, false, false, true, false, false, false, true];
        let named = replies.map(|reply| member.observe(Some(7)) && member.confirm(reply));
        assert_eq!(
            named,
            [false, false, false, false, false, false, true, false]
        );
    }
}
