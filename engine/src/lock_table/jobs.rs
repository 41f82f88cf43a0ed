//! How the steps of runs update the entries of their jobs.
//!
//! # Why the state is right
//!
//! - **A runner that dies is never shown as `ok`.** Its begin replaces the latest run, in the
//!   commit that lets it work. Only a finish gives that run an outcome.
//! - **No way of ending a grant is missed.** A reader checks whether the runner's token is still
//!   current. So releases and expiry do not touch the entries, and pay nothing for them.
//! - **A skip hides nothing.** It never changes the latest run, and moves the due time only if it
//!   skips that very run.
//! - **An entry decides nothing.** Only the record skips a run or limits its attempts, so a job
//!   that was evicted or retired, or that found no room, runs as before.

use std::sync::Arc;

use wire::Key;
use wire::level4::RunOutcome;

use super::LockTable;
use super::command::{Lock, Stamp};
use super::job::{Job, JobListing, JobRun, ListedJob, Success};
use super::run_details::{DueChange, Recorded, RunDetails, WallTime};
use super::tenure::RunCommand;

/// The facts about an attempt that a step has established.
pub(super) struct Progress {
    /// The runner's grant.
    pub(super) runner: Lock,
    /// `Started` for a begin.
    pub(super) outcome: RunOutcome,
    /// The number of the attempt, if the record counts it.
    pub(super) counted: Option<u16>,
    /// True if the run has a record now.
    pub(super) is_recorded: bool,
}

impl LockTable {
    /// Lists the jobs whose keys begin with `prefix`, at cluster time `now`.
    pub fn jobs(&self, prefix: &str, now: Stamp) -> JobListing {
        let listed = |job| self.listed(job, now);
        let listing = self.jobs.as_ref().map(|jobs| JobListing {
            is_kept: true,
            jobs: jobs.with_prefix(prefix).map(listed).collect(),
            without_room: jobs.without_room(),
        });
        listing.unwrap_or_default()
    }

    fn listed(&self, job: &Arc<Job>, now: Stamp) -> ListedJob {
        let mut holders = self.grants.of(&job.key).iter();
        let is_running = holders.any(|held| Some(held.grant.token) == job.latest.token);
        ListedJob {
            job: Arc::clone(job),
            running_nanos: is_running.then(|| now.0.saturating_sub(job.latest.since.0)),
        }
    }

    fn job(&self, key: &Key) -> Option<&Arc<Job>> {
        self.jobs.as_ref()?.get(key)
    }

    /// Returns the id of the job's last successful run.
    pub(super) fn last_success(&self, key: &Key) -> Option<String> {
        Some(self.job(key)?.success.as_ref()?.id.clone())
    }

    /// Notes the begin or the finish of an attempt, and returns its number.
    pub(super) fn note_run(
        &mut self,
        run: &RunCommand,
        details: RunDetails,
        step: &Progress,
    ) -> u32 {
        let old = self.job(&run.job).map(|job| self.listed(job, self.now));
        let old = old.as_ref();
        let is_own = |job: &&Job| job.latest.token == Some(run.token) && job.latest.id == run.id();
        let mut job = match old.map(|old| &*old.job).filter(is_own) {
            Some(job) => job.clone(),
            None => self.with_new_run(old, run, details, step),
        };
        let latest = &mut job.latest;
        let attempt = step.counted.map_or(latest.attempt, u32::from);
        (latest.attempt, latest.outcome) = (attempt, step.outcome);
        latest.is_recorded = step.is_recorded;
        latest.started_at = latest.started_at.or(self.wall_time(details, latest.since));
        if step.outcome != RunOutcome::Started {
            latest.duration_nanos = Some(self.now.0 - latest.since.0);
            // The key has permits, and another runner is at work. It must stay in view.
            if let Some(old) = old.filter(|old| old.running_nanos.is_some()) {
                job = Job::clone(&old.job);
                job.failed_before = step.outcome != RunOutcome::Ok;
            }
        }
        if step.outcome == RunOutcome::Ok {
            let (id, at) = (run.id().to_owned(), details.at);
            job.success = Some(Success { id, at });
        }
        self.store(job, details.due);
        attempt
    }

    /// Returns the job's entry with this attempt as its latest run.
    fn with_new_run(
        &self,
        old: Option<&ListedJob>,
        run: &RunCommand,
        details: RunDetails,
        step: &Progress,
    ) -> Job {
        // After an attempt with a record, the run begins again only if that record is gone.
        let previous = old.map(|old| &old.job.latest);
        let previous = previous.filter(|latest| latest.id == run.id() && !latest.is_recorded);
        let latest = JobRun {
            id: run.id().to_owned(),
            runner: step.runner.applicant.label().to_owned(),
            token: Some(run.token),
            attempt: previous.map_or(1, |latest| latest.attempt.saturating_add(1)),
            // A finish without a known begin: that came before the switch, or the entry is gone.
            since: match step.outcome {
                RunOutcome::Started => self.now,
                _ => step.runner.since,
            },
            started_at: None,
            duration_nanos: None,
            outcome: step.outcome,
            is_recorded: step.is_recorded,
        };
        let due = old.and_then(|old| old.job.due);
        Job {
            key: run.job.clone(),
            identity: run.identity.clone(),
            latest,
            success: old.and_then(|old| old.job.success.clone()),
            due: due.filter(|_| details.due != DueChange::Remove),
            failed_before: old.is_some_and(ListedJob::is_failing),
        }
    }

    /// Notes that a caller skips the run of `record`. A job without an entry gets one from it.
    pub(super) fn note_skip(&mut self, run: &RunCommand, details: RunDetails, record: &Lock) {
        if let Some(job) = self.job(&run.job) {
            if job.latest.id == run.id() {
                self.store(Job::clone(job), details.due);
            }
            return;
        }
        let Recorded {
            outcome, attempts, ..
        } = record.recorded().expect("it is a record");
        let latest = JobRun {
            id: run.id().to_owned(),
            runner: runner_of(record.applicant.label()).to_owned(),
            token: None,
            attempt: attempts.into(),
            since: record.since,
            started_at: None,
            duration_nanos: None,
            outcome,
            is_recorded: true,
        };
        let (id, at) = (run.id().to_owned(), self.wall_time(details, record.since));
        let job = Job {
            key: run.job.clone(),
            identity: record.applicant.identity().to_owned(),
            latest,
            success: (outcome == RunOutcome::Ok).then_some(Success { id, at }),
            due: None,
            failed_before: false,
        };
        self.store(job, details.due);
    }

    fn store(&mut self, mut job: Job, due: DueChange) {
        if let DueChange::Set(due) = due {
            job.due = Some(due);
        }
        if let Some(jobs) = &mut self.jobs {
            jobs.put(Arc::new(job));
        }
    }

    /// Estimates the wall time of a past stamp from that of the current step.
    fn wall_time(&self, details: RunDetails, stamp: Stamp) -> Option<WallTime> {
        let seconds_ago = (self.now.0 - stamp.0) / 1_000_000_000;
        Some(WallTime(details.at?.0.saturating_sub(seconds_ago)))
    }
}

/// Returns a record's label without the outcome at its end.
fn runner_of(label: &str) -> &str {
    let (head, _) = label.rsplit_once(' ').unwrap_or_default();
    let before = |word| head.strip_suffix(word);
    before(" exit").or(before(" signal")).unwrap_or(head)
}
