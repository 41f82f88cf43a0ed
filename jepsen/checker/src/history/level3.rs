//! The events of sticky locks and of jobs that run once.
//!
//! Each call of the official client is several requests that its caller cannot see. So these are
//! no [`Operation`](super::Operation)s: they have keys and checkers of their own.

use serde::{Deserialize, Serialize};

use super::name::Name;

/// How long the record of a run is kept, in seconds.
pub const REMEMBER_SECONDS: u64 = 3600;

/// Something that a caller did or learned about a key with sticky locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StickyEvent {
    pub key: Name,
    /// Empty for an ordinary lock.
    pub holder: Name,
    pub step: StickyStep,
}

/// The kinds of [`StickyEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StickyStep {
    /// An acquire or a renewal that was `called` then has promised the lock `until` then. An
    /// acquire has also promised that the key has at most `limit` holders.
    Held {
        called: u64,
        token: u64,
        until: u64,
        limit: Option<u16>,
    },
    /// An acquire that was `called` then found that the name has a grant with a greater `limit`.
    Refused { called: u64, limit: u16 },
    /// A renewal that was `called` then found that the name does not hold the key.
    Lost { called: u64 },
    /// A release is about to be called. Without a token it ends whichever grant the name has.
    Releasing { token: Option<u64> },
    /// A release has an answer, so its grant has ended. A caller that gives no token must be the
    /// only one with its name, and make one call at a time.
    Released { token: Option<u64> },
}

/// Something that a caller did or learned about the run of one period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnceEvent {
    pub job: Name,
    pub at_most_once: bool,
    pub period: u64,
    /// The label of the call that the step is about. No two calls have the same.
    pub runner: Name,
    pub step: OnceStep,
}

/// The kinds of [`OnceEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnceStep {
    /// The work began under this token.
    Started { token: u64 },
    /// The work came to its end. Its ticket was valid until `held_until`; 0 if it had expired.
    Worked { token: u64, held_until: u64 },
    /// The work returned before the lost signal, with so many nanoseconds of its lease left.
    Finishing { lease_left: u64 },
    /// The runner's call failed after that, because the cluster did not record the run.
    Unrecorded,
    /// The runner's call returned with success, or another call was skipped for its record.
    /// `is_finished` is false for the record that is written before the work.
    Recorded { is_finished: bool },
}
