//! Refuses to begin a run that a slow clock has named long after it ran.
//!
//! Handles: *a host whose clock is so slow that the record of its tick has expired.* It would
//! repeat a run that the other hosts did. Such a begin is refused if all of these hold:
//!
//! | condition | so that |
//! |---|---|
//! | the caller's clock is behind the leader's | a caller that is ahead, or a wrong `at`, stops no other |
//! | it also precedes the job's newest tick | a healthy host's backfill runs, even if the leader is fast |
//! | the run has no record | a skip stays a skip |
//!
//! The newest run itself is refused if its record has had the time to expire, and the caller's
//! clock precedes the following tick. So it still runs after `--forget`, or after an interruption.
//!
//! Only the lock table knows job and record, and what an entry does there belongs to its format
//! version. So the leader first proposes the begin as a peek, which skips a recorded run as the
//! begin would, and otherwise changes nothing. Unless it then refuses, it proposes the begin
//! itself. The caller holds the job's key meanwhile, and the table checks that again. Only a slow
//! caller pays for the second commit.

use wire::name::SLOW_CLOCK;

use super::options::AttributeRefusal;
use super::run_warnings::{CallTiming, span};
use super::serving::{Purpose, StickyRequest};
use crate::lock_table::{Change, Command, Outcome};

impl StickyRequest {
    /// Turns a peek whose outcome allows the run into its begin. Returns true if it has, and the
    /// request is to be proposed again.
    pub(super) fn passes_clock_check(&mut self, outcome: &Outcome) -> bool {
        let (Purpose::ClockCheck(timing), Command::RunWithExtras(_, _, extras)) =
            (&self.purpose, &mut self.command)
        else {
            return false;
        };
        let passes = matches!(outcome, Outcome::Changed(Ok(change))
            if change.verdict.is_none() && slowness(timing, change).is_none());
        if passes {
            extras.is_peek = false;
            self.purpose = Purpose::Step(*timing);
        }
        passes
    }

    /// Returns the refusal of a begin whose peek has found a forgotten run.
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

/// Returns the seconds by which the caller's clock is behind, if it may be repeating a run.
fn slowness(timing: &CallTiming, peeked: &Change) -> Option<u64> {
    let is_slow = timing.clock? < peeked.slow_before?.0;
    timing
        .clock_behind
        .filter(|_| is_slow && peeked.sticky.is_none())
}
