//! A key never has more holders than the smallest limit among them, and a claim never holds it
//! twice. With limit 1 that is mutual exclusion, and no writer stands beside a reader.
//!
//! The holders beside a grant are those with a smaller token that surely held the key until after
//! its answer ([`Tenures::held_until`]). Sound, because tokens are drawn in the order of the grants
//! and a grant is answered after it was made: all of them held the key at that moment. No
//! tolerance: all moments are of one clock, the one that servers count with.
//!
//! Misses: a lease that expires early by less than a round trip.

use super::tenures::Tenures;
use super::violation::{Violation, ms};
use crate::history::{Grant, History, Operation};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let keys = history.by_key();
    keys.iter()
        .flat_map(|(key, operations)| overlaps(key, operations, &history.token_floors))
        .collect()
}

fn overlaps(key: &str, operations: &[&Operation], floors: &[u64]) -> Vec<Violation> {
    let mut grants: Vec<Grant<'_>> = operations.iter().filter_map(|op| op.grant()).collect();
    grants.sort_by_key(|grant| grant.token);
    let tenures = Tenures::of(operations);
    // The earliest answer among each grant and all later ones.
    let mut answered: Vec<u64> = grants.iter().map(|grant| grant.op.ended).collect();
    for index in (1..answered.len()).rev() {
        answered[index - 1] = answered[index - 1].min(answered[index]);
    }
    let mut earlier: Vec<(u64, Grant<'_>)> = Vec::new();
    let mut violations = Vec::new();
    for (grant, answered) in grants.into_iter().zip(answered) {
        earlier.retain(|(end, _)| *end > answered);
        let beside = earlier.iter().copied();
        let beside: Vec<_> = beside
            .filter(|(end, holder)| grant.op.ended < *end && holder.token != grant.token)
            .collect();
        violations.extend(conflict(key, grant, &beside, floors));
        earlier.push((tenures.held_until(grant), grant));
    }
    violations
}

/// Judges a grant against the holders beside it, each of which comes with its end.
fn conflict(
    key: &str,
    grant: Grant<'_>,
    beside: &[(u64, Grant<'_>)],
    floors: &[u64],
) -> Option<Violation> {
    let at = grant.op.ended;
    let limits = beside.iter().map(|(_, holder)| holder.terms.limit);
    let limit = limits.fold(grant.terms.limit, u16::min);
    if beside.len() >= limit.into() {
        let end = beside.iter().map(|(end, _)| *end).min()?;
        let text = format!("granted {} early, under a limit of {limit}", ms(end - at));
        let ops: Vec<_> = beside
            .iter()
            .map(|(_, holder)| holder.op)
            .chain([grant.op])
            .collect();
        return Some(Violation::at_key(key, at, &ops, text));
    }
    // A token floor removes the claims of the grants below it.
    let (_, twin) = beside.iter().find(|(_, holder)| {
        grant.terms.claim != 0
            && holder.terms.claim == grant.terms.claim
            && !floors
                .iter()
                .any(|floor| (holder.token..grant.token).contains(floor))
    })?;
    let text = "a claim holds the key twice, or a stale attempt replaced its grant";
    Some(Violation::at_key(key, at, &[twin.op, grant.op], text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;
    use crate::history::{Answer, Outcome, Terms, UnknownReason};

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    #[test]
    fn one_after_the_other_is_fine() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .released("k", 1, 20, 30)
            .grant("k", 10, 1, 25, 2)
            .grant("k", 10, 3, 10_001, 3);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn other_keys_do_not_exclude() {
        let build = HistoryBuilder::default()
            .grant("a", 10, 0, 5, 1)
            .grant("b", 10, 0, 5, 2);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn an_answer_within_the_lease_is_found() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .grant("k", 10, 1, 9_999, 2);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn an_answer_before_the_release_was_called_is_found() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .grant("k", 10, 1, 19, 2)
            .released("k", 1, 20, 30);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn the_holder_need_not_be_the_one_right_before() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .grant("k", 1, 1, 10_001, 2)
            .released("k", 2, 10_002, 10_003)
            .grant("k", 60, 10_003, 10_010, 3)
            .grant("k", 1, 10_004, 70_004, 4)
            .released("k", 4, 70_005, 70_006);
        assert_eq!(count(build), 0);
        let build = HistoryBuilder::default()
            .grant("k", 60, 0, 5, 1)
            .grant("k", 1, 0, 60_000, 2)
            .released("k", 2, 4, 5)
            .grant("k", 1, 2, 30_000, 3);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_ticket_holds_until_it_says() {
        let early = HistoryBuilder::default()
            .ticket("k", 10, (0, 4_000), 1, 13_000)
            .grant("k", 10, 1, 12_999, 2);
        assert_eq!(count(early), 1);
        let right = HistoryBuilder::default()
            .ticket("k", 10, (0, 4_000), 1, 13_000)
            .grant("k", 10, 1, 13_000, 2);
        assert_eq!(count(right), 0);
    }

    #[test]
    fn the_smallest_limit_among_the_holders_counts() {
        let found = |limits: &[u16]| {
            let grants = (1..).zip(limits);
            count(
                grants.fold(HistoryBuilder::default(), |build, (token, limit)| {
                    build.grant("k", 10, 0, 5, token).limit(*limit)
                }),
            )
        };
        assert_eq!(found(&[3, Terms::SHARED, 3]), 0);
        assert_eq!(found(&[2, 3, 3]), 1);
        assert_eq!(found(&[3, 3, 2]), 1);
        assert_eq!(found(&[Terms::SHARED, 1]), 1);
        assert_eq!(found(&[1, Terms::SHARED]), 1);
    }

    #[test]
    fn only_an_answered_renewal_extends_a_hold_and_it_counts_from_its_call() {
        let renewed = || {
            let build = HistoryBuilder::default().grant("k", 10, 0, 5, 1);
            build.claimed(7, 1).renewed("k", 1, 7, (4_000, 6_000))
        };
        let next = |build: HistoryBuilder, at| count(build.grant("k", 1, 9, at, 2));
        assert_eq!([13_999, 14_000].map(|at| next(renewed(), at)), [1, 0]);
        let lost = || renewed().outcome(Outcome::Info(UnknownReason::Lost));
        assert_eq!([9_999, 10_000].map(|at| next(lost(), at)), [1, 0]);
    }

    #[test]
    fn only_a_higher_attempt_replaces_a_grant() {
        for limit in [1, Terms::SHARED] {
            let found = |attempt| {
                let first = HistoryBuilder::default().grant("k", 10, 0, 5, 1);
                let both = first.claimed(7, 2).limit(limit).grant("k", 10, 6, 9, 2);
                count(both.claimed(7, attempt).limit(limit))
            };
            assert_eq!([1, 2, 3].map(found), [1, 1, 0]);
        }
    }

    #[test]
    fn a_withdrawal_ends_only_a_grant_of_its_claim_that_was_made_before_its_answer() {
        let found = |claim, times| {
            let build = HistoryBuilder::default().grant("k", 10, 10, 15, 1);
            let build = build
                .claimed(7, 1)
                .withdrawn("k", claim, times, Answer::Released);
            count(build.grant("k", 10, 20, 30, 2))
        };
        assert_eq!(found(7, (16, 40)), 0);
        assert_eq!(found(8, (16, 40)), 1);
        assert_eq!(found(7, (1, 9)), 1);
    }
}
