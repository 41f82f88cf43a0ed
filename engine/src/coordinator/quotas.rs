//! The keys and waiters of each identity that has a [quota](crate::identity::Quota).
//!
//! Fault answered: one client that takes all keys, or all places in queues, from the others. As in
//! [`admission`](super::admission), an acquire takes its places when it arrives. So a key counts
//! from the identity's first acquire for it until the identity neither holds it nor asks for it,
//! and neither a burst nor waiters that are granted later can pass the limit.
//!
//! An acquire without a wait that finds its key taken is no waiter and needs no further key, yet it
//! holds a place among the acquires in flight until its `T` is confirmed. A flood of those would
//! close that gate for all identities, so they have a bound too: [`Quotas::check_try`].
//!
//! Identities are told apart by name, so the counts stay when a quota is changed. Grants from
//! before this epoch have no known holder and count for no identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use wire::Key;

use super::admission::CountedAs;
use crate::identity::{Denial, Identity};

/// Acquires in flight up to which even the smallest quota admits a try. Hosts that share an
/// identity and try one key at the same moment must learn that it is held, not that they are over a
/// limit.
const TRIES_MIN: usize = 32;

/// The same for the largest quota: a quarter of what a server allows for all identities together.
const TRIES_MAX: usize = 1024;

/// The part of its quota that an identity uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaUsage {
    /// Keys that it holds or asks for.
    pub keys: usize,
    /// Its acquires that are counted as waiters.
    pub waiters: usize,
}

/// A reason for which a key counts for an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    Acquire(CountedAs),
    Grant,
}

impl Claim {
    fn is_waiter(self) -> bool {
        self == Self::Acquire(CountedAs::Waiter)
    }

    fn is_in_flight(self) -> bool {
        self == Self::Acquire(CountedAs::InFlight)
    }
}

#[derive(Clone, Debug, Default)]
struct Claims {
    /// The number of claims for each key; never 0.
    keys: BTreeMap<Key, usize>,
    waiters: usize,
    in_flight: usize,
}

/// The claims of all identities, by name. Bounded by the grants and the unanswered acquires.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas(BTreeMap<Arc<str>, Claims>);

impl Quotas {
    /// Checks that the quota of `identity` has room for one more claim.
    pub(super) fn check(&self, identity: &Identity, key: &Key, claim: Claim) -> Result<(), Denial> {
        let Some(quota) = identity.quota else {
            return Ok(());
        };
        let none = Claims::default();
        let claims = self.0.get(&identity.name).unwrap_or(&none);
        if claims.keys.len() >= quota.keys_max && !claims.keys.contains_key(key) {
            Err(Denial::Keys)
        } else if claim.is_waiter() && claims.waiters >= quota.waiters_max {
            Err(Denial::Waiters)
        } else {
            Ok(())
        }
    }

    /// Checks that `identity` may queue one more acquire without a wait behind a holder or another
    /// acquire. It may have as many acquires in flight as its quota has keys and waiters, within
    /// [`TRIES_MIN`] and [`TRIES_MAX`].
    pub(super) fn check_try(&self, identity: &Identity) -> Result<(), Denial> {
        let Some(quota) = identity.quota.filter(|quota| quota.is_limited()) else {
            return Ok(());
        };
        let allowed = quota.keys_max.saturating_add(quota.waiters_max);
        let claims = self.0.get(&identity.name);
        let in_flight = claims.map_or(0, |claims| claims.in_flight);
        let has_room = in_flight < allowed.clamp(TRIES_MIN, TRIES_MAX);
        has_room.then_some(()).ok_or(Denial::Waiters)
    }

    /// Counts a claim.
    pub(super) fn add(&mut self, identity: &Identity, key: &Key, claim: Claim) {
        if identity.quota.is_none() {
            return;
        }
        let claims = self.0.entry(Arc::clone(&identity.name)).or_default();
        *claims.keys.entry(key.clone()).or_default() += 1;
        claims.waiters += usize::from(claim.is_waiter());
        claims.in_flight += usize::from(claim.is_in_flight());
    }

    /// Takes back a claim that was added with the same arguments.
    pub(super) fn remove(&mut self, identity: &Identity, key: &Key, claim: Claim) {
        if identity.quota.is_none() {
            return;
        }
        let claims = self.0.get_mut(&identity.name).expect("it was added");
        claims.waiters -= usize::from(claim.is_waiter());
        claims.in_flight -= usize::from(claim.is_in_flight());
        let count = claims.keys.get_mut(key).expect("it was added");
        *count -= 1;
        if *count == 0 {
            claims.keys.remove(key);
        }
        if claims.keys.is_empty() {
            self.0.remove(&identity.name);
        }
    }

    /// Returns the usage of the identity with this name.
    pub(super) fn usage(&self, name: &str) -> QuotaUsage {
        let usage = self.0.get(name).map(|claims| QuotaUsage {
            keys: claims.keys.len(),
            waiters: claims.waiters,
        });
        usage.unwrap_or_default()
    }
}
