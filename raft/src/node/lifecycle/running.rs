//! A running node on its thread: detects why it must stop, and shuts it down in order.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::node::error::Error;
use crate::node::shared::context::NodeContext;
use crate::node::shared::tasks::{TaskEnd, Tasks};
use crate::state_machine::{Progress, StateMachine};
use crate::transport::{PeerNetwork, PeerServer};

/// Time limit for Raft to stop in order.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a node that are watched and closed.
pub(crate) struct RunningNode {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) network: PeerNetwork,
    pub(crate) server: Arc<PeerServer<StateMachine>>,
    pub(crate) tasks: Tasks,
    pub(crate) progress: watch::Receiver<Progress>,
    /// Gets the reason for which the node must stop.
    pub(crate) failure: watch::Sender<Option<Error>>,
}

impl RunningNode {
    /// Waits for a reason for which this node must stop.
    pub(crate) async fn failure(&mut self) -> Error {
        match self.tasks.first_end().await {
            // A task that meets a failed store has only a consequence to tell.
            TaskEnd::Failed(error) => {
                let failed = self.context.values.failed().borrow().clone();
                failed.map_or(error, Error::StorageFailed)
            }
            TaskEnd::Ended(name) => self
                .why_raft_stopped()
                .await
                .unwrap_or_else(|| Error::Consensus(format!("its {name} ended unexpectedly"))),
        }
    }

    /// Returns why Raft has stopped, if it has.
    async fn why_raft_stopped(&self) -> Option<Error> {
        if let Some(why) = self.context.values.failed().borrow().clone() {
            return Some(Error::StorageFailed(why));
        }
        if let Some(fault) = self.progress.borrow().fault.clone() {
            return Some(Error::Consensus(fault));
        }
        let raft = &self.context.raft;
        let end = raft.metrics().borrow_watched().running_state.clone();
        if let Err(fatal) = end {
            return Some(Error::Consensus(fatal.to_string()));
        }
        let stopped = raft.with_raft_state(|_| ()).await.is_err();
        stopped.then(|| Error::Consensus("it ended unexpectedly".into()))
    }

    /// Hands the reason to the node's owner, which reports it, and ends the leader epoch for good.
    pub(crate) fn fail(&self, error: Error) {
        self.context.leadership.stop();
        self.failure.send_replace(Some(error));
    }

    /// Stops in order.
    pub(crate) async fn close(self) {
        self.context.leadership.stop();
        // The sockets first: peers then know at once that this process is gone, and don't wait for
        // it. What Raft was still doing is lost to it like in a crash, which is always allowed.
        self.network.close();
        self.server.shutdown().await;
        let stopped = timeout(STOP_TIMEOUT, self.context.raft.shutdown()).await;
        if stopped.is_err() {
            tracing::warn!("Raft did not stop in time");
        }
    }
}
