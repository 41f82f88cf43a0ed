//! Identities: the names under which clients authenticate, with their rights and quotas.
//!
//! Rights apply to key prefixes, not to individual grants. So a check needs only the request and
//! the identity, and a new leader reaches the same result without any replicated state.
//!
//! An identity may also have a *maximum hold*: the longest time for which it may keep one lock,
//! renewals included.

use std::net::SocketAddr;
use std::sync::Arc;

use serde::Deserialize;
use wire::{Lease, StickyLease};

/// The name of all clients of a server that has no named identities.
pub const DEFAULT_NAME: &str = "default";

/// The longest name of an identity, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// A kind of request that an identity may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Right {
    /// To acquire and renew locks.
    Acquire,
    /// To release locks by their tokens or claims.
    Release,
    /// To watch keys, and to read status and locks at the admin endpoint.
    Read,
    /// To release locks at the admin endpoint, without their holders.
    ForceRelease,
    /// To change the membership and to transfer leadership.
    Members,
    /// To hold sticky locks, and to keep the records of runs, for more than 250 s, which is the
    /// longest ordinary lease.
    Sticky,
    /// To queue ahead of ordinary waiters, which can starve them.
    Urgent,
}

/// The limits of one identity, over all its sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The maximum number of keys that it holds or waits for. Each grant of a shared key counts as
    /// one key.
    pub keys_max: usize,
    /// The maximum number of its acquires that are queued as waiters.
    pub waiters_max: usize,
}

impl Quota {
    /// Returns true if at least one of its limits is set. A limit that is not set is `usize::MAX`.
    pub(crate) fn is_limited(self) -> bool {
        self.keys_max.min(self.waiters_max) < usize::MAX
    }
}

/// A name, with its rights and limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name in logs, listings and metrics.
    pub name: Arc<str>,
    /// The rights apply to keys that begin with one of these. The empty prefix matches every key.
    pub prefixes: Vec<String>,
    /// The kinds of request that it may make.
    pub rights: Vec<Right>,
    /// Its quota. Without one, its keys and waiters are not counted at all.
    pub quota: Option<Quota>,
    /// Its maximum hold, in seconds. `None` if it may renew a lock for ever.
    pub hold_seconds_max: Option<u32>,
}

impl Identity {
    /// Returns an identity with all rights for all keys, and without a quota.
    pub fn unrestricted(name: &str) -> Self {
        use Right::{Acquire, ForceRelease, Members, Read, Release, Sticky, Urgent};
        Self {
            name: name.into(),
            prefixes: vec![String::new()],
            rights: vec![
                Acquire,
                Release,
                Read,
                ForceRelease,
                Members,
                Sticky,
                Urgent,
            ],
            quota: None,
            hold_seconds_max: None,
        }
    }

    /// Returns the name under which its keys and waiters are counted, or `None` without a quota.
    pub(crate) fn charged_name(&self) -> Option<&str> {
        self.quota.map(|_| &*self.name)
    }

    /// Checks a request that needs `right` and names no key.
    pub fn check_right(&self, right: Right) -> Result<(), Denial> {
        let has_right = self.rights.contains(&right);
        has_right.then_some(()).ok_or(Denial::Right)
    }

    /// Checks a request that needs `right` for `key`, or for all keys that begin with `key`.
    pub fn check(&self, right: Right, key: &str) -> Result<(), Denial> {
        self.check_right(right)?;
        let is_covered = self.prefixes.iter().any(|prefix| key.starts_with(prefix));
        is_covered.then_some(()).ok_or(Denial::Prefix)
    }

    /// Checks an acquire. A lease above the maximum hold is refused, not shortened, because the
    /// client counts on the lease that it asked for.
    pub fn check_acquire(&self, key: &str, lease: Lease) -> Result<(), Denial> {
        self.check(Right::Acquire, key)?;
        let is_within = |max| u32::from(lease.seconds()) <= max;
        let is_allowed = self.hold_seconds_max.is_none_or(is_within);
        is_allowed.then_some(()).ok_or(Denial::Hold)
    }

    /// Checks the lease of a sticky lock. A lease that is longer than any ordinary one needs
    /// [`Right::Sticky`]. As in an acquire, a lease above the maximum hold is refused, not
    /// shortened.
    pub(crate) fn check_sticky(&self, lease: StickyLease) -> Result<(), Denial> {
        if lease.is_long() {
            self.check_right(Right::Sticky)?;
        }
        // A lease that never ends has no `seconds`, and exceeds every maximum hold.
        let is_within = |max| lease.seconds().is_some_and(|seconds| seconds <= max);
        let is_allowed = self.hold_seconds_max.is_none_or(is_within);
        is_allowed.then_some(()).ok_or(Denial::Hold)
    }
}

/// The reason why an identity may not do what it asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial {
    /// It does not have the right.
    Right,
    /// The key begins with none of its prefixes.
    Prefix,
    /// It has reached its quota of keys.
    Keys,
    /// It has reached its quota of waiters. This reason is also given for an acquire without a
    /// wait, if the identity has too many acquires in flight. That limit has no setting of its own.
    Waiters,
    /// The lease is longer than its maximum hold.
    Hold,
}

impl Denial {
    /// All reasons, in the order of their declaration.
    pub const ALL: [Self; 5] = [
        Self::Right,
        Self::Prefix,
        Self::Keys,
        Self::Waiters,
        Self::Hold,
    ];

    /// Returns the field of the identities file that forbids the request.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Right => "rights",
            Self::Prefix => "prefixes",
            Self::Keys => "max_keys",
            Self::Waiters => "max_waiters",
            Self::Hold => "max_hold_seconds",
        }
    }
}

/// The client of a session. The session's waiters and grants share this value, and may outlive the
/// session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The identity as which the client has authenticated.
    pub identity: Arc<Identity>,
    /// The client's address.
    pub address: SocketAddr,
}
