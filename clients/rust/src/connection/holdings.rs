//! The keys that one client holds, and the task or thread that acquired each.
//!
//! Locks are not reentrant, so a nested acquire of the same key waits for itself. The client warns
//! of that, but does not refuse it, because the ticket may have moved to another task, which will
//! release it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Mutex, MutexGuard, PoisonError};

use wire::{Key, Limit};

/// One held key: the hash of its task or thread, the key and its limit.
pub(crate) type Holding = (u64, Key, u16);

/// The number of tickets for each holding.
#[derive(Default)]
pub(crate) struct Holdings(Mutex<BTreeMap<Holding, u32>>);

impl Holdings {
    /// Adds a ticket of the current task or thread.
    pub(crate) fn add(&self, key: &Key, limit: Limit) -> Holding {
        let holding = (caller(), key.clone(), limit.get());
        *self.counts().entry(holding.clone()).or_default() += 1;
        holding
    }

    /// Removes one ticket, and the entry with its last ticket.
    pub(crate) fn remove(&self, holding: Holding) {
        let mut counts = self.counts();
        if let Some(count @ 2..) = counts.remove(&holding) {
            counts.insert(holding, count - 1);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts().is_empty()
    }

    /// Returns whether the tickets of the current task or thread alone keep it from acquiring
    /// `key` with `limit`.
    pub(crate) fn blocks_caller(&self, key: &Key, limit: Limit) -> bool {
        let (caller, mut limit, mut held) = (caller(), limit.get(), 0);
        let counts = self.counts();
        // The smallest limit among a key's holders and the new request is the one that counts.
        let own = counts.range((caller, key.clone(), 0)..);
        for ((.., own_limit), count) in own.take_while(|(own, _)| (own.0, &own.1) == (caller, key))
        {
            limit = limit.min(*own_limit);
            held += count;
        }
        held >= limit.into()
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Holding, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Identifies the current task or, outside of one, the thread. Their ids can only be hashed.
fn caller() -> u64 {
    let mut hasher = DefaultHasher::new();
    match tokio::task::try_id() {
        Some(task) => (true, task).hash(&mut hasher),
        None => (false, std::thread::current().id()).hash(&mut hasher),
    }
    hasher.finish()
}
