//! An index of keys by their number of waiters, so that listing the longest queues needs no scan.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use wire::Key;

/// One entry for each key with a waiter, so the limit on waiters bounds it.
#[derive(Clone, Debug, Default)]
pub(super) struct QueueLengths(BTreeSet<(Reverse<usize>, Key)>);

impl QueueLengths {
    /// Records that the number of waiters of `key` has changed from `from` to `to`.
    pub(super) fn change(&mut self, key: &Key, from: usize, to: usize) {
        let mut entry = (Reverse(from), key.clone());
        self.0.remove(&entry);
        if to > 0 {
            entry.0 = Reverse(to);
            self.0.insert(entry);
        }
    }

    /// Returns the keys with their numbers of waiters, the greatest number first.
    pub(super) fn longest(&self) -> impl Iterator<Item = (Key, usize)> {
        self.0.iter().map(|(length, key)| (key.clone(), length.0))
    }
}
