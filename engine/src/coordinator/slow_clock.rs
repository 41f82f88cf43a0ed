//! Refuses to begin a run that a slow clock has named long after it ran.
//!
//! Handles: *a host whose clock is so slow that the record of its tick has expired.* It would
//! repeat a run that the other hosts did. Such a begin is refused if all of these hold:
//!
//! | condition | so that |
//! |---|---|
//! | the caller's clock is behind the leader's | a backfill from a healthy host runs |
//! | the job has succeeded with this tick or a later one | callers that are all slow still run |
//! | the run has no record | a skip stays a skip |
//!
//! Only the lock table knows the last two, and what an entry does there belongs to its format
//! version. So the leader first proposes the begin as a peek, which skips a recorded run as the
//! begin would, and otherwise changes nothing. Unless it then refuses, it proposes the begin
//! itself. The caller holds the job's key meanwhile, and the table checks that again. Only a slow
//! caller pays for the second commit.

use wire::name::SLOW_CLOCK;

use super::options::AttributeRefusal;
use super::run_warnings::span;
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
            if change.verdict.is_none() && !is_forgotten(change));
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
        let behind = span(timing.clock_behind.filter(|_| is_forgotten(change))?);
        let message = format!(
            "this host's clock is {behind} behind the leader's, and names a run that is no newer \
             than the job's last success. Its record may have expired, so it was not started \
             again. Check the time on both"
        );
        Some(AttributeRefusal::new(SLOW_CLOCK, &message))
    }
}

fn is_forgotten(peeked: &Change) -> bool {
    peeked.is_overtaken && peeked.sticky.is_none()
}
