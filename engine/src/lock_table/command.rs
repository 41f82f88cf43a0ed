//! The replicated vocabulary: what the log says, and what the lock table answers.

use serde::{Deserialize, Serialize};
use wire::{Key, Lease, Token};

/// Cluster time: nanoseconds from 0, carried by log entries. Never a wall clock.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Stamp(pub u64);

/// The unit of replication: commands that one process hands to the log together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// A random number of the proposing process, new at every start. Only that very process acts
    /// on the outcomes.
    pub origin: u64,
    /// Counts the batches of one origin, from 1.
    pub sequence: u64,
    /// Cluster time when the last command was in the batch.
    pub stamp: Stamp,
    /// Applied in order, after `stamp` has moved the clock and ended what was due.
    pub commands: Vec<Command>,
}

/// One request to the lock table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Grant `key` for `lease` if it is free.
    Acquire {
        /// The lock's name.
        key: Key,
        /// How long the grant would last.
        lease: Lease,
    },
    /// Free `key` if `token` is its current token; then, if the key is free (whether this release
    /// freed it or not) and `next` is there, grant it at once to the first waiter.
    Release {
        /// The lock's name.
        key: Key,
        /// Which grant to end.
        token: Token,
        /// The first waiter's lease: makes a hand-over one commit instead of two.
        next: Option<Lease>,
    },
}

/// The protection of a cluster against the grants of an earlier one, which it does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenFloor {
    /// Every new token is greater than this one.
    pub token: u64,
    /// The time without grants in which the earlier cluster's leases end.
    pub quarantine_seconds: u8,
}

/// A lock given out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The grant's fencing token.
    pub token: Token,
    /// When the grant ends by itself.
    pub deadline: Stamp,
}

/// A held key, as the table keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Held {
    /// Token and deadline.
    pub(super) grant: Grant,
    /// How long the grant lasts from when it was made.
    pub(super) lease: Lease,
}

/// The outcome of an attempt to take a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The key was free and is now held under this grant.
    Granted(Grant),
    /// The key is held, under this grant.
    Held(Grant),
    /// The cap on active keys is reached and this would be a new one.
    KeysFull,
    /// Holders of an earlier cluster may still be at work; see [`TokenFloor`].
    Quarantined,
    /// The token counter has come to its end, or the batch's stamp is beyond
    /// [`STAMP_MAX`](super::STAMP_MAX): nothing can be granted any more.
    TokensExhausted,
}

/// The answer to one command. Expected refusals are data, the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// To an acquire.
    Acquired(Attempt),
    /// To a release whose token was the key's current one; `next` is there if the command's was.
    Released {
        /// The outcome of the first waiter's attempt.
        next: Option<Attempt>,
    },
    /// To a release with any other token; `next` is there if the command's was.
    NotCurrent {
        /// The outcome of the first waiter's attempt.
        next: Option<Attempt>,
    },
}

impl Outcome {
    /// The end of the acquire in the command, if there was one.
    pub fn attempt(self) -> Option<Attempt> {
        match self {
            Self::Acquired(attempt) => Some(attempt),
            Self::Released { next } | Self::NotCurrent { next } => next,
        }
    }

    /// True if the command was a release and freed its key.
    pub fn is_released(self) -> bool {
        matches!(self, Self::Released { .. })
    }
}

/// A lock that is held, or that has just ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The lock's name.
    pub key: Key,
    /// The grant that it is (was) held under.
    pub grant: Grant,
}

/// A held lock as people look at it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Key, token and deadline.
    pub lock: Lock,
    /// How long the grant lasts from when it was made.
    pub lease: Lease,
}

/// Some of the held locks, in order of key, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// Cluster time of that moment.
    pub now: Stamp,
    /// The locks.
    pub locks: Vec<Listed>,
    /// True if there are more that were asked for.
    pub more: bool,
}

/// A lock table at one moment, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Cluster time.
    pub now: Stamp,
    /// How many keys are held.
    pub active_keys: usize,
    /// How many grants were ever made, which is also the newest token.
    pub tokens_granted: u64,
    /// Equal for equal tables.
    pub state_hash: u64,
}

/// The result of applying one [`Batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// From the batch.
    pub origin: u64,
    /// From the batch.
    pub sequence: u64,
    /// Cluster time after the batch: the greatest stamp so far.
    pub now: Stamp,
    /// Locks that ended by their lease, before the first command, in order of (deadline, token).
    pub ended: Vec<Lock>,
    /// One per command, in order.
    pub outcomes: Vec<Outcome>,
}
