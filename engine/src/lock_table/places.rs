//! The limit on sticky grants, records and reservations, each of which takes one *place*. (A
//! reservation keeps room for the record of a run in progress.)
//!
//! Suppose that a shop makes a run for each purchase, and each run leaves a record. The shop could
//! take every place, and leave none for the nightly jobs or for a sticky lock that freezes deploys.
//! A quota does not help if all clients share one identity.
//!
//! So from format version 4 there is a *reserve* of further places beyond [`STICKY_GRANTS_MAX`].
//! The reserve has three equal parts, called *steps* here, of 1,024 places each. The less a request
//! looks like the shop's, the more of the reserve it may use:
//!
//! | request | may use | because |
//! |---|---|---|
//! | a run of a job with 32 records or more | none of the reserve | this is how the shop looks if it uses one job key |
//! | a run of a job without records | one step | the job may be new, but the shop may also use a new job key for each purchase |
//! | a run of a job with a few records | two steps | this is an ordinary recurring job |
//! | a sticky lock | all three | records must never crowd out a lock |
//!
//! The reserve only adds room, so it refuses no request that an earlier format version granted.
//! Changing any of these numbers needs a new format version, because every node must reach the same
//! result when it applies the log.

use support::format_version::JOBS;
use wire::{Key, STICKY_GRANTS_MAX};

use super::grants::Grants;

/// The number of places in each of the reserve's three steps.
const STEP: usize = 1_024;

/// The number of places with the whole reserve.
pub const PLACES_MAX: usize = STICKY_GRANTS_MAX + 3 * STEP;

/// A job with this many records gets none of the reserve. With the default lifetime of records,
/// even a job that runs every 10 s stays below it.
const MANY_RECORDS: usize = 32;

/// Returns the limit on places for a sticky lock, in a log entry of this format version. No request
/// may use more, so it is also the maximum that a table of that version can have.
pub(super) fn for_lock(version: u8) -> usize {
    if version < JOBS {
        STICKY_GRANTS_MAX
    } else {
        PLACES_MAX
    }
}

/// Returns the limit on places for a run of `job`, in a log entry of this format version.
pub(super) fn for_run(version: u8, job: &Key, grants: &Grants) -> usize {
    // Skip counting the job's records if the reserve cannot matter. Before format version 4 there
    // is none. And one command takes at most two places, a reservation and a record, so it needs no
    // reserve while two ordinary places are free.
    if version < JOBS || grants.tenures() + 2 <= STICKY_GRANTS_MAX {
        return STICKY_GRANTS_MAX;
    }
    // The records of a job have the keys `JOB@ID`. Counting stops at `MANY_RECORDS`.
    let prefix = format!("{}@", job.as_str());
    match grants.with_prefix(&prefix).take(MANY_RECORDS).count() {
        0 => STICKY_GRANTS_MAX + STEP,
        MANY_RECORDS => STICKY_GRANTS_MAX,
        _ => STICKY_GRANTS_MAX + 2 * STEP,
    }
}
