//! In quiet times a key that is surely free goes to a client that waits for it.
//!
//! A violation is an acquire with a wait that was told `T`, or had to wait, although its key had
//! surely been free ([`HoldTimes`]) for [`FREE_NS_MAX`] all along. That finds a lease that ends too
//! late as well, if a client waits for its end.
//!
//! Readers do not wait for each other. For them a key is free while no other kind of acquire holds
//! it or waits for it.
//!
//! Misses: a free permit beside a held one.

use super::hold_times::HoldTimes;
use super::quiet::QuietPeriods;
use super::violation::{Violation, ms};
use crate::history::{Call, History, MS, Operation, Outcome, Refusal, S, Terms};

/// How long a free key may be left while a client waits for it, in nanoseconds. Milliseconds are
/// usual; this leaves room for a machine that is busy with other things.
const FREE_NS_MAX: u64 = 1_800 * MS;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let quiet = QuietPeriods::of(history);
    let keys = history.by_key();
    keys.iter()
        .flat_map(|(key, operations)| overlooked(key, operations, &quiet))
        .collect()
}

fn overlooked(key: &str, operations: &[&Operation], quiet: &QuietPeriods<'_>) -> Vec<Violation> {
    let holds = HoldTimes::of(operations, quiet);
    let is_reader = |op: &Operation| {
        op.call
            .terms()
            .is_some_and(|terms| terms.limit == Terms::SHARED)
    };
    let others: Vec<&Operation> = operations
        .iter()
        .copied()
        .filter(|op| !is_reader(op))
        .collect();
    let other_holds = (others.len() < operations.len()).then(|| HoldTimes::of(&others, quiet));
    let mut violations = Vec::new();
    let waiters = operations.iter().filter(|op| has_waited(op));
    for waiter in waiters.filter(|op| quiet.contain_call(op)) {
        let until = |holds: &HoldTimes| holds.known_until(waiter).max(holds.unknown_until(waiter));
        let mut held_until = until(&holds);
        if let Some(other_holds) = other_holds.as_ref().filter(|_| is_reader(waiter)) {
            let earlier = others.iter().take_while(|op| op.called < waiter.ended);
            let queued = earlier
                .filter(|op| op.call.terms().is_some())
                .map(|op| op.ended);
            held_until = held_until.min(queued.fold(until(other_holds), u64::max));
        }
        let free = held_until.max(waiter.called);
        if waiter.ended.saturating_sub(free) >= FREE_NS_MAX {
            let text = format!("it was overlooked: the key is free since {}", ms(free));
            violations.push(Violation::at_key(key, waiter.ended, &[waiter], text));
        }
    }
    violations
}

/// Returns true for an acquire that waited so long that it may have been overlooked.
fn has_waited(operation: &Operation) -> bool {
    let Call::Acquire { wait_s, .. } = operation.call else {
        return false;
    };
    let answered = match operation.outcome {
        Outcome::Ok(_) => wait_s > 0,
        Outcome::Fail(Refusal::TimedOut) => u64::from(wait_s) * S > FREE_NS_MAX,
        _ => false,
    };
    answered && operation.ended >= operation.called + FREE_NS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::UnknownReason;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    #[test]
    fn a_waiter_on_a_held_key_is_not_overlooked() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .refused("k", 4, 10, 3_950, Refusal::TimedOut)
            .released("k", 1, 4_000, 4_005);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_waiter_on_a_free_key_is_overlooked() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .released("k", 1, 1_000, 1_005)
            .refused("k", 4, 10, 3_950, Refusal::TimedOut);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_waiter_that_was_served_late_was_overlooked_meanwhile() {
        let build = HistoryBuilder::default()
            .grant("k", 2, 0, 5, 1)
            .grant("k", 10, 6, 5_006, 2);
        assert_eq!(count(build), 1);
        let build = HistoryBuilder::default()
            .grant("k", 2, 0, 5, 1)
            .grant("k", 10, 6, 3_500, 2);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_lease_that_ends_late_is_found() {
        let next = |answered| {
            HistoryBuilder::default()
                .grant("k", 2, 0, 5, 1)
                .grant("k", 10, 6, answered, 2)
        };
        assert_eq!(count(next(4_900)), 1);
        assert_eq!(count(next(3_900)), 0);
    }

    #[test]
    fn a_vanished_client_does_not_hold_a_key_for_long() {
        let vanished = |gone, ended| {
            HistoryBuilder::default()
                .grant("k", 10, 0, 5, 1)
                .unknown("k", 60, 6, gone, UnknownReason::Vanished)
                .released("k", 1, 1_000, 1_005)
                .refused("k", 20, 10, ended, Refusal::TimedOut)
        };
        assert_eq!(count(vanished(1_003, 19_950)), 1);
        assert_eq!(count(vanished(18_000, 19_950)), 0);
    }

    #[test]
    fn a_lost_acquire_of_unknown_fate_may_hold_it() {
        let build = HistoryBuilder::default()
            .unknown("k", 60, 6, 100, UnknownReason::Lost)
            .refused("k", 20, 10, 19_950, Refusal::TimedOut);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_reader_waits_only_for_other_kinds_of_acquire() {
        let readers = |build: HistoryBuilder| {
            let first = build.grant("k", 10, 0, 5, 1).limit(Terms::SHARED);
            count(first.grant("k", 10, 10, 3_000, 2).limit(Terms::SHARED))
        };
        assert_eq!(readers(HistoryBuilder::default()), 1);
        let writer = HistoryBuilder::default().refused("k", 3, 6, 2_950, Refusal::TimedOut);
        assert_eq!(readers(writer), 0);
    }

    #[test]
    fn a_fault_meanwhile_excuses() {
        let build = HistoryBuilder::default()
            .fault("kill", "a", None, (2_000, 2_100), 1)
            .refused("k", 4, 10, 3_950, Refusal::TimedOut);
        assert_eq!(count(build), 0);
    }
}
