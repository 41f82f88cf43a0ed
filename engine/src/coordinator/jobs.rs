//! Translates between the attributes of a run's steps and the lock table's commands and outcomes,
//! and passes on requests to retire a job. The state of jobs is only in the table, and has no
//! mirror.

use wire::{Attributes, GRACE_SECONDS_DEFAULT, Key, Level, TIME_MAX, name};

use super::options::Options;
use super::run_warnings::CallTiming;
use super::serving::{RequestKind, Serving, TableRequest};
use crate::lock_table::{Due, DueChange, Lock, Outcome, RunDetails, Verdict, WallTime};

/// The maximum number of requests to retire a job that may await their outcomes.
pub const RETIREMENTS_MAX: usize = 256;

impl Serving {
    /// Proposes to remove a job's entry. There is no reply: the operator checks the listing, and so
    /// notices if the request was dropped here or lost in a failover.
    pub(super) fn retire(&mut self, key: Key) {
        // The command, like the entries, exists only from format version 4.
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
            // A client of level 3 cannot advance the due time, so its job would stay overdue.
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
            // The id may come from a snapshot. If it is not a valid attribute, leave it out instead
            // of panicking.
            let _ = attributes.push(name::LAST_SUCCESS, id);
        }
    } else if let Some(outcome) = change.sticky.as_ref().and_then(Lock::outcome) {
        attributes = attributes.with(name::OUTCOME, outcome);
    }
    if let Some(warning) = timing.warning(change) {
        // A warning may quote such an id, too.
        let _ = attributes.push(name::WARNING, &warning.replace(char::is_control, " "));
    }
    attributes
}
