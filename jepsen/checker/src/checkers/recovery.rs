//! After all faults are taken back, every key that was used can be taken within the longest lease
//! that was asked for it, plus an election, plus 2 s.
//!
//! The run's last client, number [`LAST_CLIENT`], asks for each of them as soon as all is healed;
//! the time counts from its call. If it does not learn the outcome, because leadership changed once
//! more, it asks again, and the lease of the lost grant counts as well. The time begins again after
//! the machine has stood still, which can cost the leader its quorum and so prolong every lease.

use std::collections::BTreeMap;

use super::quiet::QuietPeriods;
use super::violation::Violation;
use crate::history::{Call, History, LAST_CLIENT, MS, Operation, Outcome, S};

/// The time that is allowed on top of lease and election, in nanoseconds.
const MARGIN_NS: u64 = 2 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let Some(healed) = history.healed else {
        return Vec::new();
    };
    let election = history.info.election_ms * MS;
    let unstalled = QuietPeriods::of_machine(history);
    // The longest lease that each key was asked for with, so far.
    let mut leases: BTreeMap<&str, u64> = BTreeMap::new();
    // The last client's newest call for each key, and when it has to be granted.
    let mut newest: BTreeMap<&str, (&Operation, u64)> = BTreeMap::new();
    let mut judged = Vec::new();
    for operation in &history.operations {
        let (Call::Acquire { key, lease_s, .. } | Call::Renew { key, lease_s, .. }) =
            &operation.call
        else {
            continue;
        };
        let lease = leases.entry(key).or_default();
        if operation.client == LAST_CLIENT && operation.called >= healed {
            let latest = unstalled.first_after(operation.called, *lease + election + MARGIN_NS);
            if let Some(before) = newest.insert(key, (operation, latest))
                && !matches!(before.0.outcome, Outcome::Info(_))
            {
                judged.push(before);
            }
        }
        *lease = (*lease).max(u64::from(*lease_s) * S);
    }
    judged.extend(newest.into_values());
    let late = judged
        .into_iter()
        .filter(|(operation, latest)| operation.grant().is_none() || operation.ended > *latest);
    late.map(|(operation, latest)| {
        let text = "the key could not be taken in time after all was healed";
        let at = operation.ended.min(latest);
        Violation::at_key(operation.call.key(), at, &[operation], text)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;
    use crate::history::{Refusal, UnknownReason};

    fn count(build: HistoryBuilder) -> usize {
        let mut history = build.history();
        for operation in &mut history.operations {
            if history.healed.is_some_and(|at| operation.called >= at) {
                operation.client = LAST_CLIENT;
            }
        }
        check(&history).len()
    }

    #[test]
    fn a_key_that_is_taken_within_its_lease_is_fine() {
        let build = HistoryBuilder::default()
            .grant("k", 5, 0, 5, 1)
            .healed(1_000)
            .grant("k", 1, 1_000, 9_000, 2);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_key_that_is_taken_late_or_never_is_found() {
        let build = HistoryBuilder::default()
            .grant("k", 5, 0, 5, 1)
            .healed(1_000)
            .grant("k", 1, 1_000, 9_001, 2)
            .refused("j", 9, 1_000, 9_900, Refusal::TimedOut);
        assert_eq!(count(build), 2);
    }

    #[test]
    fn a_machine_that_stood_still_excuses_a_late_grant_but_not_a_missing_one() {
        let stalled = || {
            let build = HistoryBuilder::default().grant("k", 5, 0, 5, 1);
            build.healed(1_000).stalled(6_000, 4_000)
        };
        assert_eq!(count(stalled().grant("k", 1, 1_000, 15_000, 2)), 0);
        assert_eq!(count(stalled().grant("k", 1, 1_000, 15_100, 2)), 1);
        let refused = stalled().refused("k", 9, 1_000, 9_900, Refusal::TimedOut);
        assert_eq!(count(refused), 1);
    }

    #[test]
    fn a_call_of_unknown_outcome_shows_nothing_if_the_key_is_taken_then() {
        let lost = || {
            let build = HistoryBuilder::default().healed(1_000);
            build.unknown("k", 5, 1_000, 1_100, UnknownReason::Indeterminate)
        };
        assert_eq!(count(lost().grant("k", 5, 1_200, 9_200, 1)), 0);
        assert_eq!(count(lost().grant("k", 5, 1_200, 9_201, 1)), 1);
        assert_eq!(count(lost()), 1);
    }

    #[test]
    fn other_clients_are_promised_nothing() {
        let other = HistoryBuilder::default()
            .healed(1)
            .refused("k", 0, 2, 3, Refusal::TimedOut);
        assert_eq!(check(&other.history()), []);
    }
}
