//! A node: openraft, its storage, its peers and its lock table, put together.
//!
//! [`Node::start`] runs everything on one thread with a single-threaded runtime of its own: Raft is
//! a chain of small steps, and moving them between threads costs more than it gains. The rest of
//! the process sees three things that may be used from any thread: proposals in
//! ([`Node::propose`]), the [`Feed`] of what was applied out, and the leader and the end of leader
//! epochs ([`Status`]).
//!
//! # Where to find what
//!
//! Each module uses only those below it. A subject starts its tasks in the `spawn` of its folder.
//!
//! | module | has |
//! |---|---|
//! | `lifecycle` | how a node starts, is watched, and stops |
//! | `peer_service` | the answers to peers' control requests |
//! | `integrity` | how old copies, diverged lock tables and rival clusters are detected |
//! | `disk` | the size of the log; what a node does about a corrupt, slow or failed disk |
//! | `operator` | what an operator can see of the node, and can ask it to do |
//! | `membership` | who belongs to the cluster: joining, replacement, removal |
//! | `bootstrap` | how empty nodes form a new cluster, and why only one |
//! | `versions` | when the cluster writes in a newer format version |
//! | `leadership` | when this process may serve, what it proposes, how a dead leader is replaced |
//! | `shared` | the state that the tasks of a node share, and the set of those tasks |
//! | `peers` | the requests that nodes send each other besides Raft's; contact and majorities |
//! | `config`, `error` | what a node is started with; why it must stop |
//!
//! A node that is dropped stops at once, as if its process had been killed (its sockets close, its
//! data directory is let go); [`Node::shutdown`] is the orderly way.

mod bootstrap;
mod config;
mod disk;
mod error;
pub(crate) mod integrity;
mod leadership;
mod lifecycle;
mod membership;
mod operator;
mod peer_service;
mod peers;
mod shared;
#[cfg(test)]
mod tests;
mod versions;

use std::sync::Arc;

use engine::feed::{Feed, LeaderEpoch};
use engine::lock_table::{Batch, JobListing, Listing, Summary};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, watch};

pub use config::{
    BATCH_BYTES_MAX, Bootstrap, Config, ELECTION_TIMEOUT_MS, HEARTBEAT_MS, SNAPSHOT_ENTRIES,
};
pub use disk::log_size::{DATA_BYTES_MAX, SNAPSHOT_BYTES_MAX, STORAGE_FILES_MAX};
pub use disk::rebuild::others_serve;
pub use error::Error;
pub use integrity::verdict::Verdict;
pub use leadership::tunnels::TunnelError;
pub use operator::metrics::{DiskSpace, Metrics};
pub use operator::overview::{Member, Overview, Role};
pub use operator::relay::RELAYED_BYTES_MAX;
pub use operator::requests::OperatorRefusal;
pub use peers::control::RelayedRequest;
pub use shared::bootstrap_requests::BootstrapOutcome;
pub use shared::leader_history::LeaderChange;
pub use shared::notices::{Notice, Notices, Topic};

use bootstrap::initial_members;
use leadership::tunnels;
use lifecycle::assembly::Handles;
use lifecycle::thread::NodeThread;
use operator::{relay, requests};
use shared::context::NodeContext;
use shared::stall::Pulse;

use crate::backup::Backup;
use crate::state_machine::StateMachine;
use crate::status::Status;
use crate::transport::Tunnel;

/// A running node.
pub struct Node {
    /// The random number of this process.
    origin: u64,
    handles: Handles,
    thread: NodeThread,
}

impl Node {
    /// Starts a node. Returns as soon as it runs; bootstrap, joining and catching up go on behind.
    /// The receiver gets the feed.
    pub async fn start(config: Config) -> Result<(Self, mpsc::Receiver<Feed>), Error> {
        if let Some(fault) = initial_members::fault(&config.own, &config.peers) {
            return Err(Error::Settings(fault));
        }
        let origin = getrandom::u64()
            .map_err(|error| Error::System(format!("no randomness from the system: {error}")))?;
        let (thread, handles, feed) = NodeThread::start(config, origin).await?;
        let node = Self {
            origin,
            handles,
            thread,
        };
        Ok((node, feed))
    }

    /// The random number of this process, in every batch that it proposes.
    pub fn origin(&self) -> u64 {
        self.origin
    }

    /// The leader, and which epochs are over.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.handles.leadership.status()
    }

    /// Ends the current epoch unless it can be shown that a quorum was heard from within an
    /// election timeout of `now` (the configured clock, nanoseconds). To be called before anything
    /// is answered from what an epoch knows: a process that was stopped for a while finds out here,
    /// before its first answer.
    pub fn expire(&self, now: u64) {
        self.handles.leadership.expire(now);
    }

    /// Proposes `batch` as part of `epoch`. Never blocks. Its outcome comes through the feed; if it
    /// can't be proposed, or its fate becomes unknown, the epoch is revoked. A batch of a revoked
    /// epoch is dropped. Not to be called while a value of [`status`](Self::status) is borrowed.
    pub fn propose(&self, epoch: LeaderEpoch, batch: Batch) {
        self.handles.proposals.batch(epoch, batch);
    }

    /// Stops in order: nothing more is proposed, Raft and the transport close, the data directory
    /// is let go. Returns when all of that is done.
    pub async fn shutdown(&self) {
        self.thread.stop().await;
    }

    /// Waits until this node must stop, and returns the reason.
    pub async fn failed(&self) -> Error {
        let mut failure = self.handles.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(error) => error.clone().expect("waited for"),
            Err(_) => Error::Consensus("its thread ended".into()),
        }
    }

    /// Returns the latest changes of the leader that this process saw, newest first.
    pub fn leader_history(&self) -> Vec<LeaderChange> {
        self.handles.leadership.history()
    }

    /// Returns the state of this node and its cluster.
    pub fn overview(&self) -> Overview {
        let Handles {
            raft,
            leadership,
            identity,
            progress,
            ..
        } = &self.handles;
        // Before the progress: a node that is said to have caught up is shown with what that took.
        let caught_up = leadership.has_caught_up();
        let progress = progress.borrow().clone();
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        Overview {
            caught_up,
            ..Overview::new(identity, &metrics, progress, leadership)
        }
    }

    /// Returns the lock table as of the newest applied entry, in numbers.
    pub fn summary(&self) -> Summary {
        self.handles.progress.borrow().table
    }

    /// Returns the state of every [`Topic`]; nothing when the node has stopped.
    pub fn notices(&self) -> Vec<Notice> {
        let context = self.handles.context.upgrade();
        context.map_or_else(Vec::new, |context| context.notices.all())
    }

    /// Returns the state as of the newest applied entry, with `saved_at` in seconds since 1970.
    /// `None` if nothing is applied yet, or Raft has stopped.
    pub async fn backup(&self, saved_at: u64) -> Option<Backup> {
        let identity = &self.handles.identity;
        let (applied, mut image) = self.read(StateMachine::image).await?;
        // Claims are secrets, and a restored grant must not be renewed anyway.
        image.forget_claims();
        Some(Backup {
            cluster_id: identity.cluster_id()?,
            index: applied?.index(),
            saved_at,
            version: identity.versions().writes,
            image,
        })
    }

    /// Reads the metrics of this node.
    pub fn metrics(&self) -> Metrics {
        self.handles.metric_sources.read()
    }

    /// Returns when the core of Raft has answered, which it does between any two of its steps;
    /// false when it has stopped. One that is stuck on its disk does not answer.
    pub async fn responds(&self) -> bool {
        self.handles.raft.with_raft_state(|_| ()).await.is_ok()
    }

    /// The first `count_max` locks that are held as of the newest applied entry and whose keys
    /// begin with `prefix`, in order of key; `None` when Raft has stopped. Applying waits
    /// meanwhile.
    pub async fn locks(
        &self,
        prefix: String,
        count_max: usize,
        with_records: bool,
    ) -> Option<Listing> {
        self.read(move |machine| machine.list(&prefix, count_max, with_records))
            .await
    }

    /// Lists the jobs whose keys begin with `prefix`, as of the newest applied entry; `None` when
    /// Raft has stopped.
    pub async fn jobs(&self, prefix: String) -> Option<JobListing> {
        self.read(move |machine| machine.jobs(&prefix)).await
    }

    /// Sums up the sticky grants and records; `None` when Raft has stopped.
    pub(crate) async fn census(&self) -> Option<engine::lock_table::Census> {
        self.read(StateMachine::census).await
    }

    /// Reads the state machine between two entries; `None` when Raft has stopped.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateMachine) -> T + Send + 'static,
    ) -> Option<T> {
        let raft = &self.handles.raft;
        let value = raft.with_state_machine(|machine| Box::pin(std::future::ready(read(machine))));
        value.await.ok()
    }

    /// Transfers the lead to the voter `to`, or without it to the one that is most up to date.
    /// Returns the client address of the new leader.
    pub async fn transfer(&self, to: Option<u64>) -> Result<String, OperatorRefusal> {
        let leader = self.transfer_lead(to).await?;
        let metrics = self.handles.raft.metrics();
        let metrics = metrics.borrow_watched();
        let peer = metrics.membership_config.membership().get_node(&leader);
        Ok(peer.map_or_else(String::new, |peer| peer.client.clone()))
    }

    /// Ends this node's epoch for good and, if it leads, transfers the lead to the voter that is
    /// most up to date. True when another node leads (or this one never did); false if that did not
    /// come about within two election timeouts.
    pub async fn hand_over(&self) -> bool {
        self.handles.leadership.stop();
        let transferred = self.transfer_lead(None).await;
        matches!(transferred, Ok(_) | Err(OperatorRefusal::NotLeading))
    }

    async fn transfer_lead(&self, to: Option<u64>) -> Result<u64, OperatorRefusal> {
        requests::transfer_lead(&*self.running_context()?, to).await
    }

    /// Returns the context for an operator's request. A node that has stopped does not lead.
    fn running_context(&self) -> Result<Arc<NodeContext>, OperatorRefusal> {
        let context = self.handles.context.upgrade();
        context.ok_or(OperatorRefusal::NotLeading)
    }

    /// Returns the signs of life of the task that serves clients.
    pub(crate) fn pulse(&self) -> &Pulse {
        &self.handles.pulse
    }

    /// Passes an operator's request to the leader, and returns its answer. An error is a sentence
    /// for the operator.
    pub async fn relay(&self, request: Vec<u8>) -> Result<Vec<u8>, String> {
        let context = self
            .handles
            .context
            .upgrade()
            .ok_or("this node has stopped")?;
        relay::send(&context, request).await
    }

    /// Returns the requests that other nodes [relay](Self::relay) to this one. `None` from the
    /// second call on, and when the node has stopped.
    pub fn relayed(&self) -> Option<mpsc::Receiver<RelayedRequest>> {
        relay::open(&*self.handles.context.upgrade()?)
    }

    /// Opens a tunnel to the owner of the member `id`.
    pub async fn open_tunnel(&self, id: u64) -> Result<Tunnel, TunnelError> {
        let context = self.handles.context.upgrade();
        tunnels::open(&*context.ok_or(TunnelError::Unreachable)?, id).await
    }

    /// Returns the tunnels that other nodes open to this one. `None` from the second call on, and
    /// when the node has stopped.
    pub fn tunnels(&self) -> Option<mpsc::Receiver<Tunnel>> {
        tunnels::listen(&*self.handles.context.upgrade()?)
    }

    /// Has this node make one attempt to form a new cluster, if it and all its peers are empty.
    pub async fn bootstrap(&self) -> BootstrapOutcome {
        match self.handles.context.upgrade() {
            Some(context) => bootstrap::request::submit(&context).await,
            None => BootstrapOutcome::Waiting("this node has stopped".into()),
        }
    }

    /// Has this leader accept a certificate for the host of a peer address for a few minutes, so
    /// that the node there can join as a learner.
    pub fn admit(&self, address: String) -> Result<(), OperatorRefusal> {
        requests::admit(&*self.running_context()?, address)
    }

    /// Gives the learner `id` a vote. Returns when the change is under way.
    pub async fn promote(&self, id: u64) -> Result<(), OperatorRefusal> {
        requests::promote(&*self.running_context()?, id).await
    }

    /// Takes the member `id` out of the cluster; its id is never admitted again if it was a voter.
    /// Returns when the change is under way.
    pub async fn remove(&self, id: u64) -> Result<(), OperatorRefusal> {
        requests::remove(&*self.running_context()?, id).await
    }
}
