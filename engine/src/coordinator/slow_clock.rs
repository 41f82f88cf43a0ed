//! Stops a host with a slow clock from repeating an old run.
//!
//! Suppose that a host's clock is a week behind. It names last week's run, whose record has
//! expired, and would repeat work that the other hosts have done. Such a begin is refused if all of
//! these hold:
//!
//! | condition | so that |
//! |---|---|
//! | the caller's clock is well behind the leader's | a caller that is ahead, or a wrong `at`, cannot get the others refused |
//! | the caller's clock is also before the job's newest tick | a healthy host's backfill runs, even if the leader's clock is fast |
//! | the run has no record | a recorded run is still skipped |
//!
//! For the newest run itself, the second condition is different: its record must be old enough to
//! have expired, and the caller's clock must be before the following tick. So that run can still be
//! repeated after `--forget`, or after an interruption.
//!
//! Only the lock table knows the job and its record, but the table's rules cannot change without a
//! new format version. So the leader first proposes the begin as a *peek*, which skips a recorded
//! run as the begin would, and otherwise changes nothing. If the peek gives no reason to refuse,
//! the leader proposes the real begin. The caller holds the job's key meanwhile, and the table
//! checks that again. Only a caller with a slow clock pays for the second commit.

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
        // A peek has a verdict only if it skips the run, and then that is the reply.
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

/// Returns the seconds by which the caller's clock is behind, if it may be repeating a run.
fn slowness(timing: &CallTiming, peeked: &Change) -> Option<u64> {
    let is_slow = timing.clock? < peeked.slow_before?.0;
    timing
        .clock_behind
        .filter(|_| is_slow && peeked.sticky.is_none())
}
