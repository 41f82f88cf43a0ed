//! The lock table's hash after each of the latest entries, for comparing replicas.
//!
//! Two nodes that have applied the same entries must have the same hash. But nodes are rarely at
//! the same index at the same moment. So each keeps its recent hashes, and can look up the index
//! that a peer reports.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use support::metrics::Counter;

/// The maximum number of hashes that are kept. They use 1 MiB, and cover about 16 s at full load.
const HASHES_MAX: usize = 65_536;

/// The hash of the lock table after one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateHash {
    pub(crate) index: u64,
    pub(crate) hash: u64,
}

/// The newest hashes of this node.
#[derive(Debug, Default)]
pub(crate) struct StateHashes {
    /// In order of index.
    newest: Mutex<VecDeque<StateHash>>,
    /// The number of comparisons in which a peer had a different hash for the same index.
    pub(crate) mismatches: Counter,
}

impl StateHashes {
    /// Adds the hash after the newest entry.
    pub(super) fn record(&self, state: StateHash) {
        let mut newest = self.lock();
        if newest.len() == HASHES_MAX {
            newest.pop_front();
        }
        newest.push_back(state);
    }

    pub(crate) fn last(&self) -> Option<StateHash> {
        self.lock().back().copied()
    }

    /// Returns the hash after the entry `index`, if it is among those that are kept.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        let newest = self.lock();
        let position = newest.binary_search_by_key(&index, |state| state.index);
        Some(newest[position.ok()?].hash)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<StateHash>> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
