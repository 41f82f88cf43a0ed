//! Decides whether another batch may be proposed while earlier ones are in flight.
//!
//! A commit costs far more CPU than a request. So when commits are quick, a request waits for the
//! batch in flight, and then shares the next commit with all requests that arrived meanwhile. When
//! commits are slow, because of distance, the disk or their size, several batches overlap.

/// The maximum number of batches in flight. It is enough to keep the network, the disk and the
/// state machine busy at the same time. More would only make batches smaller.
const BATCHES_IN_FLIGHT_MAX: usize = 4;

/// A commit counts as quick if it takes less than this many nanoseconds.
const QUICK_COMMIT_NS: u64 = 2_000_000;

/// After a quick commit, small batches do not overlap for this many nanoseconds.
const QUICK_PERIOD_NS: u64 = 1_000_000_000;

/// This many pending requests get a batch of their own even while commits are quick. With a higher
/// threshold, a busy client could have all of its requests in one batch. The client would then be
/// idle during each commit, and the nodes would be idle until its next requests arrived.
const LARGE_BATCH_MIN: usize = 16;

/// Tracks how quick recent commits were. Times are monotonic nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// The sequence number of the batch that is being timed, and when it was proposed.
    timed: Option<(u64, u64)>,
    /// Until this time, commits count as quick. Each quick commit moves it forward.
    quick_until: u64,
}

impl Pipeline {
    /// Returns true if a batch of `pending` requests may be proposed now. If not, the caller should
    /// check again when the next batch has been applied.
    pub(super) fn has_room(&self, now: u64, in_flight: usize, pending: usize) -> bool {
        let may_overlap = now >= self.quick_until || pending >= LARGE_BATCH_MIN;
        in_flight == 0 || (may_overlap && in_flight < BATCHES_IN_FLIGHT_MAX)
    }

    /// Records that a batch was proposed while `in_flight` others were in flight.
    pub(super) fn proposed(&mut self, now: u64, sequence: u64, in_flight: usize) {
        // One batch is timed at a time. If no batch is in flight but one is still being timed, that
        // batch was never applied here, as after a loss of leadership. Time this one instead.
        if self.timed.is_none() || in_flight == 0 {
            self.timed = Some((sequence, now));
        }
    }

    /// Records that a batch of this process was applied.
    pub(super) fn applied(&mut self, now: u64, sequence: u64) {
        if let Some((_, proposed)) = self.timed.take_if(|(timed, _)| *timed == sequence)
            && now.saturating_sub(proposed) < QUICK_COMMIT_NS
        {
            self.quick_until = now + QUICK_PERIOD_NS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_commit_of(nanos: u64) -> Pipeline {
        let mut pipeline = Pipeline::default();
        pipeline.proposed(0, 1, 0);
        pipeline.applied(nanos, 1);
        pipeline
    }

    #[test]
    fn slow_commits_overlap_up_to_the_limit() {
        let pipeline = after_commit_of(QUICK_COMMIT_NS);
        assert!(pipeline.has_room(QUICK_COMMIT_NS, BATCHES_IN_FLIGHT_MAX - 1, 1));
        assert!(!pipeline.has_room(QUICK_COMMIT_NS, BATCHES_IN_FLIGHT_MAX, LARGE_BATCH_MIN));
    }

    #[test]
    fn after_a_quick_commit_only_large_batches_overlap_for_a_while() {
        let pipeline = after_commit_of(1);
        assert!(pipeline.has_room(2, 0, 1));
        assert!(!pipeline.has_room(2, 1, LARGE_BATCH_MIN - 1));
        assert!(pipeline.has_room(2, 1, LARGE_BATCH_MIN));
        assert!(pipeline.has_room(1 + QUICK_PERIOD_NS, 1, 1));
    }

    #[test]
    fn timing_goes_on_after_a_lost_batch() {
        let mut pipeline = Pipeline::default();
        pipeline.proposed(0, 1, 0);
        pipeline.proposed(QUICK_PERIOD_NS, 2, 0);
        pipeline.applied(QUICK_PERIOD_NS + 1, 2);
        assert!(!pipeline.has_room(QUICK_PERIOD_NS + 2, 1, 1));
    }
}
