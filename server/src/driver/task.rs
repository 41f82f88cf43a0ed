//! The handle with which the server stops the driver.
//!
//! If the driver simply stopped, the clients of its batches in flight would never learn their
//! outcomes. So a planned stop has three steps:
//!
//! 1. [`DriverTask::quiesce`] stops new proposals, and waits for the batches in flight.
//! 2. [`DriverTask::stop`] refuses the remaining requests, and closes the sessions.
//! 3. [`DriverTask::ended`] waits until the sessions have closed.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::queries::Queries;

/// How long a stop waits for the batches in flight, so that their requests still get replies.
pub(super) const QUIESCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The steps of a planned stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StopPhase {
    /// No stop has begun.
    Serving,
    /// The driver proposes no more batches.
    Quiescing,
    /// Once no batch is in flight, the driver refuses the remaining requests and closes all
    /// sessions.
    Stopping,
}

/// The driver's task.
pub(crate) struct DriverTask {
    phase: watch::Sender<StopPhase>,
    /// Becomes true during a stop, once no batch is in flight or the wait for that has timed out.
    quiet: watch::Receiver<bool>,
    queries: Queries,
    task: JoinHandle<()>,
}

impl DriverTask {
    /// Controls `task`, which follows `phase` and sets `quiet` once no batch is in flight.
    pub(super) fn new(
        phase: watch::Sender<StopPhase>,
        quiet: watch::Receiver<bool>,
        queries: Queries,
        task: JoinHandle<()>,
    ) -> Self {
        Self {
            phase,
            quiet,
            queries,
            task,
        }
    }

    /// Returns the queries that the driver answers.
    pub(crate) fn queries(&self) -> Queries {
        self.queries.clone()
    }

    /// Stops proposing, and waits up to [`QUIESCE_TIMEOUT`] until no batch is in flight. Unless
    /// that wait times out, every request's outcome is then known. A request that was proposed has
    /// its reply, and one that was not can safely be refused.
    pub(crate) async fn quiesce(&self) {
        self.advance(StopPhase::Quiescing);
        let mut quiet = self.quiet.clone();
        // Ignore the result, because the stop continues either way. After a timeout, the requests
        // of the remaining batches end as indeterminate. A closed channel means that the task has
        // already ended.
        let _ = timeout(QUIESCE_TIMEOUT, quiet.wait_for(|quiet| *quiet)).await;
    }

    /// Tells the driver to answer and close every session. Call it after
    /// [`quiesce`](Self::quiesce).
    pub(crate) fn stop(&self) {
        self.advance(StopPhase::Stopping);
    }

    /// Waits until the task has ended. After a stop, that happens when the last session has closed.
    pub(crate) async fn ended(&mut self) {
        if let Err(error) = (&mut self.task).await
            && error.is_panic()
        {
            tracing::error!(%error, "the coordinator's task failed");
        }
    }

    /// Aborts the task, without replying to the remaining sessions.
    pub(crate) fn abort(&self) {
        self.task.abort();
    }

    /// Moves the stop to the phase `to`, unless it is already further along.
    fn advance(&self, to: StopPhase) {
        self.phase.send_modify(|phase| *phase = to.max(*phase));
    }
}
