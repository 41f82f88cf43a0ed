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
    /// An acquire or a renewal has promised the lock `until` then. The key has `limit` permits.
    Held { token: u64, until: u64, limit: u16 },
    /// A renewal that was `called` then found that the name does not hold the key.
    Lost { called: u64 },
    /// A release is about to be sent. Without a token it ends any grant of the name.
    Releasing { token: Option<u64> },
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
    /// The runner's call returned with success, or another call was skipped for its record.
    /// `is_finished` is false for the record that is written before the work.
    Recorded { is_finished: bool },
}
