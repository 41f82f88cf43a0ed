//! The coordinator's part in the state of jobs. The lock table keeps that state, and there is no
//! mirror of it: this module translates between attributes and commands.

use wire::{Attributes, GRACE_SECONDS_DEFAULT, Key, Level, TIME_MAX, name};

use super::options::Options;
use super::run_warnings::CallTiming;
use super::serving::{RequestKind, Serving, TableRequest};
use crate::lock_table::{Due, DueChange, Lock, Outcome, RunDetails, Verdict, WallTime};

/// The maximum number of retirements without an outcome.
pub const RETIREMENTS_MAX: usize = 256;

impl Serving {
    /// Removes the entry of a job. The operator checks the listing, and so notices a request that
    /// was dropped here or lost in a failover.
    pub(super) fn retire(&mut self, key: Key) {
        if self.level >= Level::Four && self.retirements < RETIREMENTS_MAX {
            self.retirements += 1;
            let kind = RequestKind::Retire;
            self.pending.push_back(TableRequest { key, kind });
        }
    }
}

/// Returns the details of a step that has arrived at the wall time `unix_ms`.
pub(super) fn run_details(options: &Options, unix_ms: u64) -> RunDetails {
    RunDetails {
        at: Some(WallTime((unix_ms / 1_000).min(TIME_MAX))),
        due: match options.due {
            Some(at) => DueChange::Set(Due {
                at: WallTime(at),
                grace_seconds: options.grace.unwrap_or(GRACE_SECONDS_DEFAULT),
            }),
            None if options.flags.wants_details => DueChange::Keep,
            // A client of level 3 cannot move the due time on, so its job would stay overdue.
            None => DueChange::Remove,
        },
        max_attempts: options.max_attempts.unwrap_or(1),
        outcome: options.outcome,
        retry: options.retry,
    }
}

/// Returns the attributes of the reply to a step.
pub(super) fn run_attributes(outcome: &Outcome, timing: &CallTiming) -> Attributes {
    let mut attributes = Attributes::default();
    let Outcome::Changed(Ok(change)) = outcome else {
        return attributes;
    };
    if let Some(Verdict::Work {
        attempt,
        last_success,
    }) = &change.verdict
    {
        attributes = attributes.with(name::ATTEMPT, attempt);
        if let Some(id) = last_success {
            // An id comes from a snapshot too, so an invalid one is left out rather than trusted.
            let _ = attributes.push(name::LAST_SUCCESS, id);
        }
    } else if let Some(outcome) = change.sticky.as_ref().and_then(Lock::outcome) {
        attributes = attributes.with(name::OUTCOME, outcome);
    }
    if let Some(warning) = timing.warning(change) {
        // It may quote an id, too.
        let _ = attributes.push(name::WARNING, &warning.replace(char::is_control, " "));
    }
    attributes
}
