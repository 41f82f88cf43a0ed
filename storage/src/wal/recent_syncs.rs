//! The durations of the latest syncs, which distinguish a slow disk from one slow sync.

use std::collections::VecDeque;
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

    /// Returns the last one.
    pub fn newest(&self) -> Option<Duration> {
        let times = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        times.front().copied()
    }

    /// Returns the shortest of the last six; `None` before there were so many.
    pub fn shortest(&self) -> Option<Duration> {
        Some(self.sorted()?[0])
    }

    /// Returns the median of the last six; `None` before there were so many.
    pub fn median(&self) -> Option<Duration> {
        Some(self.sorted()?[SYNCS / 2])
    }

    fn sorted(&self) -> Option<Vec<Duration>> {
        let times = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut times = Vec::from(times.clone());
        times.sort_unstable();
        (times.len() == SYNCS).then_some(times)
    }
}
