//! How many of the places for sticky grants, records and reservations a command may fill.
//!
//! Handles: one program that gives each order a run of its own, and so takes every place from the
//! nightly jobs and the deploy freeze. A quota does not help if all clients share one identity. So
//! there is a reserve beyond [`STICKY_GRANTS_MAX`], in three equal steps:
//!
//! | may fill | because |
//! |---|---|
//! | no step | a job with many records is such a program |
//! | the first | a job without a record may be new, or one of a program that makes a key for each order |
//! | the first two | a job with a few records recurs |
//! | all three | a sticky lock never competes with records |
//!
//! The reserve only adds room, so no request is refused that an earlier format version granted.
//! Replicas apply these numbers, so other values need a new format version.

use support::format_version::JOBS;
use wire::{Key, STICKY_GRANTS_MAX};

use super::grants::Grants;

const STEP: usize = 1_024;

/// The number of places with the whole reserve.
pub const PLACES_MAX: usize = STICKY_GRANTS_MAX + 3 * STEP;

/// A job that runs every 10 s stays below this with the default lifetime of its records.
const MANY_RECORDS: usize = 32;

/// Returns the limit for a sticky lock in an entry of this format version. No table of that version
/// has more.
pub(super) fn for_lock(version: u8) -> usize {
    if version < JOBS {
        STICKY_GRANTS_MAX
    } else {
        PLACES_MAX
    }
}

/// Returns the limit for a run of `job` in an entry of this format version.
pub(super) fn for_run(version: u8, job: &Key, grants: &Grants) -> usize {
    // A step adds at most two, so the records need no counting until the reserve is that near.
    if version < JOBS || grants.tenures() + 2 <= STICKY_GRANTS_MAX {
        return STICKY_GRANTS_MAX;
    }
    let prefix = format!("{}@", job.as_str());
    match grants.with_prefix(&prefix).take(MANY_RECORDS).count() {
        0 => STICKY_GRANTS_MAX + STEP,
        MANY_RECORDS => STICKY_GRANTS_MAX,
        _ => STICKY_GRANTS_MAX + 2 * STEP,
    }
}
