//! Updates a job's entry when one of its runs begins, finishes or is skipped.
//!
//! The entry is what `ticketing jobs` and the alerts show: the latest run, the last success, the
//! due time and any failure. The terms here are:
//!
//! - A run's *tick* is the time for which it was scheduled. The *due time* is when the next run
//!   should begin. A job that misses it is *overdue*.
//! - The *latest* run is the one that began last, and the *newest* is the one with the highest
//!   tick. They differ when an old run is retried, or is made up for later (a *backfill*).
//! - The *runner* is the client that does a run. A caller that finds the run's record *skips* it.
//! - A job's `order` is the state that tracks its newest run and its failure by ticks. A `Position`
//!   tells where one run stands in that order.
//!
//! # Format versions
//!
//! A log entry must replay exactly as it was first applied, so the rules of older formats remain:
//!
//! - Before version 4 the table keeps no jobs. Its field `jobs` is `None`, and nothing is stored.
//! - In version 4 a job's `order` is `None`, and the latest run counts as the newest.
//! - From version 5 every job has an `order`, and the rules of `ordering` apply.
//!
//! # Why the state is right
//!
//! - **A runner that dies is never shown as `ok`.** Its begin makes its run the latest, in the same
//!   commit that lets it work. Only a finish gives that run an outcome.
//! - **An interrupted run is always noticed,** however its grant ends. A listing checks whether the
//!   runner's token still holds the job's key. So releases and expiries need not update the
//!   entries, and cost nothing extra.
//! - **A skip hides nothing.** It never changes the latest run, and moves the due time only if the
//!   skipped run is the newest.
//! - **A late run does not move the job back.** The rules of `ordering` keep the due time and the
//!   last success from returning to an earlier tick.
//! - **An entry does not decide whether a job runs.** Only the record skips a run or limits its
//!   attempts. So a job runs as before if its entry was evicted or removed, or if it never got one.
//!   The one exception is that the leader uses the entry to refuse a caller whose clock is slow.

use std::sync::Arc;

use wire::{Key, RunKey, RunOutcome};

use super::LockTable;
use super::command::{Held, Lock, Stamp};
use super::job::{Job, JobListing, JobRun, ListedJob, Success};
use super::ordering::{Order, OrderedStep, Position};
use super::run_details::{DueChange, Recorded, RunDetails, WallTime};
use super::run_extras::RunExtras;
use super::tenure::RunCommand;

/// The state of an attempt after one of its steps.
pub(super) struct Progress<'a> {
    /// The runner's grant.
    pub(super) runner: Lock,
    /// `Started` for a begin.
    pub(super) outcome: RunOutcome,
    /// Why the attempt has failed, if it has.
    pub(super) reason: Option<&'a str>,
    /// The number of the attempt according to the record. Only a run that begins with
    /// `BeginAtMostOnce` has it, because only that step writes the record before the work.
    pub(super) counted: Option<u16>,
    /// True if the run has a record now.
    pub(super) is_recorded: bool,
}

impl LockTable {
    /// Lists the jobs whose keys begin with `prefix`, at cluster time `now`.
    pub fn jobs(&self, prefix: &str, now: Stamp) -> JobListing {
        let listed = |job| self.explained(self.listed(job, now));
        let listing = self.jobs.as_ref().map(|jobs| JobListing {
            is_kept: true,
            jobs: jobs.with_prefix(prefix).map(listed).collect(),
            without_room: jobs.without_room(),
        });
        listing.unwrap_or_default()
    }

    /// Returns the entry together with what it does not store: whether its runner still holds the
    /// key.
    fn listed(&self, job: &Arc<Job>, now: Stamp) -> ListedJob {
        let mut holders = self.grants.of(&job.key).iter();
        let is_running = holders.any(|held| Some(held.grant.token) == job.latest.token);
        ListedJob {
            job: Arc::clone(job),
            running_nanos: is_running.then(|| now.0.saturating_sub(job.latest.since.0)),
            held_by: None,
            recorded_reason: None,
        }
    }

    /// Adds the details that only listings need, and that the entry does not store.
    fn explained(&self, mut listed: ListedJob) -> ListedJob {
        let (key, latest) = (&listed.job.key, &listed.job.latest);
        let sticky = self.grants.of(key).iter().find_map(Held::sticky);
        listed.held_by = sticky.map(|sticky| sticky.holder.clone());
        // The entry has room for only one failure, and a call with a tick in the future may have
        // taken it. So also read why the latest run failed from its record's label, such as
        // `web:1 exit 3`.
        if latest.outcome == RunOutcome::Failed
            && latest.is_recorded
            && let Ok(run) = RunKey::new(key.clone(), &latest.id)
            && let [record] = self.grants.of(run.record())
        {
            let reason = RunExtras::NONE.reason(record.applicant.label());
            listed.recorded_reason = Some(reason.to_owned());
        }
        listed
    }

    fn job(&self, key: &Key) -> Option<&Arc<Job>> {
        self.jobs.as_ref()?.get(key)
    }

    /// Returns the id of the job's last successful run.
    pub(super) fn last_success(&self, key: &Key) -> Option<String> {
        Some(self.job(key)?.success.as_ref()?.id.clone())
    }

    /// Returns the id of the job's newest run, if that run and the step's cannot belong to the same
    /// schedule. The caller then gets a warning.
    pub(super) fn misfit(&self, key: &Key, step: &OrderedStep) -> Option<String> {
        Some(self.job(key)?.order.as_ref()?.misfit(step)?.to_owned())
    }

    /// Returns the time against which the leader checks the caller's wall clock. A caller whose
    /// clock is before this time may be about to repeat a run whose record has expired. Returns
    /// `None` if there is no such risk. The coordinator's module `slow_clock` decides whether to
    /// refuse the caller.
    pub(super) fn slow_before(&self, run: &RunCommand, step: &OrderedStep) -> Option<WallTime> {
        let job = self.job(&run.job)?;
        let (own, newest) = (step.tick?, job.order.as_ref()?.newest_tick(step)?);
        // The caller names a run that is older than the job's newest. A healthy host may do that on
        // purpose, but its clock is then after the newest tick. A clock before the newest tick is
        // slow.
        if own.at < newest {
            return Some(newest);
        }
        // The caller names the newest run, or a newer one. That is suspect only if the run once had
        // a record, and the record is old enough to have expired. `remember` is the record's lease.
        // A record that is missing sooner was removed on purpose.
        //
        // Compare the clock with the following tick. A caller whose clock is past that tick has
        // chosen an old run deliberately.
        let age = self.record_age_seconds(job, step)?;
        (age >= run.remember.seconds()?.into()).then_some(own.next)
    }

    /// Returns the time since the record of the step's run was written. Returns `None` if the entry
    /// does not show that: it knows only the latest run and the last success.
    fn record_age_seconds(&self, job: &Job, step: &OrderedStep) -> Option<u64> {
        let latest = &job.latest;
        if latest.id == step.id {
            // A finished run wrote its record at the end. One without a duration counts from its
            // start.
            let written = (latest.since.0).saturating_add(latest.duration_nanos.unwrap_or(0));
            let age = self.now.0.saturating_sub(written) / 1_000_000_000;
            return latest.is_recorded.then_some(age);
        }
        // The last success has only a wall time, so compare that with the leader's wall clock.
        let success = job.success.as_ref().filter(|it| it.id == step.id)?;
        step.details.at?.0.checked_sub(success.at?.0)
    }

    /// Returns the `order` for a new entry: empty, or `None` before format version 5.
    fn first_order(&self) -> Option<Order> {
        self.jobs.as_ref()?.is_ordered().then_some(Order::EMPTY)
    }

    /// Updates the job's entry for the begin or the finish of an attempt. Returns the attempt's
    /// number.
    pub(super) fn note_run(
        &mut self,
        run: &RunCommand,
        step: &OrderedStep,
        progress: &Progress,
    ) -> u32 {
        let old = self.job(&run.job).map(|job| self.listed(job, self.now));
        let old = old.as_ref();
        // A finish, or a begin that was sent twice, continues the attempt that the entry already
        // has. Any other step starts a new one.
        let is_own = |job: &&Job| job.latest.token == Some(run.token) && job.latest.id == run.id();
        let mut job = match old.map(|old| &*old.job).filter(is_own) {
            Some(job) => job.clone(),
            None => self.with_new_run(old, run, step, progress),
        };
        let latest = &mut job.latest;
        // If the record counts the attempts, its number overrides the entry's own count.
        let attempt = progress.counted.map_or(latest.attempt, u32::from);
        (latest.attempt, latest.outcome) = (attempt, progress.outcome);
        latest.is_recorded = progress.is_recorded;
        latest.started_at = (latest.started_at).or(self.wall_time(step.details, latest.since));
        // Before format version 5 there is no order, and `begin` and `end` ignore the position.
        let position = job.order.as_ref().map_or(Position::Arrival, |it| it.latest);
        if progress.outcome == RunOutcome::Started {
            job.begin(position, step);
        } else {
            latest.duration_nanos = Some(self.now.0 - latest.since.0);
            // A key with a limit above 1 can have two runners at once. This finish has already
            // released its own grant. So if the old entry's latest run is still in progress, it is
            // another runner's. Keep that run as the latest, and apply only the result of this one.
            if let Some(old) = old.filter(|old| old.running_nanos.is_some()) {
                job = Job::clone(&old.job);
                job.failed_before = progress.outcome != RunOutcome::Ok;
            }
            job.end(position, progress.reason, step.details.at, step);
            job.set_due(step.details.due);
        }
        self.store(job);
        attempt
    }

    /// Returns a new entry for the job, with this attempt as its latest run.
    fn with_new_run(
        &self,
        old: Option<&ListedJob>,
        run: &RunCommand,
        step: &OrderedStep,
        progress: &Progress,
    ) -> Job {
        // Find the previous attempt, so that this one gets the next number. The entry's latest
        // attempt counts if it was at the same run, and left no record. If it did leave a record,
        // the record must have expired or been removed since, so the count starts again at 1. (If
        // the record counts the attempts, `note_run` overrides this number.)
        let previous = old.map(|old| &old.job.latest);
        let previous = previous.filter(|latest| latest.id == run.id() && !latest.is_recorded);
        // Usually this step is a begin, and the run starts now. For a finish, the best estimate of
        // the run's start is the start of the runner's grant.
        //
        // A finish gets here only if the entry lacks its begin: the begin came before format
        // version 4, or the entry was removed since, or another runner's run has become the latest.
        let is_begin = progress.outcome == RunOutcome::Started;
        let latest = JobRun {
            id: run.id().to_owned(),
            runner: progress.runner.applicant.label().to_owned(),
            token: Some(run.token),
            attempt: previous.map_or(1, |latest| latest.attempt.saturating_add(1)),
            since: if is_begin {
                self.now
            } else {
                progress.runner.since
            },
            started_at: None,
            duration_nanos: None,
            outcome: progress.outcome,
            is_recorded: progress.is_recorded,
        };
        let due = old.and_then(|old| old.job.due);
        let mut order = old.map_or_else(|| self.first_order(), |old| old.order_for(step));
        // Without an order, before format version 5, every run counts as the newest.
        let mut is_newest = true;
        if let Some(order) = &mut order {
            order.latest = match is_begin {
                true => order.position(step, due.is_some()),
                false => order.position_without_begin(step),
            };
            is_newest = order.note_begin(order.latest, step);
        }
        Job {
            key: run.job.clone(),
            identity: run.identity.clone(),
            latest,
            success: old.and_then(|old| old.job.success.clone()),
            // `Remove` comes from an old client that cannot send due times. Such a client never
            // advances the due time, so the job would be overdue for ever. Its run therefore
            // removes the due time, but only if it is the newest: a late, older run must not take
            // the job off its schedule.
            due: due.filter(|_| !(is_newest && step.details.due == DueChange::Remove)),
            failed_before: old.is_some_and(ListedJob::is_failing),
            order,
        }
    }

    /// Updates the job's entry for a caller that skips its run because of `record`.
    pub(super) fn note_skip(&mut self, run: &RunCommand, step: &OrderedStep, record: &Lock) {
        // A job can have a record but no entry: the record is older than format version 4, or the
        // entry was removed or found no room.
        let Some(old) = self.job(&run.job) else {
            return self.store(self.job_of_record(run, step, record));
        };
        let mut job = Job::clone(old);
        let sets_due = match &mut job.order {
            // Before format version 5, only a skip of the latest run sets the due time.
            None => job.latest.id == run.id(),
            // The caller's tick is in the future, so its clock is probably wrong. Report that even
            // though its run is skipped, and do not let it move the due time.
            Some(order) if order.position(step, job.due.is_some()) == Position::Ahead => {
                order.note_tick_ahead(step);
                false
            }
            Some(order) => {
                // Only a skip of the newest run sets the due time, and only if the caller has
                // computed that time from the run's tick.
                //
                // A caller that has a schedule but sends no tick computes the time from its own
                // clock. If it repeated Monday's call on Thursday, it would move the due time to
                // Friday, and hide that the job has been overdue since Tuesday. Such a caller may
                // only set a first due time, which hides nothing.
                order.is_newest(run.id()) && (step.has_due_of_its_tick() || job.due.is_none())
            }
        };
        if sets_due {
            job.set_due(step.details.due);
        }
        if job != **old {
            self.store(job);
        }
    }

    /// Builds an entry from a record, as if the recorded run had begun and ended here.
    fn job_of_record(&self, run: &RunCommand, step: &OrderedStep, record: &Lock) -> Job {
        let Recorded {
            outcome, attempts, ..
        } = record.recorded().expect("it is a record");
        let label = record.applicant.label();
        let latest = JobRun {
            id: run.id().to_owned(),
            runner: runner_of(label).to_owned(),
            token: None,
            attempt: attempts.into(),
            since: record.since,
            started_at: None,
            duration_nanos: None,
            outcome,
            is_recorded: true,
        };
        let mut job = Job {
            key: run.job.clone(),
            identity: record.applicant.identity().to_owned(),
            latest,
            success: None,
            due: None,
            failed_before: false,
            order: self.first_order(),
        };
        // This first value remains only before format version 5, when the position is ignored.
        let mut position = Position::Arrival;
        if let Some(order) = &mut job.order {
            // `false`, because a new entry has no due time, so the job is not scheduled yet.
            position = order.position(step, false);
            order.latest = position;
        }
        job.begin(position, step);
        // If the record shows only a begin, the run has no result to note. The entry has no
        // runner's token, so a listing finds no runner, and shows the job as interrupted.
        if outcome != RunOutcome::Started {
            let reason = (outcome != RunOutcome::Ok).then(|| RunExtras::NONE.reason(label));
            job.end(
                position,
                reason,
                self.wall_time(step.details, record.since),
                step,
            );
        }
        job
    }

    /// Stores a job's entry. Before format version 4 the table keeps no jobs, and this does
    /// nothing.
    fn store(&mut self, job: Job) {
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

impl Job {
    /// Notes a begin in the job's order, and sets the due time if the run counts as the newest.
    fn begin(&mut self, position: Position, step: &OrderedStep) {
        let order = self.order.as_mut();
        // `note_begin` returns true for the newest run. Without an order, every run is the newest.
        if order.is_none_or(|order| order.note_begin(position, step)) {
            self.set_due(step.details.due);
        }
    }

    /// Notes that the step's run ended at the time `at`. With a `reason` the run has failed.
    /// Without one it has succeeded, and becomes the last success, unless the job's order rules
    /// that out, as it does for an older run.
    fn end(
        &mut self,
        position: Position,
        reason: Option<&str>,
        at: Option<WallTime>,
        step: &OrderedStep,
    ) {
        let order = self.order.as_mut();
        // `note_end` returns true if the run is now the last success. Without an order, every
        // successful run is.
        if order.map_or(reason.is_none(), |it| it.note_end(position, reason, step)) {
            let id = step.id.to_owned();
            self.success = Some(Success { id, at });
        }
    }

    /// Sets the due time, if `change` has one. `DueChange::Remove` is ignored here, because only
    /// `with_new_run` removes a due time.
    fn set_due(&mut self, change: DueChange) {
        if let DueChange::Set(due) = change {
            self.due = Some(due);
        }
    }
}

/// Returns the runner's part of a record's label: `web:1` for `web:1 ok` or `web:1 exit 3`.
fn runner_of(label: &str) -> &str {
    let (head, _) = label.rsplit_once(' ').unwrap_or_default();
    let before = |word| head.strip_suffix(word);
    before(" exit").or(before(" signal")).unwrap_or(head)
}
