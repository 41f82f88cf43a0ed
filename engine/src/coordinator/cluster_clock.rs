//! Cluster time, as a leader tells it.
//!
//! Fault answered: a lease that ends early after a failover. Time goes on from what the table knew
//! when this process applied the entry that last moved it, by this process's own monotonic clock:
//! what has passed since the stamp was given is never less than what has passed since it was
//! applied here, so cluster time never runs ahead of real time. Stamps never go back.
//!
//! A lock ends only when a stamp says so. So while any lock is held a batch is stamped at the next
//! end of a lease, and at least once a second in any case (a node that has just restarted and
//! counts from its replay is then hardly behind). Ends that lie close together share a stamp, so
//! that a thousand leases that end in the same blink don't become a thousand batches.
//!
//! Sticky grants last for days, so while there are no others, a stamp a minute is enough. Without
//! it, each restart would forget all the idle time before it.

use crate::lock_table::Stamp;

/// While a lock is held, stamps are at most this far apart, in nanoseconds: a second, less what a
/// timer may be late.
pub(super) const STAMP_NANOS_MAX: u64 = 900_000_000;

/// The same while all grants are sticky: a minute, less what a timer and a commit may be late.
pub(super) const IDLE_STAMP_NANOS_MAX: u64 = 59_000_000_000;

/// A batch that only carries time comes at least this long after the stamp before it, in
/// nanoseconds.
const STAMP_NANOS_MIN: u64 = 5_000_000;

/// Cluster time of one epoch.
#[derive(Clone, Debug)]
pub(super) struct ClusterClock {
    /// Cluster time at `base_at`.
    base: Stamp,
    /// Monotonic time in nanoseconds.
    base_at: u64,
    /// The newest stamp given, or known from before.
    last: Stamp,
}

impl ClusterClock {
    /// Goes on from `base`, which the table had at the monotonic time `base_at`.
    pub(super) fn new(base: Stamp, base_at: u64) -> Self {
        Self {
            base,
            base_at,
            last: base,
        }
    }

    /// The stamp of a batch that is handed over at `now`.
    pub(super) fn stamp(&mut self, now: u64) -> Stamp {
        self.last = self.at(now);
        self.last
    }

    /// Returns what [`stamp`](Self::stamp) would, without giving it.
    pub(super) fn at(&self, now: u64) -> Stamp {
        let passed = now.saturating_sub(self.base_at);
        self.last.max(Stamp(self.base.0.saturating_add(passed)))
    }

    /// The newest stamp given.
    pub(super) fn last(&self) -> Stamp {
        self.last
    }

    /// When the next stamp is due, in monotonic time, while a lock is held. `end`: the first lease
    /// that ends after [`last`](Self::last); one that ends earlier has its stamp already.
    pub(super) fn due_at(&self, end: Option<Stamp>, nanos_max: u64) -> u64 {
        let latest = self.last.0.saturating_add(nanos_max);
        let wanted = end.map_or(latest, |end| end.0.min(latest));
        let due = wanted.max(self.last.0.saturating_add(STAMP_NANOS_MIN));
        self.base_at.saturating_add(due - self.base.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_count_from_when_the_table_last_moved_and_never_go_back() {
        let mut clock = ClusterClock::new(Stamp(1_000), 50);
        assert_eq!(clock.stamp(40), Stamp(1_000));
        assert_eq!(clock.stamp(60), Stamp(1_010));
        assert_eq!(clock.stamp(55), Stamp(1_010));
    }

    #[test]
    fn the_next_stamp_comes_with_the_next_end_but_not_too_soon_or_too_late() {
        let mut clock = ClusterClock::new(Stamp(0), 0);
        clock.stamp(1_000_000_000);
        let due_at = |end| clock.due_at(Some(Stamp(end)), STAMP_NANOS_MAX);
        assert_eq!(due_at(1_200_000_000), 1_200_000_000);
        assert_eq!(due_at(1_000_000_001), 1_005_000_000);
        assert_eq!(due_at(9_000_000_000), 1_900_000_000);
        assert_eq!(clock.due_at(None, STAMP_NANOS_MAX), 1_900_000_000);
    }

    #[test]
    fn the_end_of_time_does_not_wrap() {
        let mut clock = ClusterClock::new(Stamp(u64::MAX - 1), 7);
        assert_eq!(clock.stamp(u64::MAX), Stamp(u64::MAX));
        assert!(clock.due_at(Some(Stamp(u64::MAX)), STAMP_NANOS_MAX) >= 7);
    }
}
