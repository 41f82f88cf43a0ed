//! The two channels from consensus to the coordinator: the feed and the status.
//!
//! The *feed* is a stream that follows the log. It delivers an *activation*, which begins a leader
//! epoch, and then the outcomes of that epoch's batches, in the order in which they were applied.
//!
//! The *status* is only the latest state of leadership, and may skip intermediate values. The end
//! of an epoch is reported in the status, because a leader that is cut off gets no log entry that
//! would announce it.

use serde::{Deserialize, Serialize};

use support::format_version::{CLAIMS, JOBS, STICKY};
use wire::Level;

use crate::lock_table::{Applied, Lock, Stamp};

/// The period in which one process serves as the leader of one term, beginning when it applies its
/// own first entry. Each epoch of a process has a greater number than the one before.
///
/// An epoch ends when leadership is lost, the term changes, or no quorum has responded within an
/// election timeout. It never resumes, even if the node continues to lead in the same term.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct LeaderEpoch(pub u64);

/// One message of the feed. Messages arrive in log order.
#[derive(Clone, Debug)]
pub enum Feed {
    /// This process may begin to serve. It has applied an entry that it proposed in its own term,
    /// so it knows every earlier stamp, grant and token. The epoch's batches all follow this
    /// message.
    Activated(Activation),
    /// A batch was applied, and `epoch` was the latest to be activated before it.
    Applied {
        /// The epoch that the batch belongs to.
        epoch: LeaderEpoch,
        /// The batch's outcomes.
        applied: Applied,
    },
    /// The log accepts the commands of this format version from here on. Followers get this message
    /// too.
    FormatVersion(u8),
}

/// Returns the highest protocol level whose requests a log of this format version can store.
pub fn level_of(format_version: u8) -> Level {
    // `CLAIMS`, `STICKY` and `JOBS` are the format versions 2, 3 and 4. Later versions add no
    // protocol level.
    match format_version {
        ..CLAIMS => Level::One,
        CLAIMS => Level::Two,
        STICKY => Level::Three,
        JOBS.. => Level::Four,
    }
}

/// The state from which a coordinator begins to serve.
#[derive(Clone, Debug)]
pub struct Activation {
    /// The epoch that begins.
    pub epoch: LeaderEpoch,
    /// The random number that identifies this process. The coordinator puts it into each batch.
    pub origin: u64,
    /// Cluster time of the table.
    pub now: Stamp,
    /// The moment at which this process applied the last entry with the stamp `now`, in nanoseconds
    /// of its monotonic clock.
    ///
    /// The new leader's stamps are at most `now` plus the time since this moment. The entry was
    /// stamped before it was applied, so those stamps never run ahead of real time, and no lease
    /// ends early.
    pub moved_at: u64,
    /// The stamp before which nothing is granted.
    pub quarantine_end: Stamp,
    /// The maximum number of grants. It is replicated, so every leader enforces the same number.
    pub active_keys_max: u32,
    /// Every lock that is held, in order of token.
    pub held: Vec<Lock>,
}

/// The latest state of leadership, as this process sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The node to which clients should send their requests.
    pub leadership: Leadership,
    /// Every epoch up to and including this one has ended. The number never decreases, so a reader
    /// that misses an update still learns of every end.
    pub revoked: LeaderEpoch,
    /// True if the disk is full, and most of the space that the log keeps in reserve is used up.
    /// New acquires are then refused, which leaves the rest for releases and renewals.
    pub disk_low: bool,
}

/// The current leader. Leading is not enough to *serve*: that takes a [`Feed::Activated`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    /// This process follows and knows no leader.
    #[default]
    Unknown,
    /// Another node leads. This is its address for clients, byte for byte as configured.
    Other(String),
    /// This process leads, though it may not be serving. Single mode always reports this.
    Own,
}
