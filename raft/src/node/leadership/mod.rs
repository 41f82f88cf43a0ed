//! Decides when this process may serve as the leader, and replaces a leader that has failed.
//!
//! Raft elects one leader for each term, but winning an election is not enough to serve clients. A
//! leader that is cut off does not know that it was deposed, and one that has just won does not yet
//! know what is committed. So a process serves only during *leader epochs*. An epoch starts when
//! the process applies an entry that it proposed itself in its term, because by then it has applied
//! everything that was committed earlier. The epoch ends permanently as soon as leadership is in
//! doubt.
//!
//! | module | purpose |
//! |---|---|
//! | [`monitor`] | checks Raft's state several times per heartbeat |
//! | [`proposals`] | puts entries into the log, in order |
//! | [`catch_up`] | checks that this node has applied what the cluster has committed |
//! | [`standstill`] | finds members that are behind and make no progress |
//! | [`failover`] | replaces the leader at once if a majority has lost it |
//! | [`silence`], [`patience`] | detect that the leader's host has gone silent; decide how long to wait for it |
//! | [`first_election`] | elects a leader early after all nodes have restarted |
//! | [`lost_quorum`] | pauses the heartbeats of a leader without a quorum, so that its followers can elect another |
//! | [`leaderless`] | elects a leader early after an outage |
//! | [`reach`] | detects the end of an outage |
//! | [`tunnels`] | opens the connections on which a follower relays HTTP requests to the leader |
//!
//! The [`LeadershipRecord`] tracks the epochs. Other parts of the node read it too, so it is in
//! `shared`.
//!
//! # What ends an epoch
//!
//! *The leader is cut off, and does not know it.* It cannot grant, because a grant needs a commit,
//! but it must not reply from its stale state either. So an epoch ends when no quorum has
//! acknowledged any message that was sent within the last election timeout.
//!
//! *Leadership is lost and regained between two of the monitor's checks.* Another node may have led
//! meanwhile, and changed the table. The higher term reveals this. An epoch belongs to one term,
//! its batches are proposed for that term, and Raft refuses them in any other.
//!
//! *The process was paused* (SIGSTOP, an overloaded machine). When it resumes, requests may be
//! handled before the monitor runs. So each of the monitor's checks is valid only until a deadline.
//! The server's driver task tests that deadline before it handles requests
//! ([`LeadershipRecord::expire`]).
//!
//! *A proposal fails,* so its outcome is unknown. The coordinator would wait for that outcome
//! forever. Ending the epoch makes it give up the requests in flight.
//!
//! *Leadership is being transferred.* Normally a follower refuses to vote while it hears from its
//! leader. During a transfer it votes at once, so another node may lead at any moment, and Raft
//! refuses all further proposals. So before the node requests a transfer, it *gives up* the term
//! ([`LeadershipRecord::give_up`]): it ends its epoch, and starts no other in that term. It does
//! the same if Raft refuses a proposal because of a transfer, whichever node requested the
//! transfer.
//!
//! # Why batches of different epochs cannot be confused
//!
//! An epoch starts with an [`Activate`](crate::entry::EntryContent::Activate) entry. If a batch of
//! the previous epoch came after it in the log, the coordinator could take that batch for one of
//! its new ones. This cannot happen, because batches and `Activate` entries reach the log through
//! one queue and one task. That task drops any batch whose epoch has ended, and an `Activate` is
//! queued only after the previous epoch has ended. So in the log, every batch lies between its own
//! `Activate` and the next one.
//!
//! [`LeadershipRecord`]: super::shared::leadership_record::LeadershipRecord
//! [`LeadershipRecord::expire`]: super::shared::leadership_record::LeadershipRecord::expire
//! [`LeadershipRecord::give_up`]: super::shared::leadership_record::LeadershipRecord::give_up

pub(crate) mod catch_up;
pub(crate) mod failover;
pub(crate) mod first_election;
mod leaderless;
mod lost_quorum;
pub(crate) mod monitor;
pub(crate) mod patience;
pub(crate) mod proposals;
mod reach;
pub(crate) mod silence;
pub(crate) mod standstill;
pub(crate) mod tunnels;

use std::sync::{Arc, Weak};
use std::time::Duration;

use support::clock::Clock;
use support::format_version::WrittenVersion;
use tokio::sync::{mpsc, watch};

use catch_up::CatchUp;
use failover::Failover;
use lost_quorum::LostQuorum;
use monitor::Monitor;
use proposals::{ProposalMetrics, Proposals};
use silence::SilenceWatch;

use super::shared::context::NodeContext;
use super::shared::tasks::Tasks;
use crate::state_machine::{Progress, StateMachine};
use crate::transport::{LeaderStreamEnded, PeerNetwork, PeerServer};

/// How many times per heartbeat interval the monitor checks Raft's state, if nothing wakes it
/// sooner.
const LOOKS_PER_HEARTBEAT: u64 = 4;

/// The inputs of the leadership tasks, besides the context.
pub(crate) struct Inputs {
    /// The random number that identifies this process in the entries that it proposes.
    pub(crate) origin: u64,
    pub(crate) heartbeat_ms: u64,
    pub(crate) clock: Arc<dyn Clock>,
    /// The format version that this node writes.
    pub(crate) written: WrittenVersion,
    /// How far the state machine has applied the log.
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) metrics: Arc<ProposalMetrics>,
    pub(crate) network: PeerNetwork,
    pub(crate) server: Weak<PeerServer<StateMachine>>,
    /// Reports when a leader's last connection to this node has closed.
    pub(crate) streams_ended: mpsc::Receiver<LeaderStreamEnded>,
}

/// Starts the leadership tasks. Returns the queue of proposals, and the [`Failover`], which replies
/// when a peer asks whether this node has lost the leader too.
pub(crate) fn spawn(
    tasks: &mut Tasks,
    context: &Arc<NodeContext>,
    inputs: Inputs,
) -> (Proposals, Failover) {
    let (raft, reserve) = (&context.raft, &context.reserve);
    let record = Arc::clone(&context.leadership);
    let (proposals, proposer) =
        proposals::proposals(record, inputs.origin, inputs.written, inputs.metrics);
    tasks.spawn("proposer", proposer.run(raft.clone(), Arc::clone(reserve)));

    let monitor = Monitor {
        raft: raft.clone(),
        leadership: Arc::clone(&context.leadership),
        proposals: proposals.clone(),
        token_floor: context.token_floor,
        identity: Arc::clone(&context.identity),
        clock: inputs.clock,
        role_changes: context.role_changes.clone(),
        election_timeout: context.election_timeout,
        period: Duration::from_millis((inputs.heartbeat_ms / LOOKS_PER_HEARTBEAT).max(1)),
        progress: inputs.progress,
        catch_up: CatchUp::default(),
        is_stuck: Arc::clone(&context.is_stuck),
        reserve: Arc::clone(reserve),
    };
    tasks.spawn("monitor", monitor.run());
    let standstill = standstill::watch(Arc::clone(context), Weak::clone(&inputs.server));
    tasks.spawn("standstill", standstill);

    let failover = Failover::new(raft.clone(), context.dialer.clone(), inputs.server);
    let heartbeat = Duration::from_millis(inputs.heartbeat_ms);
    let silence = SilenceWatch::new(Arc::clone(context), failover.clone(), heartbeat);
    tasks.spawn("silence", silence.run());
    tasks.spawn("failover", failover.clone().run(inputs.streams_ended));
    let lost_quorum = LostQuorum {
        context: Arc::clone(context),
        network: inputs.network,
        heartbeat,
    };
    tasks.spawn("lost quorum", lost_quorum.run());
    let context = Arc::clone(context);
    tasks.spawn("elections", async move {
        // `first_election` covers the start of this process, and `leaderless` the time after it.
        first_election::run(&context).await;
        leaderless::run(&context, heartbeat).await;
    });
    (proposals, failover)
}
