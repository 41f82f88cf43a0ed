//! The grants of each key, in a hash map for lookups and a tree for listings.
//!
//! A command looks up its key several times, and in a tree of many keys each lookup would cost as
//! much as the rest of the command. So only listings use the tree.
//!
//! A key whose last grant ends is not removed at once. It stays in the map and the tree with an
//! empty list, because the same keys are usually acquired again and again. An occasional sweep
//! removes the keys that are still free.

use std::collections::BTreeSet;
use std::ops::Bound;

use wire::Key;

use super::command::Held;
use crate::few::Few;
use crate::key_map::KeyMap;

/// A sweep runs when `KeyTable::freed` has this many entries.
const FREED_MAX: usize = 256;

/// The grants, by key.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyTable {
    /// The grants of each key, in order of token. Never iterate this map: its order is random. The
    /// lists are searched linearly, which is bounded because a key can have only so many holders.
    grants: KeyMap<Few<Held>>,
    /// The same keys, in an order that is equal on every node.
    order: BTreeSet<Key>,
    /// The keys that have become free since the last sweep. Some may be held again.
    freed: Vec<Key>,
}

impl KeyTable {
    pub(super) fn get(&self, key: &Key) -> &[Held] {
        self.grants.get(key).map_or(&[], |grants| grants)
    }

    pub(super) fn get_mut(&mut self, key: &Key) -> &mut [Held] {
        self.grants.get_mut(key).map_or(&mut [], |grants| grants)
    }

    /// Returns the grants of all keys that begin with `prefix`, in order of key and token.
    pub(super) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&Key, &Held)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.order
            .range::<str, _>(from)
            .take_while(move |key| key.as_str().starts_with(prefix))
            .flat_map(|key| self.get(key).iter().map(move |held| (key, held)))
    }

    /// Passes the grants of each key to `change`, in order of key.
    pub(super) fn change_all(&mut self, mut change: impl FnMut(&Key, &mut [Held])) {
        for key in &self.order {
            change(
                key,
                self.grants.get_mut(key).expect("both have the same keys"),
            );
        }
    }

    /// Adds a grant behind the others of its key.
    pub(super) fn push(&mut self, key: &Key, held: Held) {
        if let Some(grants) = self.grants.get_mut(key) {
            return grants.push(held);
        }
        self.grants.insert(key.clone(), Few::One(held));
        self.order.insert(key.clone());
    }

    /// Removes the grant of `key` that matches `is_named`, if there is one.
    pub(super) fn remove(&mut self, key: &Key, is_named: impl Fn(&Held) -> bool) -> Option<Held> {
        let grants = self.grants.get_mut(key)?;
        let held = grants.remove(is_named)?;
        if grants.is_empty() {
            self.freed.push(key.clone());
            if self.freed.len() == FREED_MAX {
                self.remove_free_keys();
            }
        }
        Some(held)
    }

    fn remove_free_keys(&mut self) {
        for key in self.freed.drain(..) {
            if self.grants.get(&key).is_some_and(|all| all.is_empty()) {
                self.grants.remove(&key);
                self.order.remove(&key);
            }
        }
        // Free memory once less than an eighth of the map is needed. `needed` includes the free
        // keys that will collect until the next sweep. Keep twice as much, so that the map need not
        // grow again at once.
        let needed = self.grants.len() + FREED_MAX;
        if needed < self.grants.capacity() / 8 {
            self.grants.shrink_to(2 * needed);
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::{Lease, Token};

    use super::*;
    use crate::lock_table::{Applicant, Grant, Stamp};

    fn held(token: u64) -> Held {
        Held {
            grant: Grant {
                token: Token::new(token),
                deadline: Stamp(1),
            },
            lease: Lease::from_seconds(1).unwrap(),
            since: Stamp(0),
            applicant: Applicant::unrecorded(),
            tenure: None,
            slot: None,
        }
    }

    #[test]
    fn free_keys_are_never_listed_and_only_a_few_are_kept() {
        let key = |number: usize| format!("{number:04}").parse::<Key>().unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        let (mut table, mut expected) = (KeyTable::default(), BTreeSet::new());
        for step in 0..20_000 {
            // Keys are taken again while they are noted as freed, and long after.
            let key = key(random.usize(..if step % 2 == 0 { 8 } else { 2_000 }));
            if expected.remove(&key) {
                assert!(table.remove(&key, |_| true).is_some());
            } else {
                assert!(table.get(&key).is_empty());
                table.push(&key, held(step));
                expected.insert(key);
            }
            assert_eq!(table.order.len(), table.grants.len());
            assert!(table.order.len() < expected.len() + FREED_MAX);
            if step % 100 == 0 {
                assert!(table.with_prefix("").map(|(key, _)| key).eq(&expected));
            }
        }
    }
}
