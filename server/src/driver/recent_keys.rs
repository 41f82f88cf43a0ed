//! The keys of the latest acquires, a sample from which the admin endpoint finds the busiest keys.
//! Counting by key instead would cost a lookup for each acquire, and memory for every key that
//! clients invent.

use std::collections::VecDeque;

use wire::{Key, Reply};

/// The size of the sample.
const RECENT_KEYS_MAX: usize = 1024;

/// The keys of the acquires that were answered last, newest first.
#[derive(Default)]
pub(super) struct RecentKeys(VecDeque<Key>);

impl RecentKeys {
    /// Adds the reply's key if it answers an acquire.
    pub(super) fn add(&mut self, reply: &Reply) {
        // `Granted` and `Claimed` are both grants: the first at protocol level 1, and the second
        // for an acquire under a claim.
        if let Reply::Granted { key, .. }
        | Reply::Claimed { key, .. }
        | Reply::TimedOut { key, .. }
        | Reply::Busy { key, .. } = reply
        {
            // Drop the oldest key if the sample is full.
            self.0.truncate(RECENT_KEYS_MAX - 1);
            self.0.push_front(key.clone());
        }
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.0.clone().into()
    }
}
