//! `B` comes only at a limit.
//!
//! A violation is a `B` although fewer requests were unanswered at any time of the call than any
//! limit admits. Sound, because an acquire is counted from its arrival to its answer, so the server
//! never counts one that had not been called or was answered. One of unknown outcome may have
//! stayed in its queue for the longest wait that there is. A limit with hysteresis refuses from
//! 90 % on and until use falls below 75 %, so less than that shows that it is open. A disk without
//! room is a limit as well.
//!
//! A `B` for an acquire that was proven to be in its queue is a violation at any load: limits turn
//! an acquire away on arrival or never, so no waiter loses its place to a later one.
//!
//! Misses: a limit that is applied too early while many requests are unanswered.

use super::fault_reach::SETTLE_NS;
use super::violation::Violation;
use crate::history::{Call, History, Operation, Outcome, Refusal, S};

/// The limit on waiters of one key, and the setting that changes it.
const KEY_WAITERS_MAX: u64 = 2048;
const KEY_WAITERS_SETTING: &str = "MAX_WAITERS";

/// The limit on waiters in all, and the setting that changes it.
const WAITERS_MAX: u64 = 16_384;
const WAITERS_SETTING: &str = "MAX_TOTAL_WAITERS";

/// The limit on acquires in flight.
const IN_FLIGHT_MAX: u64 = 4096;

/// The limit on active keys.
const KEYS_MAX: u64 = 65_536;

/// The longest wait that there is, in nanoseconds.
const WAIT_NS_MAX: u64 = 255 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let was_refused =
        |op: &Operation| op.outcome == Outcome::Fail(Refusal::Busy) && op.call.terms().is_some();
    if !history.operations.iter().any(was_refused) {
        return Vec::new();
    }
    let setting = |name, default| history.info.setting(name).unwrap_or(default);
    let key_waiters_max = setting(KEY_WAITERS_SETTING, KEY_WAITERS_MAX);
    let all_max = IN_FLIGHT_MAX.min(setting(WAITERS_SETTING, WAITERS_MAX)) * 3 / 4;
    let keys = history.by_key();
    // Each key that was ever used may be active still.
    if keys.len() as u64 >= KEYS_MAX * 3 / 4 {
        return Vec::new();
    }
    let all = Unanswered::of(history.operations.iter());
    let mut violations = Vec::new();
    for (key, operations) in keys {
        let mut refused = operations.iter().filter(|op| was_refused(op)).peekable();
        if refused.peek().is_none() {
            continue;
        }
        let of_key = Unanswered::of(operations.iter().copied());
        let (queued, refused): (Vec<&Operation>, Vec<_>) =
            refused.partition(|op| op.arrived.is_some());
        violations.extend(queued.into_iter().map(|operation| {
            let text = "it lost its place in the queue";
            Violation::at_key(key, operation.ended, &[operation], text)
        }));
        let unfounded = refused.into_iter().filter(|operation| {
            of_key.besides(operation) < key_waiters_max
                && all.besides(operation) < all_max
                && !is_disk_short(history, operation)
        });
        violations.extend(unfounded.map(|operation| {
            let text = "it was refused as if the server was busy, and no limit was near";
            Violation::at_key(key, operation.ended, &[operation], text)
        }));
    }
    violations
}

/// Returns true if a disk may have had no room during a call.
fn is_disk_short(history: &History, operation: &Operation) -> bool {
    let faults = history.faults.iter();
    let mut faults = faults.filter(|fault| fault.begin.kind.contains("disk"));
    faults.any(|fault| {
        let over = fault.ended.saturating_add(SETTLE_NS);
        fault.began <= operation.ended && over >= operation.called
    })
}

/// When acquires began to be unanswered, and when they ceased to be.
struct Unanswered {
    from: Vec<u64>,
    to: Vec<u64>,
}

impl Unanswered {
    fn of<'a>(operations: impl Iterator<Item = &'a Operation>) -> Self {
        let acquires = operations.filter(|op| matches!(op.call, Call::Acquire { .. }));
        let times = acquires.map(|op| {
            let to = match op.outcome {
                Outcome::Info(_) => op.ended.saturating_add(WAIT_NS_MAX),
                _ => op.ended,
            };
            (op.called, to)
        });
        let (mut from, mut to): (Vec<u64>, Vec<u64>) = times.unzip();
        from.sort_unstable();
        to.sort_unstable();
        Self { from, to }
    }

    /// Returns how many other acquires may have been unanswered at some moment of this one.
    fn besides(&self, operation: &Operation) -> u64 {
        let begun = self.from.partition_point(|from| *from <= operation.ended);
        let over = self.to.partition_point(|to| *to < operation.called);
        (begun - over).saturating_sub(1) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::UnknownReason;
    use crate::history::builder::HistoryBuilder;

    fn refused(build: HistoryBuilder) -> HistoryBuilder {
        build.refused("k", 9, 1_000, 1_001, Refusal::Busy)
    }

    #[test]
    fn a_waiter_that_loses_its_place_is_found_at_any_limit() {
        let full = || refused(HistoryBuilder::default().fault("full-disk", "a", None, (1, 2), 1));
        assert_eq!(check(&full().history()), []);
        assert_eq!(check(&full().arrived(1_000).history()).len(), 1);
    }

    #[test]
    fn a_refusal_without_a_limit_is_found() {
        let mut build = HistoryBuilder::default();
        for _ in 0..500 {
            build = refused(build);
        }
        assert_eq!(check(&build.history()).len(), 500);
    }

    #[test]
    fn a_full_queue_or_disk_is_a_reason() {
        let full = HistoryBuilder::default().fault("full-disk", "a", None, (1, 2), 1);
        assert_eq!(check(&refused(full).history()), []);
        let found = |waiters| {
            let mut build = HistoryBuilder::default();
            for _ in 0..waiters {
                build = build.grant("k", 1, 0, 2_000, 1);
            }
            let mut history = refused(build).history();
            let limit = (KEY_WAITERS_SETTING.to_owned(), "2".to_owned());
            history.info.settings.extend([limit]);
            check(&history).len()
        };
        assert_eq!(found(1), 1);
        assert_eq!(found(2), 0);
    }

    #[test]
    fn the_limit_on_all_waiters_is_a_reason_from_three_quarters_on() {
        let found = |waiters, ended| {
            let build = (0..waiters).fold(HistoryBuilder::default(), |build, _| {
                build.grant("other", 1, 0, ended, 1)
            });
            let mut history = refused(build).history();
            history
                .info
                .settings
                .insert(WAITERS_SETTING.into(), "8".into());
            check(&history).len()
        };
        assert_eq!([found(6, 1_000), found(5, 1_000), found(6, 999)], [0, 1, 1]);
    }

    #[test]
    fn the_limit_on_keys_is_a_reason_from_three_quarters_on() {
        let found = |keys| {
            let used = |build: HistoryBuilder, key: u64| build.released(&key.to_string(), 1, 0, 1);
            check(&refused((1..keys).fold(HistoryBuilder::default(), used)).history()).len()
        };
        assert_eq!([49_151, 49_152].map(found), [1, 0]);
    }

    #[test]
    fn a_lost_acquire_may_keep_its_place_for_the_longest_wait() {
        let found = |at| {
            let lost = HistoryBuilder::default().unknown("k", 1, 0, 0, UnknownReason::Lost);
            let mut history = lost.refused("k", 9, at, at, Refusal::Busy).history();
            history
                .info
                .settings
                .insert(KEY_WAITERS_SETTING.into(), "1".into());
            check(&history).len()
        };
        assert_eq!([255_000, 255_001].map(found), [0, 1]);
    }

    #[test]
    fn a_disk_that_is_full_later_is_no_reason() {
        let later = HistoryBuilder::default().fault("full-disk", "a", None, (2_000, 3_000), 1);
        assert_eq!(check(&refused(later).history()).len(), 1);
    }
}
