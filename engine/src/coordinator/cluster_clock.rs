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
//!
//! # Outages
//!
//! Handles: *a job that ends during an outage, and runs again.* If all of the outage counted, the
//! first stamp after it would end the runner's grant before its finish could arrive. So the last
//! [`FINISH_NANOS`] of a runner's lease pass only while batches commit: within them, no stamp is
//! more than [`COMMIT_STEP_NANOS`] after the epoch's start or its newest commit. That covers a
//! lost quorum, a paused process and a stalled disk alike, without telling them apart.
//!
//! The time beyond that limit is left out for good, since the grants made meanwhile count from
//! their stamps. Cluster time may always stand still, and only the leader's stamps change, so nodes
//! of any release apply them alike. The price is that a dead runner keeps its key for those last
//! seconds, and that all other leases last longer by the time left out. Without a run in progress
//! there is no limit.

use crate::lock_table::Stamp;

/// While a lock is held, stamps are at most this far apart, in nanoseconds: a second, less what a
/// timer may be late.
pub(super) const STAMP_NANOS_MAX: u64 = 900_000_000;

/// The same while all grants are sticky: a minute, less what a timer and a commit may be late.
pub(super) const IDLE_STAMP_NANOS_MAX: u64 = 59_000_000_000;

/// A batch that only carries time comes at least this long after the stamp before it, in
/// nanoseconds.
const STAMP_NANOS_MIN: u64 = 5_000_000;

/// How much of its lease an outage leaves to a runner, in nanoseconds. A client needs up to 8 s to
/// give up a silent connection.
const FINISH_NANOS: u64 = 10_000_000_000;

/// How far each commit lets time advance within that part, in nanoseconds. It exceeds
/// [`STAMP_NANOS_MAX`], so a cluster that works leaves nothing out.
const COMMIT_STEP_NANOS: u64 = 1_000_000_000;

/// Cluster time of one epoch.
#[derive(Clone, Debug)]
pub(super) struct ClusterClock {
    /// Cluster time at `base_at`.
    base: Stamp,
    /// Monotonic time in nanoseconds.
    base_at: u64,
    /// The newest stamp given, or known from before.
    last: Stamp,
    /// Time stands still here until the next commit.
    limit: Stamp,
}

impl ClusterClock {
    /// Goes on from `base`, which the table had at the monotonic time `base_at`.
    pub(super) fn new(base: Stamp, base_at: u64) -> Self {
        Self {
            base,
            base_at,
            last: base,
            limit: limit(base, None),
        }
    }

    /// Counts the gap before an epoch that begins at `now`. `runner_end` is the first deadline of a
    /// run in progress. The leader's own first entry has just committed, so time runs from here.
    pub(super) fn activated(&mut self, now: u64, runner_end: Option<Stamp>) {
        self.limit = limit(self.base, runner_end);
        self.committed(now, self.at(now), runner_end);
    }

    /// Moves the limit after the batch with the stamp `applied`.
    pub(super) fn committed(&mut self, now: u64, applied: Stamp, runner_end: Option<Stamp>) {
        self.leave_out_excess(now);
        let step = Stamp(applied.0.saturating_add(COMMIT_STEP_NANOS));
        self.limit = limit(step, runner_end);
    }

    /// The stamp of a batch that is handed over at `now`.
    pub(super) fn stamp(&mut self, now: u64) -> Stamp {
        self.leave_out_excess(now);
        self.last = self.at(now);
        self.last
    }

    /// Returns what [`stamp`](Self::stamp) would, without giving it.
    pub(super) fn at(&self, now: u64) -> Stamp {
        self.last.max(self.unlimited(now).min(self.limit))
    }

    fn unlimited(&self, now: u64) -> Stamp {
        let passed = now.saturating_sub(self.base_at);
        Stamp(self.base.0.saturating_add(passed))
    }

    fn leave_out_excess(&mut self, now: u64) {
        if self.unlimited(now) > self.at(now) {
            (self.base, self.base_at) = (self.at(now), now);
        }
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
        self.base_at.saturating_add(due.saturating_sub(self.base.0))
    }
}

/// Returns how far time may advance without a commit, which is at least to `floor`.
fn limit(floor: Stamp, runner_end: Option<Stamp>) -> Stamp {
    let kept = |end: Stamp| floor.max(Stamp(end.0.saturating_sub(FINISH_NANOS)));
    runner_end.map_or(Stamp(u64::MAX), kept)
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
