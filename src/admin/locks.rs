//! The answer of `GET /v1/locks`.

use engine::lock_table::Listing;
use serde::{Deserialize, Serialize};

/// Number of locks that are listed unless the request says otherwise.
pub const LOCKS_DEFAULT: usize = 100;

/// Most locks that are listed.
pub const LOCKS_MAX: usize = 1000;

/// Some of the held locks, in order of key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locks {
    /// The locks.
    pub locks: Vec<ListedLock>,
    /// True if more locks have the same prefix.
    pub more: bool,
}

/// A held lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedLock {
    /// The name of the lock.
    pub key: String,
    /// The grant's token. Readers of JSON that keep numbers as floating point round it above 2^53.
    pub token: u64,
    /// Duration of the grant from when it was made, in seconds.
    pub lease_seconds: u64,
    /// Time until the grant ends, in milliseconds, as far as this node knows.
    pub remaining_ms: u64,
    /// Number of acquires that queue for it on this node; only the leader has any.
    pub waiters: u64,
}

/// Combines the listing of the lock table with the coordinator's numbers of waiters.
pub(super) fn locks(listing: Listing, waiters: &[usize]) -> Locks {
    let now = listing.now;
    let listed = |(listed, waiters): (engine::lock_table::Listed, &usize)| ListedLock {
        key: listed.lock.key.as_str().to_owned(),
        token: listed.lock.grant.token.get(),
        lease_seconds: listed.lease.seconds().into(),
        remaining_ms: listed.lock.grant.deadline.0.saturating_sub(now.0) / 1_000_000,
        waiters: *waiters as u64,
    };
    Locks {
        locks: listing.locks.into_iter().zip(waiters).map(listed).collect(),
        more: listing.more,
    }
}
