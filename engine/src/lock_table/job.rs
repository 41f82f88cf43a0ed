//! The stored entry of one job, and the state that a listing derives from it.
//!
//! A run's *tick* is the time for which it was scheduled. The *latest* run is the one that began
//! last, and the *newest* is the one with the highest tick. The *runner* is the client that does a
//! run. A run is *interrupted* if its runner's grant ends before it reports an outcome.
//!
//! From format version 5, a job has an [`Order`], which tracks its newest run and its failure by
//! ticks. An older entry has none, and treats its latest run as the newest.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wire::{HolderName, Key, RunOutcome, Token};

use super::command::Stamp;
use super::ordering::{Failure, Order, OrderedStep};
use super::run_details::{Due, WallTime};
use super::run_extras::tick_in_id;

/// The replicated state of a job. It outlives the records of its runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The job's key.
    pub key: Key,
    /// The identity of its latest runner.
    pub identity: String,
    /// The run that began last. It need not be the newest, because an old run may be retried late.
    pub latest: JobRun,
    /// Its newest successful run.
    pub success: Option<Success>,
    /// When its next run should begin. `None` if the job has no schedule.
    pub due: Option<Due>,
    /// True if the run before the latest one failed or was interrupted. This keeps the job's alert
    /// on while the latest run is in progress. It is used only while there is no `order`.
    pub(super) failed_before: bool,
    /// `None` before the switch to format version 5. Snapshots store it separately, so that the
    /// encoding of version 4 stays the same.
    #[serde(skip)]
    pub(super) order: Option<Order>,
}

/// One attempt at a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    /// The run's id.
    pub id: String,
    /// The label of the runner's grant.
    pub runner: String,
    /// The runner's grant; `None` if the run is known only from its record.
    pub token: Option<Token>,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// Its start in cluster time.
    pub since: Stamp,
    /// Its start on the leader's clock, if known.
    pub started_at: Option<WallTime>,
    /// The cluster time from its start to its finish, if both are known.
    pub duration_nanos: Option<u64>,
    /// `Started` until the runner reports an end.
    pub outcome: RunOutcome,
    /// True if the attempt left a record.
    pub is_recorded: bool,
}

/// A successful run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Success {
    /// The run's id.
    pub id: String,
    /// Its end on the leader's clock, if known.
    pub at: Option<WallTime>,
}

/// The state of a job, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// The job has no failure, or a success has cleared it.
    Ok,
    /// A run failed, and neither it nor a newer one has succeeded since.
    Failed,
    /// A runner has begun, and holds the key.
    Running,
    /// The runner's grant ended without an outcome.
    Interrupted,
    /// The next run has not begun by its due time plus the *grace*, the delay that is allowed.
    Overdue,
}

impl JobState {
    /// Returns its name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Running => "running",
            Self::Interrupted => "interrupted",
            Self::Overdue => "overdue",
        }
    }

    /// Returns true if a person should look at the job.
    pub fn needs_attention(self) -> bool {
        !matches!(self, Self::Ok | Self::Running)
    }
}

/// A job's entry, with what the table's grants add to it at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedJob {
    /// Its entry.
    pub job: Arc<Job>,
    /// The time since its latest run began, while the runner holds the key.
    pub running_nanos: Option<u64>,
    /// The holder name that has the job's key as a sticky lock, if any. No run can begin while it
    /// does.
    pub held_by: Option<HolderName>,
    /// The reason for the latest run's failure, from the label of its record.
    pub recorded_reason: Option<String>,
}

impl ListedJob {
    /// Returns the job's state at the wall time `now`.
    pub fn state(&self, now: WallTime) -> JobState {
        let has_passed = |due: Due| now.0.saturating_sub(due.at.0) > due.grace_seconds.into();
        // The first arm that applies wins. So `Overdue` hides the other states, and a run in
        // progress hides an earlier failure.
        match self.failure_at(now) {
            _ if self.job.due.is_some_and(has_passed) => JobState::Overdue,
            _ if self.run_state() == JobState::Running => JobState::Running,
            Some(failure) if failure.is_interrupted => JobState::Interrupted,
            Some(_) => JobState::Failed,
            None => JobState::Ok,
        }
    }

    /// Returns the state of its latest run, which is never `Overdue`.
    pub fn run_state(&self) -> JobState {
        match self.job.latest.outcome {
            RunOutcome::Ok => JobState::Ok,
            RunOutcome::Started if self.running_nanos.is_some() => JobState::Running,
            RunOutcome::Started => JobState::Interrupted,
            _ => JobState::Failed,
        }
    }

    /// Returns a copy of the job's [`Order`], for the entry of the new attempt that `step` begins.
    ///
    /// An interruption is not stored when it happens. It shows only as a latest run that has begun,
    /// and whose runner no longer holds the key. The new attempt is about to replace that latest
    /// run, so the interruption must be stored now, or it would be lost.
    pub(super) fn order_for(&self, step: &OrderedStep) -> Option<Order> {
        let mut order = self.job.order.clone()?;
        if self.run_state() == JobState::Interrupted {
            order.note_interruption(&self.job.latest.id, step);
        }
        Some(order)
    }

    /// Returns the run that has failed or was interrupted, if any. Only a success clears it, so an
    /// alert does not resolve each time that a broken job starts.
    pub fn failure(&self) -> Option<Failure> {
        let job = &*self.job;
        match (&job.order, self.run_state()) {
            (_, JobState::Interrupted) => Some(Failure::interruption(&job.latest.id)),
            (Some(order), _) => order.failure.clone(),
            // The last three arms are for an entry from before format version 5, which has no
            // order.
            (None, JobState::Ok) => None,
            (None, JobState::Running) if !job.failed_before => None,
            (None, _) => Some(Failure::without_reason(&job.latest.id)),
        }
    }

    /// Returns the failure to show to operators at the wall time `now`. That is the result of
    /// [`failure`](Self::failure), except in two cases that involve a tick in the future.
    ///
    /// The result of `failure` can end up in the replicated state, so its rules are fixed. This
    /// method is only for display, so it can change without a new format version.
    pub fn failure_at(&self, now: WallTime) -> Option<Failure> {
        let (latest, order) = (&self.job.latest, self.job.order.as_ref());
        let Some(mut failure) = self.failure() else {
            // No run has failed. But if both a caller's clock and the leader's were far ahead, a
            // run has set a due time in the distant future. The job cannot become overdue until
            // then, so show that as a failure.
            return order?.tick_far_ahead(now);
        };
        // The entry stores only one failure, and "tick in the future" displaces any other. If the
        // latest run has also failed for a reason of its own, show both, as in
        // `exit 3; tick in the future`.
        if failure.is_tick_ahead() && self.run_state() == JobState::Failed {
            let own = self.recorded_reason.as_deref();
            let own = own.unwrap_or(RunOutcome::Failed.as_str());
            // The result names the latest run. If the tick was another run's, name that one too.
            failure.reason = match failure.id == latest.id {
                true => format!("{own}; {}", failure.reason),
                false => format!("{own}; {} (run {})", failure.reason, failure.id),
            };
            failure.id.clone_from(&latest.id);
        }
        Some(failure)
    }

    /// Returns true if it has a [failure](Self::failure).
    pub fn is_failing(&self) -> bool {
        self.failure().is_some()
    }
}

impl Job {
    /// Returns the entry converted to format version 5. A scheduled job's ticks are parsed from the
    /// ids of its runs.
    pub(super) fn ordered(&self) -> Self {
        let tick = |id: &str| tick_in_id(id).filter(|_| self.due.is_some());
        let success_tick = self.success.as_ref().and_then(|success| tick(&success.id));
        let has_failed = match self.latest.outcome {
            RunOutcome::Ok => false,
            // The latest run has no outcome yet, so the one before it decides.
            RunOutcome::Started => self.failed_before,
            _ => true,
        };
        let id = &self.latest.id;
        Self {
            order: Some(Order::at_switch(id, [tick(id), success_tick], has_failed)),
            ..self.clone()
        }
    }

    /// Returns true if a run has failed, and no success has cleared that. It is false before
    /// format version 5.
    pub(super) fn has_failed(&self) -> bool {
        self.order.as_ref().is_some_and(|it| it.failure.is_some())
    }

    /// Returns true if a full job table may drop this entry to make room for a new job.
    ///
    /// A scheduled job is always kept. Before format version 5, when there is no `order`, any other
    /// job may be dropped. From version 5, a job may be dropped only if it has no failure, and its
    /// latest run has succeeded. A run that has not finished may have been interrupted, which the
    /// entry alone does not show.
    pub(super) fn is_evictable(&self) -> bool {
        let is_fine = self.latest.outcome == RunOutcome::Ok && !self.has_failed();
        self.due.is_none() && (is_fine || self.order.is_none())
    }
}

/// The jobs under a prefix, at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobListing {
    /// False before the switch to format version 4, when the table keeps no jobs.
    pub is_kept: bool,
    /// In order of key.
    pub jobs: Vec<ListedJob>,
    /// The last scheduled or failed job that got no entry because the job table was full. It may be
    /// under any prefix. It is cleared when an operator retires a job.
    pub without_room: Option<Key>,
}
