//! Begins and finishes runs.
//!
//! A caller acquires the job's key, and sends a begin. If the run has a *record*, the caller skips
//! it. Otherwise the caller becomes the run's *runner*, and the table marks its grant with a
//! *reservation*. The table has a limited number of *places* for records, and the reservation keeps
//! one of them. The finish writes the record, a sticky grant on the key `JOB@ID`, and releases the
//! job's key.
//!
//! If the runner dies after a plain `Begin`, there is no record, so the next caller repeats the
//! run. Some work must not be repeated freely. For that there is `BeginAtMostOnce`, which writes
//! the record before the work, with a count of attempts and a limit. A later caller may then *take
//! over* the run only while attempts are left.
//!
//! # Why the answers are safe
//!
//! - **Only a record makes a caller skip a run.** A reservation does not. It is a mark on the job's
//!   grant, not a grant on the record's key, and it ends with the job's grant.
//! - **Only the holder of the job's key writes a record.** Every step must name that grant's token
//!   and claim. The finish writes the record and releases the key in one command, so the next
//!   runner cannot come between the two.
//! - **A run that has begun has room for its record.** The finish replaces the job's grant with the
//!   record, so it needs neither another grant nor another of the [`places`].
//! - **A run has no more attempts than its limit.** `BeginAtMostOnce` counts an attempt before the
//!   work begins, so an attempt that crashes its host counts too. A begin that is sent twice counts
//!   once, because the record remembers the claim that wrote it. No later caller can raise the
//!   limit.

use std::sync::Arc;

use wire::{Lease, Limit, RECORD_HOLDER, RunOutcome, RunStep, Token};

use super::command::{Change, Grant, Held, Lock};
use super::endings::End;
use super::jobs::Progress;
use super::ordering::OrderedStep;
use super::run_details::{Recorded, RunDetails, Verdict};
use super::run_extras::RunExtras;
use super::tenure::{Refusal, RunCommand, Sticky, Tenure};
use super::{Applicant, LockTable, places};

impl LockTable {
    /// Applies one step of a run.
    pub(super) fn run(
        &mut self,
        run: &RunCommand,
        details: RunDetails,
        extras: &RunExtras,
        version: u8,
    ) -> Result<Change, Refusal> {
        let (id, tick) = (run.id(), extras.tick);
        let step = &OrderedStep { id, details, tick };
        let is_runner = |held: &&Held| held.is_claimed((run.token, run.claim), &run.identity);
        let runner = self.grants.of(&run.job).iter().find(is_runner);
        let record = self
            .grants
            .of(&run.record)
            .iter()
            .find(|held| held.is_record());
        let record = record.map(|record| record.lock(&run.record));
        // True if the client has missed a reply and sends the step again: the same step under the
        // same claim has already written the record. A plain `Begin` writes no record, and so never
        // counts as a repeat here.
        let is_repeat = record
            .as_ref()
            .is_some_and(|record| wrote(run, run.step, record));
        let is_finish = run.step == RunStep::Finish;
        let mut change = Change {
            sticky: record,
            // This is set if the caller's schedule conflicts with that of the job's newest run.
            misfit: self.misfit(&run.job, step),
            ..Change::default()
        };
        let Some(runner) = runner else {
            // The caller does not hold the job's key. That is fine only for a retried finish, whose
            // first copy released the key and wrote the record.
            return (is_finish && is_repeat)
                .then_some(change)
                .ok_or(Refusal::Ended);
        };
        // The run has a record, so a begin skips it. There are two exceptions: the caller's own
        // begin wrote the record, or the caller may make a further attempt.
        if let Some(record) = &change.sticky
            && !(is_finish || is_repeat || self.may_take_over(run, details, record))
        {
            self.note_skip(run, step, record);
            change.verdict = Some(Verdict::Skip);
            return Ok(change);
        }
        // A *peek* is a begin that only asks whether the run has a record. It has found none that
        // makes it skip, so it stops here and changes nothing. The leader compares the caller's
        // clock with `slow_before`, to detect a slow clock that names an old run.
        if extras.is_peek {
            change.slow_before = self.slow_before(run, step);
            return Ok(change);
        }
        // A finish with `retry` leaves the run to the next caller. It creates no record, so it
        // needs no room.
        if !(is_finish && details.retry) {
            self.check_room(run, runner, change.sticky.is_some(), version)?;
        }
        let runner = runner.lock(&run.job);
        let changed = if is_finish {
            self.finish(run, step, extras, runner, change.sticky)
        } else {
            self.begin(run, step, runner, change.sticky)
        };
        Ok(Change {
            misfit: change.misfit,
            ..changed
        })
    }

    /// Returns true if a begin may make a further attempt at a run that has a record.
    fn may_take_over(&self, run: &RunCommand, details: RunDetails, record: &Lock) -> bool {
        // Both limits apply: the one in the record, and the caller's own.
        let has_attempts =
            |before: Recorded| before.attempts < before.attempts_max.min(details.max_attempts);
        // If the job's key allows several holders, the previous runner may still be working on this
        // run. Its grant then still has the reservation for this record.
        let is_at_work = |held: &Held| match held.tenure.as_deref() {
            Some(Tenure::Reserving(key)) => *key == run.record && held.grant.token != run.token,
            _ => false,
        };
        run.step == RunStep::BeginAtMostOnce
            && record.recorded().is_some_and(has_attempts)
            && !self.grants.of(&run.job).iter().any(is_at_work)
    }

    /// Begins an attempt: reserves a place for the record, and with `BeginAtMostOnce` also writes
    /// the record. `record` is the run's present record, if it has one.
    fn begin(
        &mut self,
        run: &RunCommand,
        step: &OrderedStep,
        runner: Lock,
        mut record: Option<Lock>,
    ) -> Change {
        // Reserve even if this begin writes the record, because the record may expire or be
        // released before the finish.
        let is_runner = |held: &Held| held.grant.token == run.token;
        let reserving = self.grants.change(&run.job, is_runner, |held| {
            held.tenure = Some(Arc::new(Tenure::Reserving(run.record.clone())));
            held.lock(&run.job)
        });
        let (outcome, mut counted) = (RunOutcome::Started, None);
        // The other begin, `BeginAtMostOnce`, counts the attempt in the record before the work.
        if run.step != RunStep::Begin {
            let is_repeat = record
                .as_ref()
                .is_some_and(|record| wrote(run, run.step, record));
            let before = record.as_ref().and_then(Lock::recorded);
            let recorded = Recorded {
                outcome,
                // A retried begin is the same attempt, and no later caller can change the stored
                // limit.
                attempts: before.map_or(1, |before| before.attempts + u16::from(!is_repeat)),
                attempts_max: before
                    .map_or(step.details.max_attempts, |before| before.attempts_max),
            };
            record = Some(self.write_record(run, recorded));
            counted = Some(recorded.attempts);
        }
        let progress = Progress {
            runner,
            outcome,
            reason: None,
            counted,
            is_recorded: record.is_some(),
        };
        let verdict = Verdict::Work {
            attempt: self.note_run(run, step, &progress),
            last_success: self.last_success(&run.job),
        };
        Change {
            sticky: record,
            reserving,
            verdict: Some(verdict),
            ..Change::default()
        }
    }

    /// Finishes an attempt: releases the job's key, and writes the result into the record. If the
    /// runner asks for a retry, no new record is created.
    fn finish(
        &mut self,
        run: &RunCommand,
        step: &OrderedStep,
        extras: &RunExtras,
        runner: Lock,
        mut record: Option<Lock>,
    ) -> Change {
        let (details, label) = (step.details, run.label.as_str());
        // If the step carries no outcome, read it from the end of the label. A finish cannot leave
        // a run `Started`, so anything but a success is a failure.
        let outcome = match details.outcome.unwrap_or(RunOutcome::of_label(label)) {
            RunOutcome::Ok => RunOutcome::Ok,
            _ => RunOutcome::Failed,
        };
        let released = self.end(&run.job, End::Finished, |held| {
            held.grant.token == run.token
        });
        // The record's counts, if this attempt's own `BeginAtMostOnce` wrote it.
        let own = record
            .as_ref()
            .filter(|record| wrote(run, RunStep::BeginAtMostOnce, record));
        let own = own.and_then(Lock::recorded);
        let counted = own.map(|own| own.attempts);
        let recorded = if details.retry {
            // Leave the run to the next caller. If this attempt wrote the record at its begin,
            // update the outcome, and keep the count and the limit. Otherwise write nothing: there
            // is no record, or it is another attempt's.
            own.map(|own| Recorded { outcome, ..own })
        } else {
            // Lower the limit to the attempts made, so that no caller takes the run over.
            // Without a count from its own begin, the finish records one attempt.
            let attempts = counted.unwrap_or(1);
            Some(Recorded {
                outcome,
                attempts,
                attempts_max: attempts,
            })
        };
        if let Some(recorded) = recorded {
            record = Some(self.write_record(run, recorded));
        }
        let progress = Progress {
            runner,
            outcome,
            reason: (outcome != RunOutcome::Ok).then(|| extras.reason(label)),
            counted,
            is_recorded: record.is_some(),
        };
        let attempt = self.note_run(run, step, &progress);
        Change {
            sticky: record,
            released,
            verdict: Some(Verdict::Ended { outcome, attempt }),
            ..Change::default()
        }
    }

    /// Checks that the table has room for what the step adds. A begin must also leave room for its
    /// finish.
    fn check_room(
        &self,
        run: &RunCommand,
        runner: &Held,
        has_record: bool,
        version: u8,
    ) -> Result<(), Refusal> {
        // The places that the run needs: one for a begin's reservation, and one for a new record.
        let needed = match run.step {
            RunStep::Begin => 1,
            RunStep::BeginAtMostOnce => 1 + usize::from(!has_record),
            RunStep::Finish => usize::from(!has_record),
        };
        // If the runner already has a reservation, its place counts towards that.
        let more = needed.saturating_sub(usize::from(runner.tenure.is_some()));
        self.check_places(more, places::for_run(version, &run.job, &self.grants))?;
        // A new record also counts against the cap on grants. That matters only for
        // `BeginAtMostOnce`, because a finish frees the job's grant before it writes the record.
        let is_full = run.step == RunStep::BeginAtMostOnce
            && self
                .active_keys_max
                .is_none_or(|max| self.grants.len() >= max as usize);
        // A new record also needs a token, and its key must be free. An existing record needs
        // neither, and adds no grant.
        let is_blocked =
            is_full || !self.grants.of(&run.record).is_empty() || self.tokens_granted == u64::MAX;
        (has_record || !is_blocked)
            .then_some(())
            .ok_or(Refusal::Blocked)
    }

    /// Updates or creates the record of a run. The caller must have checked that there is room.
    fn write_record(&mut self, run: &RunCommand, recorded: Recorded) -> Lock {
        // Before format version 4 a record stores no outcome or attempts, only its label. Leave
        // them out, so that the table's hash matches that of older builds.
        let recorded = self.has_switched().then_some(recorded);
        let (key, now) = (&run.record, self.now);
        let write = |held: &mut Held| {
            let terms = Sticky {
                holder: RECORD_HOLDER.parse().expect("it is a valid name"),
                lease: run.remember,
                writer: Some((run.claim, run.step)),
                recorded,
            };
            held.stick(terms, Some(&run.label), now, run.hold_seconds_max);
            held.lock(key)
        };
        if let Some(record) = self.grants.change(key, Held::is_record, write) {
            return record;
        }
        self.tokens_granted += 1;
        // There is no record yet. `Held::stick` only converts an existing grant, and never shortens
        // its lease. So make a grant with the shortest lease, and let `write` convert it.
        let lease = Lease::from_seconds(1).expect("it is a valid lease");
        let mut held = Held {
            grant: Grant {
                token: Token::new(self.tokens_granted),
                deadline: self.end_of(lease),
            },
            lease,
            since: now,
            applicant: Applicant::sticky(&run.identity, Limit::EXCLUSIVE, ""),
            tenure: None,
            slot: self.has_switched().then_some(0),
        };
        let record = write(&mut held);
        self.grants.insert(key, held);
        record
    }
}

/// Returns true if this step under the caller's claim was the last to write the record.
fn wrote(run: &RunCommand, step: RunStep, record: &Lock) -> bool {
    record.sticky().and_then(|sticky| sticky.writer) == Some((run.claim, step))
}
