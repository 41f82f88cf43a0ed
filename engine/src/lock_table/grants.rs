//! Stores the grants of a lock table. It keeps an index by key, an index by deadline, some counts
//! and a hash. All changes go through this module, so those always agree.

use std::sync::Arc;

use wire::Key;

use super::command::{Grant, Held};
use super::ends::Ends;
use super::fingerprint::Fingerprint;
use super::key_table::KeyTable;

/// All current grants.
#[derive(Clone, Debug, Default)]
pub(super) struct Grants {
    /// The grants, by key.
    keys: KeyTable,
    /// The index by deadline.
    ends: Ends,
    /// The number of grants that have a tenure.
    tenures: usize,
    /// The number of records of runs among them.
    records: usize,
    /// The number of reservations among them. A reservation marks the grant of a *runner*, a client
    /// that has begun a run and not finished it.
    runners: usize,
    fingerprint: Fingerprint,
}

impl Grants {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the number of sticky grants, records and reservations.
    pub(super) fn tenures(&self) -> usize {
        self.tenures
    }

    pub(super) fn records(&self) -> usize {
        self.records
    }

    pub(super) fn runners(&self) -> usize {
        self.runners
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// Returns the grants of `key`, in order of token.
    pub(super) fn of(&self, key: &Key) -> &[Held] {
        self.keys.get(key)
    }

    /// Returns the grant with the first deadline, and among those the smallest token.
    pub(super) fn first_to_end(&self) -> Option<(Grant, &Key)> {
        self.ends.first()
    }

    /// Returns the grants of all keys that begin with `prefix`, in order of key and token.
    pub(super) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&Key, &Held)> {
        self.keys.with_prefix(prefix)
    }

    /// Returns the grants that have a tenure, in order of deadline.
    pub(super) fn tenured(&self) -> impl Iterator<Item = (&Key, &Held)> {
        self.ends.tenured().filter_map(|(token, key)| {
            let holders = self.of(key);
            // The index and the lists have the same grants, so the search always succeeds.
            let at = holders.binary_search_by_key(&token, |held| held.grant.token);
            Some((key, &holders[at.ok()?]))
        })
    }

    /// Adds a grant whose token is greater than all others of its key.
    pub(super) fn insert(&mut self, key: &Key, held: Held) {
        self.tenures += usize::from(held.tenure.is_some());
        self.records += usize::from(held.is_record());
        self.runners += usize::from(held.is_runner());
        self.fingerprint.add(key, &held);
        self.ends
            .insert(held.grant, key.clone(), held.tenure.is_some());
        self.keys.push(key, held);
    }

    /// Removes the grant of `key` that matches `is_named`, if there is one.
    pub(super) fn remove(&mut self, key: &Key, is_named: impl Fn(&Held) -> bool) -> Option<Held> {
        let held = self.keys.remove(key, is_named)?;
        self.tenures -= usize::from(held.tenure.is_some());
        self.records -= usize::from(held.is_record());
        self.runners -= usize::from(held.is_runner());
        self.fingerprint.remove(key, &held);
        self.ends.remove(held.grant);
        Some(held)
    }

    /// Changes the grant of `key` that matches `is_named`, if there is one.
    pub(super) fn change<T>(
        &mut self,
        key: &Key,
        is_named: impl Fn(&Held) -> bool,
        change: impl FnOnce(&mut Held) -> T,
    ) -> Option<T> {
        let mut grants = self.keys.get_mut(key).iter_mut();
        let held = grants.find(|held| is_named(held))?;
        // `change` may alter any field. So take the grant out of the hash, the counts and the index
        // by deadline, and put it back afterwards.
        self.fingerprint.remove(key, held);
        self.tenures -= usize::from(held.tenure.is_some());
        self.records -= usize::from(held.is_record());
        self.runners -= usize::from(held.is_runner());
        let noted = self.ends.remove(held.grant);
        let result = change(held);
        // `noted` is the index's own copy of the key. Put that back, instead of a clone of `key`. A
        // clone shares the allocation of the command's key, so each renewed grant would keep a
        // second copy of its key in memory.
        let noted = noted.expect("every grant has an end");
        self.ends.insert(held.grant, noted, held.tenure.is_some());
        self.tenures += usize::from(held.tenure.is_some());
        self.records += usize::from(held.is_record());
        self.runners += usize::from(held.is_runner());
        self.fingerprint.add(key, held);
        Some(result)
    }

    /// Numbers the grants of each key from 0, in order of token. This happens once, at the switch
    /// to format version 4, which introduces slots.
    pub(super) fn assign_slots(&mut self) {
        self.keys.change_all(|key, grants| {
            for (slot, held) in (0..).zip(grants) {
                self.fingerprint.remove(key, held);
                held.slot = Some(slot);
                self.fingerprint.add(key, held);
            }
        });
    }

    /// Removes the claim of every grant, so that none can be renewed. This is for grants that a new
    /// cluster inherits from a lost one. The lost cluster may since have granted their keys to
    /// other clients.
    pub(super) fn forget_claims(&mut self) {
        let all = self.with_prefix("");
        let all = Vec::from_iter(all.map(|(key, held)| (key.clone(), held.grant.token)));
        for (key, token) in all {
            let is_named = |held: &Held| held.grant.token == token;
            self.change(&key, is_named, |held| {
                if held.claim().is_some() {
                    Arc::make_mut(&mut held.applicant).claim = None;
                }
                if let Some(tenure) = &mut held.tenure {
                    Arc::make_mut(tenure).forget_claim();
                }
            });
        }
    }
}
