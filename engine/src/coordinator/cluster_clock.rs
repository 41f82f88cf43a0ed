//! The leader's clock, which makes the stamps of one epoch.
//!
//! It starts from the last stamp in the log, and adds the monotonic time since this process applied
//! that stamp. An entry is applied after it was stamped, so cluster time never runs ahead of real
//! time, and no lease ends early after a failover. Stamps never go back.
//!
//! Only a stamp can expire a lease. So the leader stamps a batch whenever a deadline is reached.
//! Deadlines that are close together share a stamp, so that a thousand leases that expire at once
//! don't cause a thousand batches.
//!
//! While a grant can expire, the leader also stamps a batch at least once a second. A restarted
//! node continues from the last stamp in the log, so the time between that stamp and the restart is
//! never counted, and every lease lasts that much longer. Frequent stamps keep that gap small.
//!
//! Sticky grants may last for days, so one stamp a minute is enough while there are no other
//! grants. With no stamps at all, a restart after an idle day would make each sticky grant last a
//! day longer.
//!
//! # Outages
//!
//! A *runner* is a client that holds a job's key and is doing one of its runs. An outage could make
//! the job run twice:
//!
//! 1. A runner has 20 s of its lease left when the cluster loses its quorum.
//! 2. The runner completes the work, but cannot report that.
//! 3. The cluster recovers after 60 s. If all that time counted, the first stamp would expire the
//!    runner's grant.
//! 4. The runner's report is refused, so the run has no record, and another caller repeats it.
//!
//! So cluster time stops when a runner has [`FINISH_NANOS`] (10 s) of its lease left, unless
//! batches commit. In the example, it stops 10 s into the outage, and the runner has about 10 s
//! left afterwards. The same rule covers a paused process and a stalled disk.
//!
//! Within those last 10 s of the lease, each commit lets cluster time advance by at most another
//! [`COMMIT_STEP_NANOS`] (1 s). The start of an epoch counts as a commit.
//!
//! The time for which the clock stood still is left out for good, because catching up later would
//! shorten the leases that were granted meanwhile.
//!
//! Stopping the clock is safe, because it only makes leases longer. It needs no support from the
//! followers either, which apply whatever stamps the leader makes, whichever release they run.
//!
//! The price is that a dead runner keeps its key for those last seconds, and that all other leases
//! last longer by the time left out. While no run is in progress, the clock never stops.

use crate::lock_table::Stamp;

/// The maximum time between stamps while a lock is held: a second, less an allowance for a late
/// timer.
pub(super) const STAMP_NANOS_MAX: u64 = 900_000_000;

/// The maximum time between stamps while all grants are sticky: a minute, less an allowance for a
/// late timer and a commit.
pub(super) const IDLE_STAMP_NANOS_MAX: u64 = 59_000_000_000;

/// The minimum time between a stamp and an empty batch that only moves time forward.
const STAMP_NANOS_MIN: u64 = 5_000_000;

/// The last part of a runner's lease, which an outage does not use up. It leaves the runner time to
/// reconnect and report: a client needs up to 8 s to give up on a silent connection.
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
    /// The *limit*: the stamp at which cluster time stops until the next commit. It is `u64::MAX`
    /// if no run is in progress.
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

    /// Starts the epoch at `now`. `runner_end` is the earliest deadline of any runner's lease.
    pub(super) fn activated(&mut self, now: u64, runner_end: Option<Stamp>) {
        // Cluster time now catches up with the time in which there was no leader. Stop it
        // `FINISH_NANOS` before `runner_end`, or at `base` if the runner had less than that left.
        self.limit = limit(self.base, runner_end);
        // The entry that began the epoch is a commit, so time may advance by `COMMIT_STEP_NANOS`.
        self.committed(now, self.at(now), runner_end);
    }

    /// Moves the limit forward, because the batch with the stamp `applied` has committed.
    /// `runner_end` is the earliest deadline of any runner's lease.
    pub(super) fn committed(&mut self, now: u64, applied: Stamp, runner_end: Option<Stamp>) {
        // If the clock is standing at the old limit, discard the time for which it has stood.
        // Otherwise cluster time would jump forward as soon as the limit is raised.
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

    /// Returns cluster time at `now`, without recording it as a stamp. The result stops at the
    /// limit, and is never before the latest stamp.
    pub(super) fn at(&self, now: u64) -> Stamp {
        self.last.max(self.unlimited(now).min(self.limit))
    }

    /// Returns what cluster time would be at `now` if there were no limit.
    fn unlimited(&self, now: u64) -> Stamp {
        let passed = now.saturating_sub(self.base_at);
        Stamp(self.base.0.saturating_add(passed))
    }

    /// If the limit is holding time back, restarts the count from the present cluster time. The
    /// time beyond the limit is then never made up.
    fn leave_out_excess(&mut self, now: u64) {
        if self.unlimited(now) > self.at(now) {
            (self.base, self.base_at) = (self.at(now), now);
        }
    }

    /// Returns the latest stamp.
    pub(super) fn last(&self) -> Stamp {
        self.last
    }

    /// Returns the monotonic time at which the next stamp is due.
    ///
    /// Normally that is `nanos_max` after the last stamp. If a lease ends sooner, at `end`, the
    /// stamp is due then, but no sooner than [`STAMP_NANOS_MIN`] after the last one.
    ///
    /// `end` is the first deadline after [`last`](Self::last). Earlier deadlines already have a
    /// stamp that expires them.
    pub(super) fn due_at(&self, end: Option<Stamp>, nanos_max: u64) -> u64 {
        let latest = self.last.0.saturating_add(nanos_max);
        let wanted = end.map_or(latest, |end| end.0.min(latest));
        let due = wanted.max(self.last.0.saturating_add(STAMP_NANOS_MIN));
        // Convert from cluster time to monotonic time.
        self.base_at.saturating_add(due.saturating_sub(self.base.0))
    }
}

/// Returns how far time may advance without a commit: to [`FINISH_NANOS`] before `runner_end`, but
/// at least to `floor`. If no run is in progress, there is no limit.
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
