//! When this process may serve as leader, and what it may then propose.
//!
//! Raft elects one leader for each term. That is not enough to answer clients from: a leader that
//! was cut off does not know that it was deposed, and one that has just won does not know yet what
//! is committed. So a process serves in *leader epochs*. An epoch begins when an entry that the
//! process proposed itself in its term is applied, because then it has applied everything that was
//! committed before. It ends for good at the first doubt.
//!
//! | module | answers |
//! |---|---|
//! | [`monitor`] | what this node sees of the cluster, several times per heartbeat |
//! | [`proposals`] | what enters the log, and in which order |
//! | [`catch_up`] | whether this node has applied what the cluster has committed |
//! | [`standstill`] | whether a member is behind and makes no progress |
//! | [`failover`] | whether a majority has lost the leader, so that it can be replaced at once |
//! | [`silence`], [`patience`] | whether the leader's host has gone silent |
//! | [`first_election`] | how a cluster whose nodes all restarted gets a leader early |
//! | [`lost_quorum`] | what a leader sends while it has no quorum |
//! | [`leaderless`] | how a cluster that has no leader after an outage gets one early |
//! | [`reach`] | whether an outage has ended |
//! | [`tunnels`] | how a client's request gets to the leader |
//!
//! The [`LeadershipRecord`] holds the epochs. Other subjects read it too, so it is in `shared`.
//!
//! # Which faults end an epoch
//!
//! - *A leader that was cut off and does not know it.* It cannot grant, because grants are
//!   committed entries, but it must not speak from its stale state either. So an epoch ends when no
//!   quorum has acknowledged anything that was sent within an election timeout.
//! - *A lead that was lost and won again between two looks.* The term tells: an epoch belongs to
//!   one term, batches are proposed for that term, and Raft refuses them in any other.
//! - *A process that slept* (SIGSTOP, a starved machine). When it wakes, requests are there before
//!   the monitor has looked. So each look says until when it may be believed, and the driver asks
//!   before it answers from what it holds ([`LeadershipRecord::expire`]).
//! - *A batch of unknown fate.* A proposal that fails ends its epoch, so nothing waits for its
//!   outcome.
//! - *A lead that is being transferred.* The followers no longer protect it, and Raft refuses every
//!   proposal from then on. So the term is given up before the transfer is requested
//!   ([`LeadershipRecord::give_up`]), and no epoch begins in it again. A proposal that Raft refuses
//!   for this reason has the same effect, whichever node requested the transfer.
//!
//! # Why a batch of an ended epoch is not mistaken for one of the next
//!
//! Batches and the [`Activate`](crate::entry::EntryContent::Activate) entries go to the log through
//! one queue and one task. That task drops a batch whose epoch is over, and an `Activate` enters
//! the queue only after the epoch before it has ended. So in the log every batch stands between its
//! own `Activate` and the next one.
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

/// Looks at the state of Raft per heartbeat when nothing seems to change.
const LOOKS_PER_HEARTBEAT: u64 = 4;

/// The inputs of the leadership tasks, besides the context.
pub(crate) struct Inputs {
    /// The random number of this process.
    pub(crate) origin: u64,
    pub(crate) heartbeat_ms: u64,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) written: WrittenVersion,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) metrics: Arc<ProposalMetrics>,
    pub(crate) network: PeerNetwork,
    pub(crate) server: Weak<PeerServer<StateMachine>>,
    pub(crate) streams_ended: mpsc::Receiver<LeaderStreamEnded>,
}

/// Starts the leadership tasks. Returns the queue of proposals, and the part that answers peers
/// about a lost leader.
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
        first_election::run(&context).await;
        leaderless::run(&context, heartbeat).await;
    });
    (proposals, failover)
}
