//! Stops a host with a slow clock from repeating an old run.
//!
//! Each caller names a run by its *tick*, the time for which the run is scheduled, and finds that
//! tick from its own clock. Suppose that a host's clock is a week behind. It names last week's run.
//! The record of that run has expired, so the host would repeat work that the other hosts have
//! done.
//!
//! Such a begin is refused if all three of these conditions hold:
//!
//! 1. The caller's clock is behind the leader's by more than two minutes, plus the time for which
//!    the caller has held the job's key.
//! 2. The caller's clock is before the job's newest tick.
//! 3. The run has no record. A run that has one is skipped as usual.
//!
//! The first condition protects healthy hosts from a caller whose clock is ahead, or that passes a
//! wrong time. Such a caller can move the job's newest tick into the future, and every healthy host
//! then meets the second condition.
//!
//! The second condition protects them from a leader whose clock is fast, which makes every healthy
//! host meet the first. A host that runs an old tick on purpose (a *backfill*) would otherwise be
//! refused.
//!
//! # The job's newest run
//!
//! A slow host may also name the job's newest run, long after the others have done it. Its clock is
//! then not before the newest tick. So for the newest run, the second condition is that the
//! caller's clock is before the *following* tick, and that the run's record is old enough to have
//! expired.
//!
//! If the record is missing sooner, it was removed with `ticketing once --forget`, or the run was
//! interrupted. In both cases the run may be repeated.
//!
//! # How the check is made
//!
//! Only the lock table knows the job and its record, but the table's rules cannot change without a
//! new format version. So the leader takes two steps:
//!
//! 1. It proposes the begin as a *peek*. A peek skips a recorded run, as the begin would. Otherwise
//!    it changes nothing, and reports the time with which to compare the caller's clock.
//! 2. If the peek gives no reason to refuse, the leader proposes the real begin.
//!
//! The caller holds the job's key between the two, and the table checks that again. Only a caller
//! with a slow clock pays for the second commit.

use wire::name::SLOW_CLOCK;

use super::options::AttributeRefusal;
use super::run_warnings::{CallTiming, span};
use super::serving::{Purpose, StickyRequest};
use crate::lock_table::{Change, Command, Outcome};

impl StickyRequest {
    /// If this is a clock check whose outcome allows the run, turns the peek into the real begin
    /// and returns true. The request must then be proposed again.
    pub(super) fn passes_clock_check(&mut self, outcome: &Outcome) -> bool {
        let (Purpose::ClockCheck(timing), Command::RunWithExtras(_, _, extras)) =
            (&self.purpose, &mut self.command)
        else {
            return false;
        };
        // A peek has a verdict only if the run has a record. The caller is then told to skip the
        // run, and no real begin is needed.
        let passes = matches!(outcome, Outcome::Changed(Ok(change))
            if change.verdict.is_none() && slowness(timing, change).is_none());
        if passes {
            extras.is_peek = false;
            self.purpose = Purpose::Step(*timing);
        }
        passes
    }

    /// Returns the refusal for a begin whose peek shows that it may repeat a run.
    pub(super) fn slow_clock_refusal(&self, outcome: &Outcome) -> Option<AttributeRefusal> {
        let (Purpose::ClockCheck(timing), Outcome::Changed(Ok(change))) = (&self.purpose, outcome)
        else {
            return None;
        };
        let behind = span(slowness(timing, change)?);
        let message = format!(
            "this host's clock is {behind} behind the leader's, and names a run that the job \
             has already reached. Its record may have expired, so it was not started again. Check \
             the time on both"
        );
        Some(AttributeRefusal::new(SLOW_CLOCK, &message))
    }
}

/// Returns the seconds by which the caller's clock is behind the leader's, if all three conditions
/// at the top of this file hold. `peeked` is the outcome of the peek.
fn slowness(timing: &CallTiming, peeked: &Change) -> Option<u64> {
    // The table has chosen `slow_before`: the newest tick, or the following one for the newest run.
    // Below, `peeked.sticky` is the run's record.
    let is_slow = timing.clock? < peeked.slow_before?.0;
    timing
        .clock_behind
        .filter(|_| is_slow && peeked.sticky.is_none())
}
