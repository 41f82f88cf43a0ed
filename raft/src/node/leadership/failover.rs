//! Replaces a leader that is dead or silent, without waiting for an election timeout.
//!
//! When a process dies, its sockets close and its port refuses connections. So its followers can
//! know within a millisecond what the timers would only suspect after a second or more. This is
//! only a hint, and Raft's safety never depends on it. The node just drops the lease that its own
//! vote gives the leader, and requests an ordinary election with pre-vote. A leader that
//! [`silence`](super::silence) suspects is replaced in the same way.
//!
//! # Faults that it handles
//!
//! - *One node's connection is cut, the leader is healthy.* Every voter asks the others, live,
//!   before it gives up its lease; a voter that has an open stream from the leader says no. So it
//!   takes a majority of followers that all lost the stream *and* are refused, or suspect silence.
//!   Without that, two false alarms in a row would depose a healthy leader.
//! - *A name that resolves to nothing, a machine that is silent.* Only "refused", from every
//!   address of the name, proves a dead process; anything else counts as silence.
//! - *All followers at once.* They act in order of their ids, some milliseconds apart, so that the
//!   votes are not split.
//!
//! A follower cannot distinguish a dead process from a rejecting firewall or a dead proxy in front
//! of a healthy leader. If a majority is refused in that way, the leader is replaced, and may not
//! notice for up to an election timeout. That is harmless, because every grant, renewal, release
//! and timeout follows an entry that was committed after the request arrived. None of them may ever
//! rely on the leader's lease alone.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::raft::TransferLeaderRequest;
use openraft::{Instant as _, TokioInstant};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::node::peers::control::{Answer, Request};
use crate::node::peers::quorum::{self, Configs};
use crate::state_machine::{RaftHandle, StateMachine};
use crate::transport::{Dialer, LeaderStreamEnded, PeerServer, ProbeResult};
use crate::type_config::{Peer, Vote};

/// Most tries of the leader's port, and the pause between two. A process that is being killed
/// closes its connections a moment before its listener.
const PROBES_MAX: u32 = 10;
const PROBE_PAUSE: Duration = Duration::from_millis(3);

/// Most times that a peer is asked whether the leader is lost, the time limit for its answer, and
/// the pause between two: a peer may notice a few milliseconds later than this node.
const ASKS_MAX: u32 = 3;
const ASK_TIMEOUT: Duration = Duration::from_millis(80);
const ASK_PAUSE: Duration = Duration::from_millis(5);

/// Head start of each voter over the next one in order of id.
const RANK_PAUSE: Duration = Duration::from_millis(15);

/// Most elections that are asked for, and the time that the first one gets; each next one gets
/// twice as much. A vote has to be on two disks before it counts, and on a slow disk an election
/// that is started over every few milliseconds never ends.
const ELECTIONS_MAX: u32 = 6;
const ELECTION_PAUSE: Duration = Duration::from_millis(12);
const ELECTION_RANK_PAUSE: Duration = Duration::from_millis(7);

/// Pause between two looks at an election.
const LOOK_PAUSE: Duration = Duration::from_millis(2);

/// Most waits for another candidate to finish, and the length of each.
const CANDIDATE_WAITS_MAX: u32 = 3;
const CANDIDATE_PAUSE: Duration = Duration::from_millis(15);

/// Finds out whether a majority has lost the leader, and has it replaced.
#[derive(Clone)]
pub(crate) struct Failover {
    raft: RaftHandle,
    dialer: Dialer,
    server: Weak<PeerServer<StateMachine>>,
    suspected: Arc<Mutex<Option<Followed>>>,
}

/// The leader that this voter follows, at one moment.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Followed {
    pub(crate) vote: Vote,
    /// Its peer address.
    pub(crate) address: String,
    /// When its newest request arrived.
    pub(crate) heard: TokioInstant,
}

/// This node's vote and the membership, at one moment.
struct VotingState {
    vote: Vote,
    heard: Option<TokioInstant>,
    configs: Configs,
    peers: Vec<(u64, Peer)>,
}

impl VotingState {
    fn is_voter(&self, id: u64) -> bool {
        self.configs.iter().any(|voters| voters.contains(&id))
    }

    fn address(&self, id: u64) -> Option<&str> {
        let peer = self.peers.iter().find(|(peer, _)| *peer == id);
        peer.map(|(_, peer)| peer.raft.as_str())
    }

    /// Only a voter that follows another node has a lease to give up.
    fn followed_by(&self, own: u64) -> Option<Followed> {
        let leader = self.vote.leader_id().voted_for;
        if !self.vote.is_committed() || leader == own || !self.is_voter(own) {
            return None;
        }
        Some(Followed {
            vote: self.vote,
            address: self.address(leader)?.to_owned(),
            heard: self.heard?,
        })
    }
}

/// Raft has stopped.
pub(crate) struct RaftStopped;

impl Failover {
    pub(crate) fn new(
        raft: RaftHandle,
        dialer: Dialer,
        server: Weak<PeerServer<StateMachine>>,
    ) -> Self {
        Self {
            raft,
            dialer,
            server,
            suspected: Arc::default(),
        }
    }

    /// Returns the leader that this node follows as a voter.
    pub(crate) async fn followed(&self) -> Result<Option<Followed>, RaftStopped> {
        Ok(self.voting_state().await?.followed_by(*self.raft.node_id()))
    }

    /// Sets the leader that this node reports to its peers as silent. The suspicion ends by itself
    /// with that leader's next request.
    pub(crate) fn suspect(&self, leader: Option<&Followed>) {
        *self.suspected() = leader.cloned();
    }

    fn suspected(&self) -> MutexGuard<'_, Option<Followed>> {
        self.suspected
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn is_suspected(&self, state: &VotingState) -> bool {
        let followed = state.followed_by(*self.raft.node_id());
        followed.is_some() && *self.suspected() == followed
    }

    /// Replaces the suspected leader if a majority has lost it. Returns true if one has.
    pub(crate) async fn replace_silent(
        &self,
        leader: &Followed,
        ask_timeout: Duration,
    ) -> Result<bool, RaftStopped> {
        let (state, v) = (self.voting_state().await?, leader.vote);
        // The leader may have come back while the others were asked.
        if !self.has_majority_lost(&state, v, ask_timeout).await
            || !self.is_suspected(&self.voting_state().await?)
        {
            return Ok(false);
        }
        tracing::info!(
            leader = format!("{:016x}", v.leader_id().voted_for),
            term = v.leader_id().term,
            silent_ms = leader.heard.elapsed().as_millis(),
            "the leader is silent"
        );
        self.replace(&state, v).await?;
        Ok(true)
    }

    /// Acts on streams that end, until the transport or Raft is gone.
    pub(crate) async fn run(self, mut ended: mpsc::Receiver<LeaderStreamEnded>) {
        // Each vote is acted on once: if that led to no election, the timers decide.
        let mut found_refused = None;
        while let Some(LeaderStreamEnded { vote }) = ended.recv().await {
            if found_refused == Some(vote) {
                continue;
            }
            match self.replace_if_dead(vote).await {
                Ok(true) => found_refused = Some(vote),
                Ok(false) => {}
                Err(RaftStopped) => return,
            }
        }
    }

    /// Replaces the leader with the vote `v`, whose stream ended, if its process is dead. Returns
    /// true if the leader's port refused, whatever came of it.
    async fn replace_if_dead(&self, v: Vote) -> Result<bool, RaftStopped> {
        let lost = v.leader_id().voted_for;
        let state = self.voting_state().await?;
        let followed = state.followed_by(*self.raft.node_id());
        let Some(leader) = followed.filter(|leader| leader.vote == v) else {
            return Ok(false);
        };
        if !self.is_refused(&leader.address, PROBES_MAX).await {
            return Ok(false);
        }
        if !self.has_majority_lost(&state, v, ASK_TIMEOUT).await {
            tracing::info!(
                leader = format!("{lost:016x}"),
                "the leader refuses, but others still reach it"
            );
            return Ok(true);
        }
        tracing::info!(
            leader = format!("{lost:016x}"),
            term = v.leader_id().term,
            "the leader's process is gone"
        );
        self.replace(&state, v).await?;
        Ok(true)
    }

    /// Gives up the lease on v, which a majority has lost, and elects another leader.
    async fn replace(&self, state: &VotingState, v: Vote) -> Result<(), RaftStopped> {
        let (own, lost) = (*self.raft.node_id(), v.leader_id().voted_for);

        // Addressed to another id, this only ends our own lease on v. (Addressed to ourselves it
        // would start an election without pre-vote, even on a learner.)
        let request = TransferLeaderRequest::new(v, lost, None);
        let transferred = self.raft.handle_transfer_leader(request).await;
        let _ = transferred.map_err(|_| RaftStopped)?;

        // Voters with smaller ids go first.
        let rank = quorum::rank(&state.configs, own, lost);
        if rank > 0 {
            sleep(RANK_PAUSE * rank).await;
        }
        self.elect(v, rank).await
    }

    /// Answers a peer: true if this node has lost the leader with this vote, too.
    pub(crate) async fn has_lost(&self, term: u64, leader: u64) -> bool {
        let v = Vote::new_committed(term, leader);
        let Ok(state) = self.voting_state().await else {
            return false;
        };
        if state.vote == v && self.is_suspected(&state) {
            return true;
        }
        if state.vote != v || !state.is_voter(*self.raft.node_id()) || self.hears(&v) {
            return false;
        }
        let Some(address) = state.address(leader) else {
            return false;
        };
        // Looked at again after the probe: a stream may have come up meanwhile.
        self.is_refused(address, 1).await && !self.hears(&v)
    }

    fn hears(&self, v: &Vote) -> bool {
        self.server
            .upgrade()
            .is_none_or(|server| server.has_leader_stream(v))
    }

    async fn is_refused(&self, address: &str, probes_max: u32) -> bool {
        for attempt in 0..probes_max {
            if attempt > 0 {
                sleep(PROBE_PAUSE).await;
            }
            if self.dialer.probe(address).await == ProbeResult::Refused {
                return true;
            }
        }
        false
    }

    /// Returns true if a majority of each configuration agrees that v's leader is lost.
    async fn has_majority_lost(&self, state: &VotingState, v: Vote, limit: Duration) -> bool {
        let lost = v.leader_id().voted_for;
        let mut agreeing = BTreeSet::from([*self.raft.node_id()]);
        for attempt in 0..ASKS_MAX {
            if attempt > 0 {
                sleep(ASK_PAUSE).await;
            }
            let open = quorum::voters(&state.configs)
                .into_iter()
                .filter(|id| *id != lost && !agreeing.contains(id))
                .filter_map(|id| Some((id, state.address(id)?)));
            let mut answers: FuturesUnordered<_> = open
                .map(|(id, address)| async move { self.ask(address, v, limit).await.then_some(id) })
                .collect();
            // A second silent voter must not delay a majority that has answered.
            while let Some(answer) = answers.next().await {
                agreeing.extend(answer);
                if quorum::is_majority(&state.configs, &agreeing) {
                    return true;
                }
            }
        }
        false
    }

    async fn ask(&self, address: &str, v: Vote, limit: Duration) -> bool {
        let id = v.leader_id();
        let request = Request::Lost {
            term: id.term,
            leader: id.voted_for,
        }
        .encode();
        match self.dialer.control(address, request, limit).await {
            Ok(bytes) => matches!(Answer::decode(&bytes), Some(Answer::Lost { lost: true })),
            Err(_) => false,
        }
    }

    /// Asks for elections until another node leads in place of v's leader.
    async fn elect(&self, v: Vote, rank: u32) -> Result<(), RaftStopped> {
        let own = *self.raft.node_id();
        let mut pause = ELECTION_PAUSE + ELECTION_RANK_PAUSE * rank;
        let mut candidate_waits = 0;
        for _ in 0..ELECTIONS_MAX {
            let mut vote = self.vote().await?;
            // Another candidate is at it.
            while !vote.is_committed()
                && vote.leader_id().voted_for != own
                && candidate_waits < CANDIDATE_WAITS_MAX
            {
                candidate_waits += 1;
                sleep(CANDIDATE_PAUSE).await;
                vote = self.vote().await?;
            }
            if leads_after(&vote, &v) {
                return Ok(());
            }
            let asked = self.raft.trigger().elect(true).await;
            asked.map_err(|_| RaftStopped)?;
            let over = Instant::now() + pause;
            while Instant::now() < over {
                sleep(LOOK_PAUSE).await;
                if leads_after(&self.vote().await?, &v) {
                    return Ok(());
                }
            }
            pause *= 2;
        }
        Ok(())
    }

    async fn vote(&self) -> Result<Vote, RaftStopped> {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        vote.map_err(|_| RaftStopped)
    }

    async fn voting_state(&self) -> Result<VotingState, RaftStopped> {
        let state = self.raft.with_raft_state(|state| {
            let membership = state.membership_state.effective();
            let peers = membership.nodes().map(|(id, peer)| (*id, peer.clone()));
            VotingState {
                vote: *state.vote_ref(),
                heard: state.vote_last_modified(),
                configs: membership.get_joint_config().clone(),
                peers: peers.collect(),
            }
        });
        state.await.map_err(|_| RaftStopped)
    }
}

/// True if a quorum has granted this vote, and it is not v.
fn leads_after(vote: &Vote, v: &Vote) -> bool {
    vote.is_committed() && vote != v
}
