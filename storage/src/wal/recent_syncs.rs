//! The times of the newest syncs, which tell a slow disk from one slow sync.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The number of syncs that are remembered.
const SYNCS: usize = 6;

/// The times of the newest syncs of a log.
#[derive(Debug, Default)]
pub struct RecentSyncs(Mutex<VecDeque<Duration>>);

impl RecentSyncs {
    pub(crate) fn observe(&self, took: Duration) {
        let mut times = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        times.truncate(SYNCS - 1);
        times.push_front(took);
    }

    /// Returns the shortest and the longest of the last six; `None` before there were so many.
    pub fn range(&self) -> Option<RangeInclusive<Duration>> {
        let times = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (times.len() == SYNCS).then_some(*times.iter().min()?..=*times.iter().max()?)
    }
}
