//! A node and its cluster at one moment, for operators.

use std::time::Duration;

use openraft::ServerState;

use crate::node::peers::contact::{RaftMetrics, lag_entries, last_contact};
use crate::node::shared::leadership_record::LeadershipRecord;
use crate::state_machine::Progress;
use crate::status::Leader;
use crate::transport::Identity;
use crate::type_config::Peer;

/// The part that a node has in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Receives the log and has no vote.
    Learner,
    /// Follows a leader.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
    /// Has stopped.
    Stopped,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its node id.
    pub id: u64,
    /// Its addresses.
    pub peer: Peer,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// On a leader: the age of the newest message that this member has answered. `None` for the
    /// leader itself and for a member that never answered.
    pub last_contact: Option<Duration>,
    /// On a leader: how many entries of its log this member is not known to have.
    pub lag_entries: Option<u64>,
    /// The greatest format version that it reads, if it has announced one to this node.
    pub version_read: Option<u8>,
}

/// A node and its cluster at one moment, as the node sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overview {
    /// This node's id.
    pub node_id: u64,
    /// Its cluster, if it belongs to one yet.
    pub cluster_id: Option<u128>,
    /// The format version in which it writes.
    pub version_written: u8,
    /// Its part in Raft.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The id of the leader of this term, if it is known.
    pub leader: Option<u64>,
    /// Index of the newest entry in its log.
    pub last_log: Option<u64>,
    /// How far it has applied the log, and the state of the lock table there.
    pub progress: Progress,
    /// Index of the newest entry in its newest snapshot.
    pub snapshot: Option<u64>,
    /// Index of the newest entry that it purged from its log.
    pub purged: Option<u64>,
    /// The membership that is in effect, in order of id.
    pub members: Vec<Member>,
    /// Index up to which the log is committed, as the leader says.
    pub committed: Option<u64>,
    /// The leader: this node if it has heard from a quorum within an election timeout, or one that
    /// it has heard from within one.
    pub heard_leader: Option<Leader>,
    /// True if this node is a voter of the committed membership.
    pub is_voter: bool,
    /// True if what the leader says is committed is applied here.
    pub caught_up: bool,
    /// The number of times that this node came to know another leader, since it started.
    pub leader_changes: u64,
}

impl Overview {
    pub(crate) fn new(
        identity: &Identity,
        metrics: &RaftMetrics,
        progress: Progress,
        leadership: &LeadershipRecord,
    ) -> Self {
        // A statement of its own: the status must not stay borrowed while the record is read below,
        // because the record publishes under its lock.
        let heard_leader = leadership.status().borrow().leader.clone();
        let membership = metrics.membership_config.membership();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let members = membership.nodes().map(|(id, peer)| Member {
            id: *id,
            peer: peer.clone(),
            voter: voters.contains(id),
            last_contact: last_contact(metrics, *id),
            lag_entries: lag_entries(metrics, *id),
            version_read: identity.version_read_by(*id),
        });
        Self {
            node_id: metrics.id,
            cluster_id: identity.cluster_id(),
            version_written: identity.versions().writes,
            role: match metrics.state {
                ServerState::Learner => Role::Learner,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Leader => Role::Leader,
                ServerState::Shutdown => Role::Stopped,
            },
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_log: metrics.last_log_index,
            progress,
            snapshot: metrics.snapshot.map(|id| id.index()),
            purged: metrics.purged.map(|id| id.index()),
            members: members.collect(),
            committed: metrics.cluster_committed.map(|id| id.index()),
            heard_leader,
            is_voter: metrics
                .committed_membership_config
                .voter_ids()
                .any(|id| id == metrics.id),
            caught_up: leadership.has_caught_up(),
            leader_changes: leadership.leader_changes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;
    use std::thread;

    use super::*;
    use crate::node::shared::leadership_record::ClusterView;

    /// How many overviews are taken while the record is written to all the time.
    const OVERVIEWS: usize = 20_000;

    /// Longer than a starved machine takes for them.
    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn an_overview_and_a_record_that_publishes_do_not_wait_for_each_other() {
        let leadership = Arc::new(LeadershipRecord::default());
        let done = Arc::new(AtomicBool::new(false));
        let (finished, both) = mpsc::channel();
        // Neither thread is joined before both have said that they ended: one that waits for ever
        // must fail this test and not hang it.
        let looking = {
            let (leadership, done, finished) = (leadership.clone(), done.clone(), finished.clone());
            thread::spawn(move || {
                let metrics = RaftMetrics::new_initial(1);
                let identity = Identity::new(1, None, &[b""]);
                for _ in 0..OVERVIEWS {
                    Overview::new(&identity, &metrics, Progress::default(), &leadership);
                }
                done.store(true, Ordering::Relaxed);
                finished.send(()).unwrap();
            })
        };
        let publishing = thread::spawn(move || {
            let mut view = ClusterView::default();
            while !done.load(Ordering::Relaxed) {
                view.term += 1;
                leadership.observe(&view);
            }
            finished.send(()).unwrap();
        });
        for _ in 0..2 {
            both.recv_timeout(PATIENCE)
                .expect("each waits for the other");
        }
        looking.join().unwrap();
        publishing.join().unwrap();
    }
}
