//! The limit on sticky grants, records and reservations, each of which takes one *place*.
//!
//! A program that makes a run for each order could take every place, and leave none for the nightly
//! jobs or a deploy freeze. A quota does not help if all clients share one identity. So from format
//! version 4 there is a reserve beyond [`STICKY_GRANTS_MAX`], in three equal steps:
//!
//! | request | may use | because |
//! |---|---|---|
//! | a run of a job with many records | none of the reserve | this is such a program |
//! | a run of a job without records | one step | the job may be new, or the program may make a key for each order |
//! | a run of a job with a few records | two steps | this is a recurring job |
//! | a sticky lock | all three | records must never crowd out a lock |
//!
//! The reserve only adds room, so no request is refused that an earlier format version granted.
//! Replicas apply these numbers, so other values need a new format version.

use support::format_version::JOBS;
use wire::{Key, STICKY_GRANTS_MAX};

use super::grants::Grants;

const STEP: usize = 1_024;

/// The number of places with the whole reserve.
pub const PLACES_MAX: usize = STICKY_GRANTS_MAX + 3 * STEP;

/// The number of records that counts as many. With the default lifetime of records, even a job that
/// runs every 10 s stays below it.
const MANY_RECORDS: usize = 32;

/// Returns the limit on places for a sticky lock, in an entry of this format version. It is also
/// the maximum for any table of that version.
pub(super) fn for_lock(version: u8) -> usize {
    if version < JOBS {
        STICKY_GRANTS_MAX
    } else {
        PLACES_MAX
    }
}

/// Returns the limit for a run of `job` in an entry of this format version.
pub(super) fn for_run(version: u8, job: &Key, grants: &Grants) -> usize {
    // One command takes at most two places, so skip counting the job's records unless it could
    // reach the reserve.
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
