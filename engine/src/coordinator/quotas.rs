//! The keys and waiters of each identity that has a [quota](crate::identity::Quota).
//!
//! Fault answered: one client that takes all keys, or all places in queues, from the others. As in
//! [`admission`](super::admission), an acquire takes its places when it arrives. So a key counts
//! from the identity's first acquire for it until the identity neither holds it nor asks for it,
//! and neither a burst nor waiters that are granted later can pass the limit.
//!
//! Identities are told apart by name, so the counts stay when a quota is changed. Grants from
//! before this epoch have no known holder and count for no identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use wire::Key;

use super::admission::CountedAs;
use crate::identity::{Denial, Identity};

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
}

#[derive(Clone, Debug, Default)]
struct Claims {
    /// The number of claims for each key; never 0.
    keys: BTreeMap<Key, usize>,
    waiters: usize,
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

    /// Counts a claim.
    pub(super) fn add(&mut self, identity: &Identity, key: &Key, claim: Claim) {
        if identity.quota.is_none() {
            return;
        }
        let claims = self.0.entry(Arc::clone(&identity.name)).or_default();
        *claims.keys.entry(key.clone()).or_default() += 1;
        claims.waiters += usize::from(claim.is_waiter());
    }

    /// Takes back a claim that was added with the same arguments.
    pub(super) fn remove(&mut self, identity: &Identity, key: &Key, claim: Claim) {
        if identity.quota.is_none() {
            return;
        }
        let claims = self.0.get_mut(&identity.name).expect("it was added");
        claims.waiters -= usize::from(claim.is_waiter());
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
