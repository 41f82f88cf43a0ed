//! The answer of `GET /v1/locks`.

use std::fmt;
use std::net::SocketAddr;

use engine::coordinator::{InspectedWaiter, Inspection};
use engine::identity::Requester;
use engine::lock_table::{Listed, Listing};
use serde::{Deserialize, Serialize};

/// Number of locks that are listed unless the request says otherwise.
pub const LOCKS_DEFAULT: usize = 100;

/// Most locks that are listed.
pub const LOCKS_MAX: usize = 1000;

const NANOS_PER_MS: u64 = 1_000_000;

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
    /// Time since the grant was made, in milliseconds.
    pub held_ms: u64,
    /// Time until the grant ends, in milliseconds, as far as this node knows.
    pub remaining_ms: u64,
    /// Number of acquires that queue for it on this node; only the leader has any.
    pub waiters: u64,
    /// The client that got the grant; null unless this node made it and has led ever since.
    pub holder: Option<ListedClient>,
    /// The first waiters, in the order in which they are served.
    pub queue: Vec<ListedWaiter>,
}

/// A client that holds a lock or waits for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedClient {
    /// The name of its identity.
    pub identity: String,
    /// Its end of the connection on which it asked.
    pub address: SocketAddr,
}

/// An acquire in the queue of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedWaiter {
    /// The client that waits.
    #[serde(flatten)]
    pub client: ListedClient,
    /// Time since it asked, in milliseconds.
    pub waited_ms: u64,
    /// Time until its wait is over, in milliseconds.
    pub remaining_ms: u64,
}

impl fmt::Display for ListedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.identity.escape_debug(), self.address)
    }
}

/// Combines the listing of the lock table with the coordinator's facts about each lock.
pub(super) fn locks(listing: Listing, inspections: &[Inspection]) -> Locks {
    let listed = |(listed, inspection): (Listed, &Inspection)| {
        let remaining = listed.lock.grant.deadline.0.saturating_sub(listing.now.0);
        ListedLock {
            key: listed.lock.key.as_str().to_owned(),
            token: listed.lock.grant.token.get(),
            lease_seconds: listed.lease.seconds().into(),
            held_ms: listed.lease.nanos().saturating_sub(remaining) / NANOS_PER_MS,
            remaining_ms: remaining / NANOS_PER_MS,
            waiters: inspection.waiters as u64,
            holder: inspection.holder.as_deref().map(client),
            queue: inspection.queue.iter().map(waiter).collect(),
        }
    };
    let locks = listing.locks.into_iter().zip(inspections).map(listed);
    Locks {
        locks: locks.collect(),
        more: listing.more,
    }
}

fn client(requester: &Requester) -> ListedClient {
    ListedClient {
        identity: requester.identity.name.to_string(),
        address: requester.address,
    }
}

fn waiter(waiter: &InspectedWaiter) -> ListedWaiter {
    ListedWaiter {
        client: client(&waiter.requester),
        waited_ms: waiter.waited / NANOS_PER_MS,
        remaining_ms: waiter.remaining / NANOS_PER_MS,
    }
}
