//! Orders the runs of a job by their ticks, from format version 5. A run's *tick* is the time for
//! which it was scheduled.
//!
//! Callers may come late, twice, out of order, or with a wrong clock. If the last one to arrive
//! always set the job's state, a job that has failed or stopped could be shown as `ok`. These rules
//! prevent that:
//!
//! | rule | so that |
//! |---|---|
//! | A skip sets the due time only if it was computed from the run's tick | a duplicate of an old task does not clear `overdue` |
//! | A run never moves the due time or the last success to an earlier tick | an incremental job does not repeat old work |
//! | A failure shows until that run or a newer one succeeds | a late retry does not hide tonight's failure |
//! | On a scheduled job, a run with an id that the caller chose counts as the oldest, unless it is the newest run's id | a backfill moves neither the due time nor the last success |
//! | A tick far ahead of the leader's clock leaves the due time and the last success unchanged, and counts as a failure | a wrong clock cannot silence a job for a year |
//!
//! If the leader's clock was as wrong as the caller's, such a tick has been stored. It is ignored
//! once a leader sees that it is in the future, so the next run repairs the job. Until then,
//! listings report it as a failure if it is over a day ahead.
//!
//! None of these rules refuses or skips a run. A leader with a wrong clock raises alerts, but stops
//! no run that is newer than the job's newest.

use serde::{Deserialize, Serialize};
use wire::RunOutcome;

use super::run_details::{DueChange, RunDetails, WallTime};
use super::run_extras::{Tick, tick_in_id};

/// How far a tick may be ahead of the leader's clock. Replicas apply it, so another value needs a
/// new format version.
pub const AHEAD_SECONDS_MAX: u64 = 120;

/// How far a stored tick may be ahead of the clock of the node that lists it. Any node may do that,
/// so this allows for a clock that is off by hours.
const SHOWN_AHEAD_SECONDS_MAX: u64 = 86_400;

const INTERRUPTED: &str = "interrupted";
const AHEAD: &str = "tick in the future";

/// The fields that format version 5 adds to a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    /// The run that has set the due time; `None` if all ticks so far were in the future.
    newest: Option<Newest>,
    /// The position of the job's latest run.
    pub(super) latest: Position,
    /// The tick of the job's last success.
    success_tick: Option<WallTime>,
    /// The newest failure that no success has cleared. An interruption is noted at the next begin.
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

/// The place of a run among those of its job. Snapshots store a variant by its position, so never
/// reorder them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Position {
    /// Its tick is not known, so it is newer than the runs that arrived before it.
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
    position: Position,
    /// True if only a newer run can clear it, not a success of the same run. It then also stands
    /// for another run's failure, or for a tick in the future.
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
    /// Returns true if the step's due time was computed from its run's tick. A caller that has a
    /// schedule but sends no tick computes it from its own clock instead.
    pub(super) fn has_due_of_its_tick(&self) -> bool {
        self.tick.is_some() || tick_in_id(self.id).is_none()
    }

    fn is_ahead(&self, tick: WallTime) -> bool {
        let now = self.details.at;
        now.is_some_and(|now| tick.0.saturating_sub(now.0) > AHEAD_SECONDS_MAX)
    }

    /// Returns true if a run at `position` is at least as new as the tick `other`. A stored tick
    /// that is in the future holds back no run, which is how a job recovers from a wrong clock.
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
    /// as the newest. The ticks are those of that run and of the last success.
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
        // A tick in the future was noted when it arrived. Noting it again would date the failure
        // from now, and the new run could not clear it.
        if self.latest != Position::Ahead {
            self.note_failure(Failure::interruption(id).at(self.latest), step);
        }
    }

    /// Returns the position of a run that begins, or that a caller skips.
    pub(super) fn position(&self, step: &OrderedStep, is_scheduled: bool) -> Position {
        // A caller with a schedule or a period sends `Set`, and a caller of level 3 sends `Remove`.
        // So `Keep` means that the caller chose the id.
        let has_own_id = step.tick.is_none() && step.details.due == DueChange::Keep;
        if has_own_id && is_scheduled && !self.is_newest(step.id) {
            return Position::Backfill;
        }
        let in_id = || tick_in_id(step.id).filter(|_| !has_own_id);
        self.position_at(step.tick.map(|tick| tick.at).or_else(in_id), step)
    }

    /// Returns the position of a run that finishes, and whose begin is not known.
    pub(super) fn position_without_begin(&self, step: &OrderedStep) -> Position {
        self.position_at(tick_in_id(step.id), step)
    }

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
            let before = self.newest.take().filter(|newest| newest.id == step.id);
            self.newest = Some(Newest {
                id: step.id.to_owned(),
                tick: position.tick(),
                next: step.tick.map(|tick| tick.next).or_else(|| before?.next),
            });
        }
        is_newest
    }

    /// Notes a call whose tick is in the future. The runs of the next two minutes do not clear it,
    /// because the healthy hosts of the same cron line call at about the same time.
    pub(super) fn note_tick_ahead(&mut self, step: &OrderedStep) {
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

    /// Keeps the newer of the stored failure and `new`. Any success that clears the newer one would
    /// also clear the older.
    fn note_failure(&mut self, mut new: Failure, step: &OrderedStep) {
        if new.position == Position::Ahead {
            return self.note_tick_ahead(step);
        }
        match &self.failure {
            Some(old)
                if (old.position, new.position) == (Position::Backfill, Position::Backfill) =>
            {
                // Backfills have no order. If two different ones have failed, repeating only one
                // must not clear the alert.
                new.needs_newer_run = old.needs_newer_run || old.id != new.id;
            }
            Some(old) if !step.reaches(new.position, old.position.tick()) => return,
            _ => {}
        }
        self.failure = Some(new);
    }

    /// Returns the id of the newest run if its interval overlaps that of the step's run, but is not
    /// the same. The two runs then come from different schedules.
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
