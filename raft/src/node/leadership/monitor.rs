//! The task that polls Raft's state, and keeps the [`LeadershipRecord`] up to date.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::lock_table::TokenFloor;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant, RaftState, ServerState, TokioInstant};
use support::clock::Clock;
use tokio::sync::watch;
use tokio::time::timeout;

use super::catch_up::CatchUp;
use super::proposals::Proposals;
use crate::node::peers::contact::check_quorum;
use crate::node::shared::leadership_record::{ClusterView, LeadershipRecord};
use crate::state_machine::{Progress, RaftHandle};
use crate::status::Leader;
use crate::transport::Identity;
use crate::type_config::TypeConfig;

/// See the module's documentation.
pub(crate) struct Monitor {
    pub(crate) raft: RaftHandle,
    pub(crate) leadership: Arc<LeadershipRecord>,
    pub(crate) proposals: Proposals,
    pub(crate) token_floor: TokenFloor,
    pub(crate) identity: Arc<Identity>,
    /// The clock that [`LeadershipRecord::expire`] is asked with.
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) role_changes: watch::Receiver<()>,
    pub(crate) election_timeout: Duration,
    /// Time between two looks when nothing seems to change.
    pub(crate) period: Duration,
    /// How far the log is applied.
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) catch_up: CatchUp,
    /// See [`standstill`](super::standstill).
    pub(crate) is_stuck: Arc<AtomicBool>,
    /// The disk space that the log has set aside.
    pub(crate) reserve: Arc<storage::DiskReserve>,
}

impl Monitor {
    /// Runs until Raft has stopped, then ends every epoch.
    pub(crate) async fn run(mut self) {
        let mut data = self.raft.data_metrics();
        let mut term = 0;
        loop {
            // A core that is stuck on its disk does not answer; then only the term is known.
            let view = match timeout(self.election_timeout, self.look()).await {
                Ok(Some(view)) => view,
                Ok(None) => break,
                Err(_) => ClusterView {
                    term,
                    disk_low: self.reserve.is_low(),
                    ..ClusterView::default()
                },
            };
            term = view.term;
            let waits_for_quorum = view.leading && view.leads_until.is_none();
            if let Some(begun) = self.leadership.observe(&view) {
                tracing::info!(term = begun.term, epoch = begun.epoch.0, "leading");
                if let Some(version) = self.version_of_new_cluster() {
                    self.proposals.format_version(version);
                }
                self.proposals.activate(begun.epoch, self.token_floor);
            }
            tokio::select! {
                () = tokio::time::sleep(self.period) => {}
                changed = self.role_changes.changed() => if changed.is_err() { break },
                changed = data.changed(), if waits_for_quorum => if changed.is_err() { break },
                // Not at once: a proposal that Raft refuses again and again must not spin.
                () = self.leadership.ended() => tokio::time::sleep(self.period / 4).await,
            }
        }
        self.leadership.stop();
    }

    /// Returns the view of this moment; `None` when Raft has stopped.
    async fn look(&mut self) -> Option<ClusterView> {
        let own = *self.raft.node_id();
        let core = self.raft.with_raft_state(CoreState::of).await.ok()?;
        let leading = core.leading && core.leader == Some(own);
        let is_informed = self.knows_if_new(core.term);
        let leads_until = self.leads_until().filter(|_| leading && is_informed);
        // A leader that was cut off has as little reason to name itself as its followers have.
        let heard = if leading {
            leads_until.is_some()
        } else {
            core.heard.is_some_and(|at| self.is_recent(at))
        };
        let leader = core.leader.filter(|_| heard);
        let client = leader.and_then(|id| self.client_address(id));
        let applied = self.progress.borrow().last_applied.map(|id| id.index());
        // A follower that was stuck has to catch up again, like one that had lost its leader.
        let is_stuck = !leading && self.is_stuck.load(Ordering::Relaxed);
        let committed = core.committed.filter(|_| leader.is_some() && !is_stuck);
        let caught_up = self.catch_up.observe(committed, applied);
        Some(ClusterView {
            term: core.term,
            leading,
            leads_until,
            leader: leader.zip(client).map(|(id, client)| Leader { id, client }),
            caught_up,
            disk_low: self.reserve.is_low(),
        })
    }

    /// Returns until when this node may be believed to lead, on the configured clock; `None` if it
    /// may not.
    fn leads_until(&self) -> Option<u64> {
        // Read before the age of the acknowledgement, so that a pause between the two makes the
        // result too early and never too late.
        let now = self.clock.now();
        let left = check_quorum(&self.raft.metrics().borrow_watched(), self.election_timeout)?;
        let nanos = u64::try_from(left.as_nanos()).unwrap_or(u64::MAX);
        Some(now.saturating_add(nanos))
    }

    /// Returns true if the leader of `term` knows whether its cluster has ever served: it has
    /// applied an activation, or its whole log.
    fn knows_if_new(&self, term: u64) -> bool {
        let progress = self.progress.borrow();
        let applied = progress
            .last_applied
            .map(|id| id.committed_leader_id().term);
        progress.was_activated || applied >= Some(term)
    }

    /// Returns the format version to switch to before the first activation. A cluster that has
    /// never served has no build to roll back to, so only a member that is known to run an older
    /// one holds it back.
    fn version_of_new_cluster(&self) -> Option<u8> {
        if self.progress.borrow().was_activated {
            return None;
        }
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.nodes();
        let read = members.filter_map(|(id, _)| self.identity.version_read_by(*id));
        read.min()
            .filter(|version| *version > self.identity.versions().writes)
    }

    fn client_address(&self, id: u64) -> Option<String> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let peer = metrics.membership_config.get_node(&id);
        peer.map(|peer| peer.client.clone())
    }

    fn is_recent(&self, at: TokioInstant) -> bool {
        at.elapsed() < self.election_timeout
    }
}

/// Values copied out of the core of Raft.
struct CoreState {
    term: u64,
    /// The node that this one has voted for, if a quorum has, too.
    leader: Option<u64>,
    leading: bool,
    /// When the leader was heard from last.
    heard: Option<TokioInstant>,
    /// How far the log is committed, as the leader says.
    committed: Option<u64>,
}

impl CoreState {
    fn of(state: &RaftState<TypeConfig>) -> Self {
        let vote = state.vote_ref();
        let leader = vote.is_committed().then_some(vote.leader_id().voted_for);
        Self {
            term: vote.leader_id().term,
            leader,
            leading: state.server_state == ServerState::Leader,
            heard: state.vote_last_modified(),
            committed: state.cluster_committed().map(|id| id.index()),
        }
    }
}
