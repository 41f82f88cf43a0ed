//! Lets the followers elect a new leader when theirs has lost its quorum, or no longer leads.
//!
//! Each heartbeat or append renews a follower's lease, during which that follower neither votes nor
//! campaigns. So a leader that cannot serve can keep the others from electing one that can.
//!
//! | fault | rule |
//! |---|---|
//! | the leader reaches only a minority, or cannot hear its followers | an election timeout after its last quorum, it sends no heartbeats, entries or snapshots for [`QUIET_TIMEOUTS`] |
//! | the outage ends meanwhile | it sends again as soon as a majority answers ([`reach`]), and continues in its term |
//! | followers refuse that question but accept heartbeats, for example with nearly full disks | after each quiet phase it sends for as long as a whole one lasts |
//! | a candidate that cannot win deposes it | it tells its followers to drop their leases |
//!
//! openraft has quiet phases of its own, but nothing can end one early, so they are off.
//!
//! None of this matters to safety. Raft tolerates lost messages, and no answer to a client relies
//! on a lease of the leader ([`failover`](super::failover)).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use tokio::time::{sleep, timeout};

use super::reach;
use crate::node::peers::contact::check_quorum;
use crate::node::shared::context::NodeContext;
use crate::transport::PeerNetwork;
use crate::type_config::Vote;

/// The maximum length of a quiet phase, in election timeouts. A follower campaigns at most two
/// timeouts after the last heartbeat; the third is for its election.
const QUIET_TIMEOUTS: u32 = 3;

/// The task that follows this node's terms as leader.
pub(super) struct LostQuorum {
    pub(super) context: Arc<NodeContext>,
    pub(super) network: PeerNetwork,
    pub(super) heartbeat: Duration,
}

impl LostQuorum {
    /// Runs until Raft has stopped.
    pub(super) async fn run(self) {
        while let Some(Some(vote)) = self.until_leadership(|led| led.is_some()).await {
            tokio::select! {
                () = self.keep_quiet_without_quorum(vote) => {}
                _ = self.until_leadership(|led| led != Some(vote)) => {}
            }
            tokio::select! {
                () = self.release_followers(vote) => {}
                _ = self.until_leadership(|led| led.is_some()) => {}
            }
        }
    }

    /// Waits until the vote with which this node leads, or the lack of one, `is_wanted`, and
    /// returns that. The outer `None` means that Raft has stopped.
    async fn until_leadership(
        &self,
        is_wanted: impl Fn(Option<Vote>) -> bool,
    ) -> Option<Option<Vote>> {
        let mut changes = self.context.role_changes.clone();
        loop {
            changes.mark_unchanged();
            let led = self.context.raft.with_raft_state(|state| {
                (state.server_state == ServerState::Leader).then(|| *state.vote_ref())
            });
            let led = led.await.ok()?;
            if is_wanted(led) {
                return Some(led);
            }
            changes.changed().await.ok()?;
        }
    }

    /// Never returns.
    async fn keep_quiet_without_quorum(&self, vote: Vote) {
        let (context, election_timeout) = (&self.context, self.context.election_timeout);
        let phase = election_timeout * QUIET_TIMEOUTS;
        // A new leader has had no acknowledgement yet.
        sleep(election_timeout).await;
        loop {
            while let Some(left) = self.quorum_left() {
                sleep(left.min(election_timeout)).await;
            }
            let quiet = self.network.keep_quiet(vote.leader_id().term);
            let _ = timeout(phase, reach::until_majority(context, self.heartbeat)).await;
            drop(quiet);

            // Neither has to wait for its timer. An error means that Raft has stopped.
            let _ = context.raft.trigger().heartbeat().await;
            let _ = context.raft.trigger().reset_backoff([]).await;
            let _ = timeout(phase, self.until_quorum()).await;
        }
    }

    fn quorum_left(&self) -> Option<Duration> {
        let context = &self.context;
        context.read_metrics(|metrics| check_quorum(metrics, context.election_timeout))
    }

    async fn until_quorum(&self) {
        while self.quorum_left().is_none() {
            sleep(self.heartbeat).await;
        }
    }

    /// Tells the other voters that this node no longer leads with `vote`. Those that have moved on
    /// to another vote ignore it.
    async fn release_followers(&self, vote: Vote) {
        let context = &self.context;
        let members = context.read_metrics(|metrics| metrics.membership_config.clone());
        let others = members.voter_ids().filter(|id| *id != context.id);
        let released = others.filter_map(|id| {
            let peer = members.get_node(&id)?;
            Some(
                self.network
                    .end_lease(id, peer, vote, context.election_timeout),
            )
        });
        join_all(released.collect::<Vec<_>>()).await;
    }
}
