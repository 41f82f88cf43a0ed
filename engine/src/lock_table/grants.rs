//! The grants of a lock table by key, with their number and their hash. All changes go through
//! here, so the three always agree.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use wire::{Key, Token};

use super::command::{Held, Stamp};
use super::fingerprint::Fingerprint;
use crate::few::Few;

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(super) struct Grants {
    /// Every key that is held, with its grants in order of token. Ordered, so that walking it is
    /// the same on every node. The largest limit bounds each list, and so each search in it.
    keys: BTreeMap<Key, Few<Held>>,
    count: usize,
    /// The number of those that have a tenure.
    tenures: usize,
    fingerprint: Fingerprint,
}

impl Grants {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Returns the number of sticky grants, records and reservations.
    pub(super) fn tenures(&self) -> usize {
        self.tenures
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// Returns the grants of `key`, in order of token.
    pub(super) fn of(&self, key: &Key) -> &[Held] {
        self.keys.get(key).map_or(&[], |grants| grants)
    }

    /// Returns the deadline of the grant `token`, if it is current.
    pub(super) fn deadline(&self, key: &Key, token: Token) -> Option<Stamp> {
        let grants = self.of(key);
        let at = grants.binary_search_by_key(&token, |held| held.grant.token);
        Some(grants[at.ok()?].grant.deadline)
    }

    /// Returns the grants of all keys that begin with `prefix`, in order of key and token.
    pub(super) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&Key, &Held)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.keys
            .range::<str, _>(from)
            .take_while(move |(key, _)| key.as_str().starts_with(prefix))
            .flat_map(|(key, grants)| grants.iter().map(move |held| (key, held)))
    }

    /// Adds a grant whose token is greater than all others of its key.
    pub(super) fn insert(&mut self, key: &Key, held: Held) {
        self.count += 1;
        self.tenures += usize::from(held.tenure.is_some());
        self.fingerprint.add(key, &held);
        self.keys.entry(key.clone()).or_default().push(held);
    }

    /// Removes the grant of `key` that `is_named` picks, if there is one.
    pub(super) fn remove(&mut self, key: &Key, is_named: impl Fn(&Held) -> bool) -> Option<Held> {
        let grants = self.keys.get_mut(key)?;
        let held = grants.remove(is_named)?;
        if grants.is_empty() {
            self.keys.remove(key);
        }
        self.count -= 1;
        self.tenures -= usize::from(held.tenure.is_some());
        self.fingerprint.remove(key, &held);
        Some(held)
    }

    /// Changes the grant of `key` that `is_named` picks, if there is one.
    pub(super) fn change<T>(
        &mut self,
        key: &Key,
        is_named: impl Fn(&Held) -> bool,
        change: impl FnOnce(&mut Held) -> T,
    ) -> Option<T> {
        let held = self
            .keys
            .get_mut(key)?
            .iter_mut()
            .find(|held| is_named(held))?;
        self.fingerprint.remove(key, held);
        self.tenures -= usize::from(held.tenure.is_some());
        let result = change(held);
        self.tenures += usize::from(held.tenure.is_some());
        self.fingerprint.add(key, held);
        Some(result)
    }

    /// Removes the claim of every grant.
    pub(super) fn forget_claims(&mut self) {
        for (key, grants) in &mut self.keys {
            for held in grants.iter_mut() {
                self.fingerprint.remove(key, held);
                if held.claim().is_some() {
                    Arc::make_mut(&mut held.applicant).claim = None;
                }
                if let Some(tenure) = &mut held.tenure {
                    Arc::make_mut(tenure).forget_claim();
                }
                self.fingerprint.add(key, held);
            }
        }
    }
}
