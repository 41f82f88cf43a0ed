//! Orders the runs of a job by their ticks, from format version 5. The terms here are:
//!
//! - A run's *tick* is the time for which it was scheduled.
//! - The *latest* run is the one that began last. The *newest* is the one with the highest tick.
//! - The *due time* is when the next run should begin. A job that misses it is *overdue*.
//! - A *backfill* is a run of a scheduled job under an id that the caller chose, usually to make up
//!   for a missed run.
//! - A caller *skips* a run if it finds the run's record.
//!
//! Callers may come late, twice, out of order, or with a wrong clock. If the last one to arrive
//! always set the job's state, a job that has failed or stopped could be shown as `ok`. These rules
//! prevent that:
//!
//! 1. *A skip sets the due time only if that time was computed from the run's tick.* Otherwise a
//!    duplicate of Monday's task that arrives on Thursday could move the due time to Friday, and
//!    clear `overdue`.
//! 2. *A run never moves the due time or the last success to an earlier tick.* Some jobs continue
//!    from their last success. If a late retry of Monday's run replaced Tuesday's success, such a
//!    job would repeat Tuesday's work.
//! 3. *A failure shows until that run or a newer one succeeds.* So a successful retry of Monday's
//!    run does not hide that Tuesday's has failed.
//! 4. *A backfill counts as older than all other runs.* So it moves neither the due time nor the
//!    last success. A run that has the newest run's id is not a backfill.
//! 5. *A tick far ahead of the leader's clock counts as a failure,* and leaves the due time and the
//!    last success unchanged. Otherwise a host whose clock is a year ahead would set the due time
//!    to next year, and the job could not be overdue until then.
//!
//! Rule 5 does not help if the leader's clock was as wrong as the caller's. The future tick is then
//! stored as the newest. But a leader with a correct clock ignores a stored tick that is in the
//! future, so the next run under such a leader repairs the job. Until then, listings report the
//! tick as a failure if it is over a day ahead.
//!
//! None of these rules refuses or skips a run. They decide what operators see, which last success
//! the next runner is given, and which tick the leader's check for a slow clock compares with. A
//! leader with a wrong clock raises alerts, but stops no run that is newer than the job's newest.

use serde::{Deserialize, Serialize};
use wire::RunOutcome;

use super::run_details::{DueChange, RunDetails, WallTime};
use super::run_extras::{Tick, tick_in_id};

/// How far a tick may be ahead of the leader's clock. Every node must reach the same result when it
/// applies the log, so another value needs a new format version.
pub const AHEAD_SECONDS_MAX: u64 = 120;

/// How far a stored tick may be ahead of the clock of the node that lists it, before the listing
/// shows a failure. Any node may list jobs, so this allows for a clock that is off by hours.
const SHOWN_AHEAD_SECONDS_MAX: u64 = 86_400;

/// The reason that is shown for a run whose runner's grant ended without an outcome.
const INTERRUPTED: &str = "interrupted";
/// The reason that is shown for a call whose tick was in the future.
const AHEAD: &str = "tick in the future";

/// The fields that format version 5 adds to a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    /// The newest run, which has set the due time. `None` if the job has had no run, or only runs
    /// with ticks in the future.
    newest: Option<Newest>,
    /// The position of the job's latest run.
    pub(super) latest: Position,
    /// The tick of the job's last success.
    success_tick: Option<WallTime>,
    /// The newest failure that no success has cleared. An interrupted run is stored here only when
    /// the next run begins. Until then, listings derive the interruption from the latest run.
    pub(super) failure: Option<Failure>,
}

/// The run with the highest tick, or the last to arrive if ticks are unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Newest {
    id: String,
    tick: Option<WallTime>,
    /// The following tick, if the caller has sent it.
    next: Option<WallTime>,
}

/// Where a run stands in the order of its job's runs. Snapshots store a variant by its index, so
/// never reorder them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Position {
    /// Its tick is not known, so it counts as newer than all runs that arrived before it.
    Arrival,
    /// It has this tick.
    At(WallTime),
    /// The job is scheduled, and the caller chose the run's id. It counts as older than all others.
    Backfill,
    /// Its tick was in the future.
    Ahead,
}

/// A run that needs attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The run's id.
    pub id: String,
    /// A few words, such as `exit 3`.
    pub reason: String,
    /// True if its runner's grant ended without an outcome.
    pub is_interrupted: bool,
    /// Where the failed run stands. Only the success of a run that is at least as new, or of the
    /// same run, clears the failure.
    position: Position,
    /// True if only a newer run can clear this failure, and a successful retry of the same run
    /// cannot. It is set for a tick in the future. It is also set if two different backfills have
    /// failed, because the one stored failure then stands for both.
    needs_newer_run: bool,
}

impl Failure {
    fn new(id: &str, position: Position, reason: &str) -> Self {
        Self {
            id: id.to_owned(),
            reason: reason.to_owned(),
            is_interrupted: false,
            position,
            needs_newer_run: false,
        }
    }

    /// Returns the interruption of the run `id`.
    pub(super) fn interruption(id: &str) -> Self {
        Self {
            is_interrupted: true,
            ..Self::new(id, Position::Arrival, INTERRUPTED)
        }
    }

    /// Returns a failure from before format version 5, which kept no reason.
    pub(super) fn without_reason(id: &str) -> Self {
        Self::new(id, Position::Arrival, RunOutcome::Failed.as_str())
    }

    /// Returns true if it stands for a call whose tick was in the future.
    pub(super) fn is_tick_ahead(&self) -> bool {
        self.reason == AHEAD
    }

    fn at(self, position: Position) -> Self {
        Self { position, ..self }
    }
}

/// The parts of a run's step that affect the order.
pub(super) struct OrderedStep<'a> {
    pub(super) id: &'a str,
    pub(super) details: RunDetails,
    pub(super) tick: Option<Tick>,
}

impl OrderedStep<'_> {
    /// Returns false if the step's due time may come from the caller's clock instead of the run's
    /// tick.
    ///
    /// That is the case for a caller that has a schedule but sends no tick. Such a caller is
    /// recognised by its run's id, which has the form of a time.
    pub(super) fn has_due_of_its_tick(&self) -> bool {
        self.tick.is_some() || tick_in_id(self.id).is_none()
    }

    /// Returns true if `tick` is more than [`AHEAD_SECONDS_MAX`] ahead of the leader's clock. A
    /// step of format version 3 does not carry that clock, so the result for it is false.
    fn is_ahead(&self, tick: WallTime) -> bool {
        let now = self.details.at;
        now.is_some_and(|now| tick.0.saturating_sub(now.0) > AHEAD_SECONDS_MAX)
    }

    /// Returns true if a run at `position` counts as at least as new as the stored tick `other`.
    /// `other` is `None` if no tick is stored.
    ///
    /// If the stored tick is in the future, every run with a normal tick counts as newer. That is
    /// how a job recovers after a wrong clock has stored such a tick.
    fn reaches(&self, position: Position, other: Option<WallTime>) -> bool {
        match position {
            Position::Arrival => true,
            Position::At(tick) => other.is_none_or(|other| tick >= other || self.is_ahead(other)),
            Position::Backfill | Position::Ahead => false,
        }
    }
}

impl Position {
    fn tick(self) -> Option<WallTime> {
        match self {
            Self::At(tick) => Some(tick),
            _ => None,
        }
    }
}

impl Order {
    /// The order of a job without runs.
    pub(super) const EMPTY: Self = Self {
        newest: None,
        latest: Position::Arrival,
        success_tick: None,
        failure: None,
    };

    /// Returns the order of a job at the switch to format version 5. Its latest run, `id`, counts
    /// as the newest. `tick` is that run's tick, and `success_tick` is that of the last success.
    pub(super) fn at_switch(
        id: &str,
        [tick, success_tick]: [Option<WallTime>; 2],
        has_failed: bool,
    ) -> Self {
        let latest = tick.map_or(Position::Arrival, Position::At);
        Self {
            failure: has_failed.then(|| Failure::without_reason(id).at(latest)),
            newest: Some(Newest {
                id: id.to_owned(),
                tick,
                next: None,
            }),
            latest,
            success_tick,
        }
    }

    /// Notes that the latest run, `id`, was interrupted. The step is about to replace it.
    pub(super) fn note_interruption(&mut self, id: &str, step: &OrderedStep) {
        // A run with a tick in the future was already stored as a failure when it began. Storing it
        // again would date that failure `AHEAD_SECONDS_MAX` after the present (see
        // `note_tick_ahead`). The run that is now beginning would then be too old to clear it.
        if self.latest != Position::Ahead {
            self.note_failure(Failure::interruption(id).at(self.latest), step);
        }
    }

    /// Returns the position of a run that begins, or that a caller skips.
    pub(super) fn position(&self, step: &OrderedStep, is_scheduled: bool) -> Position {
        // Find out whether the caller chose the id itself, from what it sent about the due time. A
        // caller with a schedule or a period sends `Set`, and an old client (protocol level 3)
        // sends `Remove`. So only a caller with an id of its own sends `Keep`.
        let has_own_id = step.tick.is_none() && step.details.due == DueChange::Keep;
        if has_own_id && is_scheduled && !self.is_newest(step.id) {
            return Position::Backfill;
        }
        // If the caller sent no tick, parse it from the id. An id that the caller chose is not
        // trusted for that, even if it looks like a time.
        let in_id = || tick_in_id(step.id).filter(|_| !has_own_id);
        self.position_at(step.tick.map(|tick| tick.at).or_else(in_id), step)
    }

    /// Returns the position of a run that finishes, and whose begin is not known.
    pub(super) fn position_without_begin(&self, step: &OrderedStep) -> Position {
        self.position_at(tick_in_id(step.id), step)
    }

    /// Returns the position of a run with this tick. Without a tick, a run that has the newest
    /// run's id gets that run's tick.
    fn position_at(&self, tick: Option<WallTime>, step: &OrderedStep) -> Position {
        let of_newest = || self.newest.as_ref().filter(|it| it.id == step.id)?.tick;
        match tick.or_else(of_newest) {
            Some(tick) if step.is_ahead(tick) => Position::Ahead,
            Some(tick) => Position::At(tick),
            None => Position::Arrival,
        }
    }

    pub(super) fn is_newest(&self, id: &str) -> bool {
        self.newest.as_ref().is_some_and(|newest| newest.id == id)
    }

    /// Notes that a run has begun. Returns true if it is the newest, and so sets the due time.
    pub(super) fn note_begin(&mut self, position: Position, step: &OrderedStep) -> bool {
        if position == Position::Ahead {
            self.note_tick_ahead(step);
        }
        let is_newest = step.reaches(position, self.newest.as_ref().and_then(|it| it.tick));
        if is_newest {
            // If this is another attempt at the newest run and sends no tick, keep the following
            // tick that an earlier attempt has sent.
            let before = self.newest.take().filter(|newest| newest.id == step.id);
            self.newest = Some(Newest {
                id: step.id.to_owned(),
                tick: position.tick(),
                next: step.tick.map(|tick| tick.next).or_else(|| before?.next),
            });
        }
        is_newest
    }

    /// Stores a failure for a call whose tick is in the future.
    ///
    /// The failure gets a tick that is [`AHEAD_SECONDS_MAX`] after the present, so that a run with
    /// an earlier tick does not clear it. Healthy hosts with the same schedule call at about the
    /// same time as the faulty one. Their success would otherwise clear the alert before an
    /// operator could see it.
    pub(super) fn note_tick_ahead(&mut self, step: &OrderedStep) {
        // Only a step with the leader's time can find a tick ahead. The default is for a finish of
        // format version 3 whose begin found that.
        let now = step.details.at.unwrap_or_default();
        let position = Position::At(WallTime(now.0.saturating_add(AHEAD_SECONDS_MAX)));
        self.failure = Some(Failure {
            needs_newer_run: true,
            ..Failure::new(step.id, position, AHEAD)
        });
    }

    /// Notes the end of a run: a failure with its reason, or a success. Returns true if it is now
    /// the last success.
    pub(super) fn note_end(
        &mut self,
        position: Position,
        reason: Option<&str>,
        step: &OrderedStep,
    ) -> bool {
        if let Some(reason) = reason {
            self.note_failure(Failure::new(step.id, position, reason), step);
            return false;
        }
        // This success clears the failure if it is at least as new as the failed run. A retry of
        // the failed run itself clears it too, which matters for a backfill, since that counts as
        // older than everything.
        self.failure.take_if(|failure| {
            step.reaches(position, failure.position.tick())
                || failure.id == step.id && !failure.needs_newer_run
        });
        let is_last = step.reaches(position, self.success_tick);
        if is_last {
            self.success_tick = position.tick();
        }
        is_last
    }

    /// Stores the failure `new`, unless the stored failure is newer. One is enough, because any
    /// success that clears the newer one would also clear the older.
    fn note_failure(&mut self, mut new: Failure, step: &OrderedStep) {
        if new.position == Position::Ahead {
            return self.note_tick_ahead(step);
        }
        match &self.failure {
            Some(old)
                if (old.position, new.position) == (Position::Backfill, Position::Backfill) =>
            {
                // Backfills have no order among themselves, and only one failure can be stored. If
                // two different backfills have failed, a successful retry of one must not clear the
                // alert, so a newer run is required.
                new.needs_newer_run = old.needs_newer_run || old.id != new.id;
            }
            // The stored failure is newer, so it stays.
            Some(old) if !step.reaches(new.position, old.position.tick()) => return,
            _ => {}
        }
        self.failure = Some(new);
    }

    /// Returns the id of the newest run, if that run and the step's come from different schedules.
    ///
    /// Each run covers the interval from its tick to the following tick. Two runs of one schedule
    /// have the same interval, or intervals that do not overlap. Anything else, such as 02:00 to
    /// 03:00 beside 02:30 to 03:30, means that the callers disagree.
    pub(super) fn misfit(&self, step: &OrderedStep) -> Option<&str> {
        let (own, newest) = (step.tick?, self.newest.as_ref()?);
        let (at, next) = newest.tick.zip(newest.next)?;
        let overlaps = own.at < next && at < own.next;
        (overlaps && own != Tick { at, next }).then_some(&newest.id)
    }

    /// Returns the tick of the newest run, unless it is in the future by the step's wall time.
    pub(super) fn newest_tick(&self, step: &OrderedStep) -> Option<WallTime> {
        let tick = self.newest.as_ref()?.tick;
        tick.filter(|tick| !step.is_ahead(*tick))
    }

    /// Returns a failure if the run that set the due time is more than a day ahead of `now`.
    pub(super) fn tick_far_ahead(&self, now: WallTime) -> Option<Failure> {
        let newest = self.newest.as_ref()?;
        let is_far_ahead = newest.tick?.0.saturating_sub(now.0) > SHOWN_AHEAD_SECONDS_MAX;
        is_far_ahead.then(|| Failure::new(&newest.id, Position::Ahead, AHEAD))
    }

    /// Returns the ids of runs that are stored here, so that a snapshot can be validated.
    pub(super) fn ids(&self) -> impl Iterator<Item = &String> {
        let newest = self.newest.iter().map(|newest| &newest.id);
        newest.chain(self.failure.iter().map(|failure| &failure.id))
    }
}
