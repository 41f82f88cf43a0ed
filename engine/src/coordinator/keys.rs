//! One record per key: the grant that the lock table is known to have, and the queue.
//!
//! The mirror of the table is exact as of the newest applied batch: it starts from the activation
//! and follows every outcome in log order. That a lock ended by its lease is read off cluster time
//! itself, by the table's own rule (deadline ≤ now), so even a release that was missed could leave
//! a lock in the mirror no longer than its lease.
//!
//! A key has a record while it is held or asked for, and a record is what takes a place among the
//! active keys: so a key that may come to be held is counted before it is.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::identity::Requester;
use crate::lock_table::{Grant, Stamp};
use wire::{Key, Token};

use super::admission::Gate;
use super::waiters::WaiterId;

/// A map with fewer places than this is never shrunk, in keys.
const KEYS_KEPT: usize = 1024;

/// A key's grant, as of the newest applied batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct MirroredGrant {
    pub(super) grant: Grant,
    /// Monotonic time, in nanoseconds, when this coordinator learned of it; `None` if it was there
    /// before.
    pub(super) since: Option<u64>,
    /// How far a release with this very token has come.
    pub(super) release: ReleaseProgress,
}

/// How far the release of a grant has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReleaseProgress {
    /// No session has asked for it, nor has the coordinator.
    NotAsked,
    /// It goes into one of the next batches, and takes the first waiter along.
    Pending,
    /// It is in a batch that was taken: whatever is asked from now on finds the key free.
    Proposed,
}

/// A grant that has ended.
#[derive(Debug)]
pub(super) struct EndedGrant {
    pub(super) held: MirroredGrant,
    /// See [`KeyState::holder`].
    pub(super) holder: Option<Arc<Requester>>,
}

/// Everything about one key.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyState {
    pub(super) held: Option<MirroredGrant>,
    /// The client that got `held`, if that was granted in this epoch.
    pub(super) holder: Option<Arc<Requester>>,
    /// Unanswered acquires, in order of arrival; the first may be under way.
    pub(super) queue: BTreeSet<WaiterId>,
    /// The number of those in `queue` that are counted as waiters.
    pub(super) queued: usize,
    /// The one of `queue` that a taken batch asks for, alone or as the next of a release.
    pub(super) proposed: Option<WaiterId>,
    /// One of the next batches will ask for whichever waiter is first then.
    pub(super) acquire_pending: bool,
}

impl KeyState {
    /// True if an acquire that comes now is the first in line, and its turn is due.
    pub(super) fn is_open(&self) -> bool {
        let is_ending = self
            .held
            .is_none_or(|held| held.release > ReleaseProgress::NotAsked);
        self.queue.is_empty() && is_ending
    }

    /// Returns true if the key is held under `token`.
    pub(super) fn is_current(&self, token: Token) -> bool {
        self.held.is_some_and(|held| held.grant.token == token)
    }

    /// The waiter to ask for in a batch that is taken now. None is asked for in vain, so each is
    /// asked for once.
    pub(super) fn next(&self) -> Option<WaiterId> {
        let is_free = self
            .held
            .is_none_or(|held| held.release == ReleaseProgress::Proposed);
        let first = self.queue.first().copied();
        first.filter(|_| is_free && self.proposed.is_none())
    }

    fn is_idle(&self) -> bool {
        self.held.is_none() && self.queue.is_empty() && !self.acquire_pending
    }
}

/// The records of all keys that are held or asked for.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    /// Looked up, never walked.
    states: HashMap<Key, KeyState>,
    /// Every held key by the end of its lease.
    ends: BTreeMap<(Stamp, Token), Key>,
    /// The gate for new keys: every record holds a place.
    gate: Gate,
}

impl Keys {
    /// No records, and room for `active_keys_max`.
    pub(super) fn new(active_keys_max: usize) -> Self {
        Self {
            states: HashMap::new(),
            ends: BTreeMap::new(),
            gate: Gate::new(active_keys_max),
        }
    }

    /// True if a key may be asked for that has no record.
    pub(super) fn are_admitted(&self) -> bool {
        self.gate.is_open()
    }

    /// Returns the record of `key`, if it has one.
    pub(super) fn get(&self, key: &Key) -> Option<&KeyState> {
        self.states.get(key)
    }

    /// Returns the record of `key`, if it has one.
    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut KeyState> {
        self.states.get_mut(key)
    }

    /// Returns the record of `key`, made if there is none. [`tidy`](Self::tidy) it when something
    /// was taken out.
    pub(super) fn entry(&mut self, key: &Key) -> &mut KeyState {
        match self.states.entry(key.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                self.gate.enter();
                entry.insert(KeyState::default())
            }
        }
    }

    /// Notes that `key` is held under `grant`, and under no other; `since` when that is known.
    pub(super) fn hold(&mut self, key: &Key, grant: Grant, since: Option<u64>) {
        let before = self.entry(key).held.replace(MirroredGrant {
            grant,
            since,
            release: ReleaseProgress::NotAsked,
        });
        if let Some(old) = before {
            self.ends.remove(&(old.grant.deadline, old.grant.token));
        }
        self.ends.insert((grant.deadline, grant.token), key.clone());
    }

    /// Notes that `key` is not held under `token` any more; returns the grant, if it was.
    pub(super) fn free(&mut self, key: &Key, token: Token) -> Option<EndedGrant> {
        let state = self.states.get_mut(key)?;
        let held = state.held.take_if(|held| held.grant.token == token)?;
        self.ends.remove(&(held.grant.deadline, token));
        let holder = state.holder.take();
        Some(EndedGrant { held, holder })
    }

    /// Frees one key whose lease is over at cluster time `now`, the earliest first; how it was
    /// held.
    pub(super) fn end_one(&mut self, now: Stamp) -> Option<(Key, EndedGrant)> {
        let first = self.ends.first_entry()?;
        if first.key().0 > now {
            return None;
        }
        let key = first.remove();
        let state = self.entry(&key);
        let (held, holder) = (state.held.take()?, state.holder.take());
        Some((key, EndedGrant { held, holder }))
    }

    /// Forgets `key` if there is nothing to know about it, and gives memory back after a crowd.
    pub(super) fn tidy(&mut self, key: &Key) {
        if self.states.get(key).is_some_and(KeyState::is_idle) {
            self.states.remove(key);
            self.gate.leave();
            let capacity = self.states.capacity();
            if capacity > KEYS_KEPT && self.states.len() < capacity / 8 {
                self.states.shrink_to(capacity / 4);
            }
        }
    }

    /// Returns the end of the first lease that ends after `stamp`.
    pub(super) fn first_end_after(&self, stamp: Stamp) -> Option<Stamp> {
        let after = (stamp, Token::new(u64::MAX));
        let mut later = self.ends.range(after..).map(|((end, _), _)| *end);
        later.find(|end| *end > stamp)
    }

    /// The number of keys that are held.
    pub(super) fn held_count(&self) -> usize {
        self.ends.len()
    }

    /// The number of keys that have a record.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.states.len()
    }

    /// For how many keys there is room without growing.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.states.capacity()
    }
}
