//! The leader's clock, which makes the stamps of one epoch.
//!
//! It starts from the last stamp in the log, and adds the monotonic time since this process applied
//! that stamp. An entry is applied after it was stamped, so cluster time never runs ahead of real
//! time, and no lease ends early after a failover. Stamps never go back.
//!
//! Only a stamp can expire a lease. So while any grant can expire, a batch is stamped at the next
//! deadline, and at least once a second. The latter limits the time that a restarted node loses by
//! counting from its replay. Deadlines that are close together share a stamp, so that a thousand
//! leases that expire at once don't cause a thousand batches.
//!
//! Sticky grants last for days, so one stamp a minute is enough while there are no others. Without
//! it, each restart would lose all the idle time before it.
//!
//! # Outages
//!
//! Suppose that a job finishes during an outage. If all of the outage counted, the first stamp
//! after it would expire the runner's grant before its finish could arrive, and the job would run
//! again. So the last [`FINISH_NANOS`] of a runner's lease pass only while batches commit. Within
//! them, no stamp is more than [`COMMIT_STEP_NANOS`] after the start of the epoch or its latest
//! commit. This one rule covers a lost quorum, a paused process and a stalled disk.
//!
//! The time beyond that limit is left out for good. Catching up later would shorten the leases that
//! were granted meanwhile. Holding cluster time back is always safe, and only the leader's stamps
//! change, so nodes of any release apply them alike.
//!
//! The price is that a dead runner keeps its key for those last seconds, and that all other leases
//! last longer by the time left out. When no run is in progress, there is no limit.

use crate::lock_table::Stamp;

/// The maximum time between stamps while a lock is held: a second, less an allowance for a late
/// timer.
pub(super) const STAMP_NANOS_MAX: u64 = 900_000_000;

/// The same while all grants are sticky: a minute, less an allowance for a late timer and a commit.
pub(super) const IDLE_STAMP_NANOS_MAX: u64 = 59_000_000_000;

/// The minimum time between a stamp and an empty batch that only moves time forward.
const STAMP_NANOS_MIN: u64 = 5_000_000;

/// The part of a runner's lease that an outage does not use up. A client needs up to 8 s to give up
/// on a silent connection.
const FINISH_NANOS: u64 = 10_000_000_000;

/// How far each commit lets time advance within [`FINISH_NANOS`]. It exceeds [`STAMP_NANOS_MAX`],
/// so a healthy cluster leaves no time out.
const COMMIT_STEP_NANOS: u64 = 1_000_000_000;

/// Cluster time of one epoch.
#[derive(Clone, Debug)]
pub(super) struct ClusterClock {
    /// Cluster time at `base_at`.
    base: Stamp,
    /// The monotonic time, in nanoseconds, from which time is added to `base`.
    base_at: u64,
    /// The latest stamp: this epoch's, or else the one that it started from.
    last: Stamp,
    /// Cluster time stops here until the next commit. It is `u64::MAX` if no run is in progress.
    limit: Stamp,
}

impl ClusterClock {
    /// Continues from the stamp `base`, which was applied at the monotonic time `base_at`.
    pub(super) fn new(base: Stamp, base_at: u64) -> Self {
        Self {
            base,
            base_at,
            last: base,
            limit: limit(base, None),
        }
    }

    /// Starts the epoch at `now`. `runner_end` is the earliest deadline of any run in progress.
    ///
    /// The time without a leader counts only up to the limit. The activation is itself a commit, so
    /// time may advance one step from there.
    pub(super) fn activated(&mut self, now: u64, runner_end: Option<Stamp>) {
        self.limit = limit(self.base, runner_end);
        self.committed(now, self.at(now), runner_end);
    }

    /// Moves the limit forward, because the batch with the stamp `applied` has committed.
    pub(super) fn committed(&mut self, now: u64, applied: Stamp, runner_end: Option<Stamp>) {
        // Drop the excess before raising the limit, or time would jump forward.
        self.leave_out_excess(now);
        let step = Stamp(applied.0.saturating_add(COMMIT_STEP_NANOS));
        self.limit = limit(step, runner_end);
    }

    /// Returns the stamp for a batch that is proposed at `now`.
    pub(super) fn stamp(&mut self, now: u64) -> Stamp {
        self.leave_out_excess(now);
        self.last = self.at(now);
        self.last
    }

    /// Returns cluster time at `now`, without recording it as a stamp.
    pub(super) fn at(&self, now: u64) -> Stamp {
        self.last.max(self.unlimited(now).min(self.limit))
    }

    fn unlimited(&self, now: u64) -> Stamp {
        let passed = now.saturating_sub(self.base_at);
        Stamp(self.base.0.saturating_add(passed))
    }

    /// Moves the base if the limit has held time back, so that the excess is never made up.
    fn leave_out_excess(&mut self, now: u64) {
        if self.unlimited(now) > self.at(now) {
            (self.base, self.base_at) = (self.at(now), now);
        }
    }

    /// Returns the latest stamp.
    pub(super) fn last(&self) -> Stamp {
        self.last
    }

    /// Returns the monotonic time at which the next stamp is due: at `end`, but at most `nanos_max`
    /// after the last stamp. `end` is the first deadline after [`last`](Self::last). Earlier
    /// deadlines already have a stamp that expires them.
    pub(super) fn due_at(&self, end: Option<Stamp>, nanos_max: u64) -> u64 {
        let latest = self.last.0.saturating_add(nanos_max);
        let wanted = end.map_or(latest, |end| end.0.min(latest));
        let due = wanted.max(self.last.0.saturating_add(STAMP_NANOS_MIN));
        self.base_at.saturating_add(due.saturating_sub(self.base.0))
    }
}

/// Returns how far time may advance without a commit: to [`FINISH_NANOS`] before `runner_end`, but
/// at least to `floor`.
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
