//! The phases of a client, from open to closed, and the counts of its tasks and running jobs. The
//! dispatcher advances the phase as it closes the client, and other code reads or awaits it.

use tokio::sync::watch;

/// A phase in the life of a client. The phases come in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientPhase {
    Open,
    /// No new acquire is accepted. Releases in flight get time to finish.
    Closing,
    /// Only the jobs that were running are still served. This phase is skipped if there are none.
    FinishingJobs,
    /// Every call has ended, and all tasks end.
    Closed,
}

/// The phase of a client and the number of its tasks and running jobs.
pub(crate) struct Lifecycle {
    phase: watch::Sender<ClientPhase>,
    tasks: watch::Sender<usize>,
    jobs: watch::Sender<usize>,
}

/// Counts a running job until it is dropped.
pub(crate) struct RunningJob(watch::Sender<usize>);

impl Drop for RunningJob {
    fn drop(&mut self) {
        self.0.send_modify(|jobs| *jobs -= 1);
    }
}

impl Lifecycle {
    pub(crate) fn new() -> Self {
        Self {
            phase: watch::Sender::new(ClientPhase::Open),
            tasks: watch::Sender::new(0),
            jobs: watch::Sender::new(0),
        }
    }

    pub(crate) fn phase(&self) -> ClientPhase {
        *self.phase.borrow()
    }

    /// Begins `phase`, unless it has begun already.
    pub(crate) fn advance(&self, phase: ClientPhase) {
        self.phase.send_if_modified(|current| {
            let is_later = phase > *current;
            *current = phase.max(*current);
            is_later
        });
    }

    /// Returns once `phase` has begun.
    pub(crate) async fn reached(&self, phase: ClientPhase) {
        let mut phases = self.phase.subscribe();
        // The sender lives as long as `self`.
        let _ = phases.wait_for(|current| *current >= phase).await;
    }

    /// Counts a job as running, unless the client is being closed.
    pub(crate) fn start_job(&self) -> Option<RunningJob> {
        // Counted before the check, so that a close either sees the job or prevents it.
        self.jobs.send_modify(|jobs| *jobs += 1);
        let job = RunningJob(self.jobs.clone());
        (self.phase() == ClientPhase::Open).then_some(job)
    }

    pub(crate) fn has_jobs(&self) -> bool {
        *self.jobs.borrow() > 0
    }

    /// Returns once no job is running.
    pub(crate) async fn jobs_ended(&self) {
        // The sender lives as long as `self`.
        let _ = self.jobs.subscribe().wait_for(|jobs| *jobs == 0).await;
    }

    pub(crate) fn task_started(&self) {
        self.tasks.send_modify(|tasks| *tasks += 1);
    }

    pub(crate) fn task_ended(&self) {
        self.tasks.send_modify(|tasks| *tasks -= 1);
    }

    /// Returns once no task is left.
    pub(crate) async fn tasks_ended(&self) {
        let mut tasks = self.tasks.subscribe();
        // The sender lives as long as `self`.
        let _ = tasks.wait_for(|tasks| *tasks == 0).await;
    }
}
