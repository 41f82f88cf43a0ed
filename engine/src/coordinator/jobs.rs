//! The coordinator's part in jobs.
//!
//! The begin and the finish of a run are its *steps*. A step and its reply can carry *attributes*,
//! which are optional named values. This module translates a step's attributes into fields of the
//! lock table's command, and the outcome into attributes of the reply.
//!
//! It also passes on an operator's request to *retire* a job, which removes the job's entry.
//!
//! The state of jobs is only in the table. The coordinator keeps no copy.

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
        // Job entries and `Retire` exist only from format version 4, which protocol level 4
        // implies.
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
            // The client has sent other attributes, so it has left out the due time on purpose, as
            // for a run that is started by hand. Keep the job's due time.
            None if options.flags.wants_details => DueChange::Keep,
            // A client that sends no attributes (protocol level 3) cannot advance the due time.
            // Remove the due time, or the job would be reported as overdue although it runs.
            None => DueChange::Remove,
        },
        // Only `BeginAtMostOnce` limits attempts. It allows one, unless the caller asks for more.
        max_attempts: options.max_attempts.unwrap_or(1),
        outcome: options.outcome,
        retry: options.retry,
    }
}

/// Returns the attributes of the reply to a step. A caller that is to do the work gets its attempt
/// number and the id of the last successful run. Any other caller gets the outcome in the run's
/// record, if there is one. Either may also get a warning about its clock or schedule.
pub(super) fn run_attributes(outcome: &Outcome, timing: &CallTiming) -> Attributes {
    let mut attributes = Attributes::default();
    // A step that was refused has nothing to report.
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
            // The id may come from a snapshot, so it is not certain to be a valid attribute value.
            // `with` would panic on an invalid one. `push` returns an error, and the reply simply
            // goes without the attribute.
            let _ = attributes.push(name::LAST_SUCCESS, id);
        }
    } else if let Some(outcome) = change.sticky.as_ref().and_then(Lock::outcome) {
        attributes = attributes.with(name::OUTCOME, outcome);
    }
    if let Some(warning) = timing.warning(change) {
        // A warning may quote the id of a run, so it may be an invalid value too. The reply then
        // goes without the warning.
        let _ = attributes.push(name::WARNING, &warning.replace(char::is_control, " "));
    }
    attributes
}
