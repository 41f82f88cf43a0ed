//! Warns about a call of `once` that is valid, but probably a mistake. (`once` runs a job once
//! across all hosts.) The warning goes into the reply to the run's begin.
//!
//! Each caller derives the run's id from its own schedule and clock. If two callers disagree about
//! the schedule or the time, they name different runs, and work is silently lost or doubled. The
//! leader detects that and formats the warning, so that all clients show the same text.
//!
//! A run's *tick* is the time for which it is scheduled.

use wire::GRACE_SECONDS_DEFAULT;

use super::options::Options;
use crate::lock_table::{AHEAD_SECONDS_MAX, Change, Verdict};

/// The time that a scheduler may take to start a call. A call within it never counts as late.
const START_SECONDS_MAX: u64 = 30;

/// A sentence that appears only in the warning for a late call. The command line recognises that
/// warning by searching for this sentence, also in the replies of older and newer servers. So the
/// text must not change.
pub const LATE_CALL_HINT: &str =
    "If cron made the call, its time zone or its fields differ from the schedule's.";

/// Appended to the warning for a run whose tick is in the future.
const LAST_SUCCESS_STAYS: &str = ". This run will not become the last success \
    (TICKETING_LAST_SUCCESS), so a job that continues from there will repeat its work";

/// The timing of a run's begin, as measured when it arrives. All values are in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CallTiming {
    /// The caller's wall clock, since 1970, if the caller has sent it.
    pub(super) clock: Option<u64>,
    /// How far the caller's clock is ahead of the leader's. `None` unless that exceeds
    /// [`AHEAD_SECONDS_MAX`] (2 minutes).
    clock_ahead: Option<u64>,
    /// How far the caller's clock is behind the leader's. `None` unless that exceeds
    /// [`AHEAD_SECONDS_MAX`] plus the time for which the caller has held the job's key.
    pub(super) clock_behind: Option<u64>,
    /// How far the run's tick is ahead of the leader's clock. `None` unless that exceeds
    /// [`AHEAD_SECONDS_MAX`].
    tick_ahead: Option<u64>,
    /// How long after its tick the call came. `None` unless that exceeds both [`START_SECONDS_MAX`]
    /// and the job's *grace*, the time by which a run may be late.
    late: Option<u64>,
}

impl CallTiming {
    /// Compares the times that the caller has sent with the leader's wall clock, `now`.
    ///
    /// `held` is the number of seconds for which the caller has held the job's key. The caller may
    /// have read its clock that long ago, and then retried the same begin through an outage. So its
    /// clock may be `held` seconds further behind before it counts as slow.
    pub(super) fn of(options: &Options, now: u64, held: u64) -> Self {
        // Returns `later - earlier`, but only if that is more than `allowed`.
        let excess = |later: u64, earlier: u64, allowed: u64| {
            later.checked_sub(earlier).filter(|gap| *gap > allowed)
        };
        let (clock, tick) = (options.now, options.extras.tick);
        let grace = options.grace.unwrap_or(GRACE_SECONDS_DEFAULT);
        Self {
            clock,
            clock_ahead: clock.and_then(|clock| excess(clock, now, AHEAD_SECONDS_MAX)),
            // Despite its name, `AHEAD_SECONDS_MAX` is the tolerance in both directions.
            clock_behind: clock.and_then(|clock| excess(now, clock, AHEAD_SECONDS_MAX + held)),
            tick_ahead: tick.and_then(|tick| excess(tick.at.0, now, AHEAD_SECONDS_MAX)),
            // Even if the grace is 0, allow for the few seconds that cron takes to start a call.
            late: options
                .late
                .filter(|late| *late > u64::from(grace).max(START_SECONDS_MAX)),
        }
    }

    /// Returns the warning, if any, for the begin that caused `change`.
    ///
    /// Only the first warning that applies is returned, in this order: a wrong clock, a tick in the
    /// future, a different schedule, a late call. A wrong clock comes first because it would also
    /// explain the other symptoms.
    pub(super) fn warning(&self, change: &Change) -> Option<String> {
        let clock = |seconds, side| {
            format!(
                "this host's clock is {} {side} the leader's, so hosts may name different runs. \
                 Check the time on both",
                span(seconds)
            )
        };
        let tick = |seconds| {
            format!(
                "this run's tick is {} in the future, so the job needs attention, and the call \
                 at that time will be skipped unless the run is forgotten. Check `at` and its unit",
                span(seconds)
            )
        };
        // The table sets `change.misfit` to the id of the job's newest run if the caller's schedule
        // cannot have produced that run.
        let misfit = |id| {
            format!(
                "this call's schedule does not fit the job's newest run, {id}, so runs may be \
                 lost or doubled. Unless you have just changed it, the callers differ in their \
                 schedule, time zone or zone data, or two jobs share this key"
            )
        };
        let late = |seconds| {
            format!(
                "this call came {} after its run's tick, and is skipped because that run has a \
                 record. {LATE_CALL_HINT} To run the job again, first use \
                 `ticketing once --forget`",
                span(seconds)
            )
        };
        let is_skipped = change.verdict == Some(Verdict::Skip);
        // A run with a tick in the future is carried out, but does not count as the last success.
        // Unless the run is skipped, `sequel` says so. It is appended to the two warnings that
        // explain such a tick: a clock that is ahead, and the tick itself. A clock that is behind
        // cannot be the cause.
        let sequel = match self.tick_ahead {
            Some(_) if !is_skipped => LAST_SUCCESS_STAYS,
            _ => "",
        };
        (self
            .clock_ahead
            .map(|seconds| clock(seconds, "ahead of") + sequel))
        .or_else(|| self.clock_behind.map(|seconds| clock(seconds, "behind")))
        .or_else(|| self.tick_ahead.map(|seconds| tick(seconds) + sequel))
        .or_else(|| change.misfit.as_ref().map(misfit))
        // A late call that does the run has lost no work, so warn only if it is skipped.
        .or_else(|| self.late.filter(|_| is_skipped).map(late))
    }
}

/// Formats a duration in one unit, rounded to the nearest. A unit is used only from two of it
/// upwards, so 90 minutes are not shown as "2 hours".
pub(super) fn span(seconds: u64) -> String {
    let (unit, name) = match seconds {
        0..120 => (1, "seconds"),
        120..7_200 => (60, "minutes"),
        7_200..172_800 => (3_600, "hours"),
        _ => (86_400, "days"),
    };
    format!("{} {name}", (seconds + unit / 2) / unit)
}
