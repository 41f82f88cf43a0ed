//! The watches that wait for a change, by key and by deadline.

use std::collections::{BTreeMap, BTreeSet};

use wire::level3::Version;
use wire::{Key, Owner};

use super::event::SessionId;
use super::sessions::WatchId;

/// A watch that has seen the current state of its key.
#[derive(Clone, Debug)]
pub(super) struct WaitingWatch {
    pub(super) session: SessionId,
    pub(super) owner: Owner,
    pub(super) key: Key,
    pub(super) after: Version,
    /// Monotonic time, in nanoseconds, at which it is answered without a change.
    pub(super) deadline: u64,
}

/// All unanswered watches of one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Watches {
    records: BTreeMap<WatchId, WaitingWatch>,
    by_key: BTreeMap<Key, BTreeSet<WatchId>>,
    deadlines: BTreeSet<(u64, WatchId)>,
    /// Watched keys whose grants were changed by the batch that is being applied.
    changed: BTreeSet<Key>,
    next: WatchId,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns when the next wait expires.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Notes that a grant of `key` has begun or ended.
    pub(super) fn changed(&mut self, key: &Key) {
        if self.by_key.contains_key(key) {
            self.changed.insert(key.clone());
        }
    }

    /// Takes out the next key that has changed.
    pub(super) fn pop_changed(&mut self) -> Option<Key> {
        self.changed.pop_first()
    }

    /// Returns the watches of `key` that have not seen `version`.
    pub(super) fn behind(&self, key: &Key, version: Version) -> Vec<WatchId> {
        let ids = self.by_key.get(key).into_iter().flatten().copied();
        ids.filter(|id| self.records[id].after != version).collect()
    }

    /// Returns a watch whose wait has expired at `now`, and its key.
    pub(super) fn expired(&self, now: u64) -> Option<(WatchId, &Key)> {
        let (deadline, id) = self.deadlines.first()?;
        (*deadline <= now).then(|| (*id, &self.records[id].key))
    }

    /// Drops watches without an answer.
    pub(super) fn drop_all(&mut self, ids: BTreeSet<WatchId>) {
        for id in ids {
            self.remove(id);
        }
    }

    pub(super) fn insert(&mut self, watch: WaitingWatch) -> WatchId {
        let id = self.next;
        self.next.0 += 1;
        self.by_key.entry(watch.key.clone()).or_default().insert(id);
        self.deadlines.insert((watch.deadline, id));
        self.records.insert(id, watch);
        id
    }

    pub(super) fn remove(&mut self, id: WatchId) -> WaitingWatch {
        let watch = self.records.remove(&id).expect("a watch ends only once");
        self.deadlines.remove(&(watch.deadline, id));
        let ids = self.by_key.get_mut(&watch.key).expect("it was inserted");
        ids.remove(&id);
        if ids.is_empty() {
            self.by_key.remove(&watch.key);
        }
        watch
    }
}
