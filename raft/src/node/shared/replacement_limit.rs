//! Decides how long an empty node waits before it replaces the voter with its address.
//!
//! Handles: *nodes that were started without their volumes.* A replaced id is never admitted again.
//! If two of three were replaced before the volumes came back, no quorum would be left. So a
//! replacement waits, counted from when the empty node joined, and the next one waits for an hour.
//!
//! Any node may be the next leader, so each one watches the membership itself. It stores *that*
//! there was a replacement and not when, because no clock outlives a process: after a restart both
//! waits begin again. They get longer by that, never shorter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The least time between two replacements that no operator has asked for.
const INTERVAL_MIN: Duration = Duration::from_secs(3600);

/// The part that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterHistory {
    voters: BTreeSet<u64>,
    /// True until [`INTERVAL_MIN`] has passed after a replacement.
    replaced_lately: bool,
}

/// The reason why a learner does not replace a voter yet, with the time that is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplacementWait {
    /// The voter's data may still come back.
    Delay(Duration),
    /// Another voter was replaced lately.
    Interval(Duration),
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct ReplacementLimit {
    delay: Duration,
    history: VoterHistory,
    /// The last replacement, or the start of this process if that is later.
    replaced_at: Instant,
    /// The learners of the membership, and when each was first seen.
    learners: BTreeMap<u64, Instant>,
}

impl ReplacementLimit {
    /// A `delay` of zero switches both waits off.
    pub(crate) fn new(now: Instant, delay: Duration, history: VoterHistory) -> Self {
        Self {
            delay,
            history,
            replaced_at: now,
            learners: BTreeMap::new(),
        }
    }

    pub(crate) fn history(&self) -> &VoterHistory {
        &self.history
    }

    /// Takes a committed membership that is not joint.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        voters: BTreeSet<u64>,
        learners: impl IntoIterator<Item = u64>,
    ) {
        let before = &self.history.voters;
        // One voter has gone, and another one has come.
        if !before.is_subset(&voters) && !voters.is_subset(before) {
            self.history.replaced_lately = true;
            self.replaced_at = now;
        }
        self.history.replaced_lately &= now < self.replaced_at + INTERVAL_MIN;
        self.history.voters = voters;
        self.learners = learners
            .into_iter()
            .map(|id| (id, self.joined_at(now, id)))
            .collect();
    }

    fn joined_at(&self, now: Instant, learner: u64) -> Instant {
        self.learners.get(&learner).copied().unwrap_or(now)
    }

    /// Returns the longer of the waits of `learner`; `None` if it may replace a voter now.
    pub(crate) fn wait(&self, now: Instant, learner: u64) -> Option<ReplacementWait> {
        if self.delay.is_zero() {
            return None;
        }
        let delay = (self.joined_at(now, learner) + self.delay).saturating_duration_since(now);
        let interval = (self.replaced_at + INTERVAL_MIN).saturating_duration_since(now);
        if self.history.replaced_lately && interval > delay {
            return Some(ReplacementWait::Interval(interval));
        }
        (!delay.is_zero()).then_some(ReplacementWait::Delay(delay))
    }
}

#[cfg(test)]
mod tests {
    use super::ReplacementWait::{Delay, Interval};
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn of_three(start: Instant, delay: Duration) -> ReplacementLimit {
        let mut limit = ReplacementLimit::new(start, delay, VoterHistory::default());
        limit.observe(start, [1, 2, 3].into(), []);
        limit
    }

    #[test]
    fn the_delay_counts_from_when_the_learner_joined_and_growing_is_no_replacement() {
        let start = Instant::now();
        let at = |minutes: u32| start + minutes * MINUTE;
        let mut limit = of_three(start, 5 * MINUTE);
        limit.observe(at(10), [1, 2, 3, 4].into(), [20]);
        limit.observe(at(12), [1, 2, 3].into(), [20]);
        assert_eq!(limit.wait(at(14), 20), Some(Delay(MINUTE)));
        assert_eq!(limit.wait(at(15), 20), None);
        assert_eq!(limit.wait(at(15), 21), Some(Delay(5 * MINUTE)));
    }

    #[test]
    fn a_second_replacement_waits_for_an_hour_and_a_restart_does_not_shorten_it() {
        let start = Instant::now();
        let at = |minutes: u32| start + minutes * MINUTE;
        let restarted = |limit: &ReplacementLimit, now| {
            ReplacementLimit::new(now, MINUTE, limit.history().clone())
        };
        let mut limit = of_three(start, MINUTE);
        limit.observe(at(10), [1, 20, 3].into(), [30]);
        assert_eq!(limit.wait(at(69), 30), Some(Interval(MINUTE)));
        assert_eq!(
            restarted(&limit, at(69)).wait(at(70), 30),
            Some(Interval(59 * MINUTE))
        );
        limit.observe(at(70), [1, 20, 3].into(), [30]);
        assert_eq!(limit.wait(at(70), 30), None);
        assert_eq!(
            restarted(&limit, at(70)).wait(at(70), 30),
            Some(Delay(MINUTE))
        );
    }

    #[test]
    fn without_a_delay_one_replacement_follows_the_other() {
        let start = Instant::now();
        let mut limit = of_three(start, Duration::ZERO);
        limit.observe(start, [1, 20, 3].into(), [30]);
        assert_eq!(limit.wait(start, 30), None);
    }
}
