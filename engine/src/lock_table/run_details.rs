//! The fields that format version 4 adds to the steps of a run: the leader's wall time, the job's
//! due time, the limit on attempts, and the outcome. Their rules are in `runs` and `jobs`.

use serde::{Deserialize, Serialize};
use wire::RunOutcome;

/// Seconds since 1970, on a caller's or a leader's wall clock. It dates and orders runs, but never
/// affects a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WallTime(pub u64);

/// The time at which a job's next run must begin. If none has begun by `at` plus the grace, the job
/// is shown as overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Due {
    /// The next time in the job's schedule, or the end of its next period.
    pub at: WallTime,
    /// How late the run may be.
    pub grace_seconds: u32,
}

/// The effect of a step on its job's due time. The log stores a variant by its position, so never
/// reorder them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DueChange {
    /// Leave the due time as it is. The caller could have sent one, but has none, as for a run that
    /// is started by hand.
    Keep,
    /// Remove the due time, if the caller runs the job. This is for an old client that cannot send
    /// due times. Such a client would never advance the stored time, so the job would falsely be
    /// shown as overdue.
    Remove,
    /// Set the due time to this one.
    Set(Due),
}

/// The attributes of a step, and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunDetails {
    /// The leader's wall clock when the step arrived. An entry of format version 3 does not have
    /// it.
    pub at: Option<WallTime>,
    /// The effect on the job's due time.
    pub due: DueChange,
    /// The number of attempts that the caller allows. It applies only to `BeginAtMostOnce`, the
    /// begin that writes the record before the work, and so can count attempts.
    pub max_attempts: u16,
    /// For a finish: the outcome. If it is `None`, the outcome is read from the end of the record's
    /// label, such as `web:1 ok`.
    pub outcome: Option<RunOutcome>,
    /// For a finish: true if the next caller should try the failed run again.
    pub retry: bool,
}

impl RunDetails {
    /// The details that are assumed for a step that has none, as from a client of protocol level 3.
    pub const LEVEL_3: Self = Self {
        at: None,
        due: DueChange::Remove,
        max_attempts: 1,
        outcome: None,
        retry: false,
    };
}

/// The fields of a record besides its label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Recorded {
    pub(super) outcome: RunOutcome,
    /// The number of attempts that have begun under this record.
    pub(super) attempts: u16,
    /// The maximum number of attempts, as the first runner set it. A finish that does not ask for a
    /// retry lowers it to `attempts`, so that no further attempt can begin.
    pub(super) attempts_max: u16,
}

/// The meaning of a step for its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The caller is to do the work.
    Work {
        /// The number of this attempt, from 1.
        attempt: u32,
        /// The id of the job's last successful run, if one is known.
        last_success: Option<String>,
    },
    /// The run has a record, so the caller skips it.
    Skip,
    /// The run has ended, and the job's grant with it.
    Ended {
        /// `Ok` or `Failed`.
        outcome: RunOutcome,
        /// The number of the attempt, from 1.
        attempt: u32,
    },
}
