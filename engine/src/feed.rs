//! The news from consensus to the coordinator: the apply stream, and the status.
//!
//! Two ways, because they answer two questions. The *feed* is ordered with the log: an activation
//! and the outcomes after it come exactly as the state machine went through them. The *status* is
//! the newest truth about leadership and may skip what is already history; the end of an epoch is
//! told there because no log entry announces it.

use serde::{Deserialize, Serialize};

use support::format_version::{CLAIMS, JOBS, STICKY};
use wire::Level;

use crate::lock_table::{Applied, Lock, Stamp};

/// One process leading in one term, from its own first entry on. Each new epoch of a process has a
/// greater number. Losing the lead, a new term, or a quorum that was not heard from within an
/// election timeout ends an epoch for good, even when the node goes on (or comes back) in the same
/// term.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct LeaderEpoch(pub u64);

/// One message of the apply stream, in log order.
#[derive(Clone, Debug)]
pub enum Feed {
    /// This process may serve from here on: an entry that it proposed itself in its term has been
    /// applied, so every earlier stamp, lock and token is known. No batch is fed before it.
    Activated(Activation),
    /// A batch was applied while `epoch` was the newest one.
    Applied {
        /// The epoch that the batch belongs to.
        epoch: LeaderEpoch,
        /// The batch's outcomes.
        applied: Applied,
    },
    /// The log takes the commands of this format version from here on. Every node is fed this,
    /// whether it leads or not.
    FormatVersion(u8),
}

/// Returns the level of the protocol whose requests a log of this format version takes.
pub fn level_of(format_version: u8) -> Level {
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
    /// The random number of this process: batches that carry it are its own.
    pub origin: u64,
    /// Cluster time of the table.
    pub now: Stamp,
    /// This process's monotonic clock, in nanoseconds, when it applied the last entry with the
    /// stamp `now`. Cluster time of the new leader is at most `now` plus what has passed since
    /// then: never ahead of real time, so no lease ends early.
    pub moved_at: u64,
    /// The stamp before which nothing is granted.
    pub quarantine_end: Stamp,
    /// The replicated cap on active keys.
    pub active_keys_max: u32,
    /// Every lock that is held, in order of token.
    pub held: Vec<Lock>,
}

/// The newest truth about leadership, as this process sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Where requests belong.
    pub leadership: Leadership,
    /// Every epoch up to and including this one is over. It never goes back, so a reader that
    /// misses intermediate values still learns of each end.
    pub revoked: LeaderEpoch,
    /// The disk is full, and most of what the log has set aside for that is used: nothing that
    /// makes the log grow is to be taken on.
    pub disk_low: bool,
}

/// The leader, by where its clients find it. Only [`Feed::Activated`] says that this process may
/// *serve*.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    /// This process follows and knows no leader.
    #[default]
    Unknown,
    /// Another node leads: its client address, byte for byte as configured.
    Other(String),
    /// This process leads, serving or not. Always so in single mode.
    Own,
}
