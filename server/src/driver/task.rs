//! The driver's task as its owner sees it: how it is stopped.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::queries::Queries;

/// How long a stop waits for batches in flight, so that their requests still get an answer.
pub(super) const QUIESCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The steps of a planned stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StopPhase {
    /// No stop has begun.
    Serving,
    /// Nothing is proposed any more.
    Quiescing,
    /// Every session is refused, answered and closed once no batch is in flight.
    Stopping,
}

/// The driver's task.
pub(crate) struct DriverTask {
    phase: watch::Sender<StopPhase>,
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

    /// Stops proposing, and waits (bounded) until no batch is in flight. No request is then
    /// indeterminate: each is answered, or can be refused.
    pub(crate) async fn quiesce(&self) {
        self.advance(StopPhase::Quiescing);
        let mut quiet = self.quiet.clone();
        // Requests of batches that take longer end as indeterminate. An error means that the task
        // has ended.
        let _ = timeout(QUIESCE_TIMEOUT, quiet.wait_for(|quiet| *quiet)).await;
    }

    /// Has every session answered and closed, after [`quiesce`](Self::quiesce).
    pub(crate) fn stop(&self) {
        self.advance(StopPhase::Stopping);
    }

    /// Waits until the task has ended: after a stop, when the last session is closed.
    pub(crate) async fn ended(&mut self) {
        if let Err(error) = (&mut self.task).await
            && error.is_panic()
        {
            tracing::error!(%error, "the coordinator's task failed");
        }
    }

    /// Ends the task at once, without answers to the sessions that are left.
    pub(crate) fn abort(&self) {
        self.task.abort();
    }

    fn advance(&self, to: StopPhase) {
        self.phase.send_modify(|phase| *phase = to.max(*phase));
    }
}
