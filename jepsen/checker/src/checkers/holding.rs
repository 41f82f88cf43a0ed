//! A key is held only by a grant that lasts.
//!
//! An immediate try that is told `T`, and a release that is told `R`, say that the key was held at
//! some moment between call and answer. A grant must account for that:
//!
//! - for an `R`, the one with that token, whose lease must not surely be over;
//! - for a `T`, one that a client was told of and that may not have ended yet ([`HoldTimes`]);
//! - or else, for a `T`, an acquire of that key of unknown outcome. That one took a token which no
//!   client was told of, so such a token must be missing, in the right place, and each serves once.
//!
//! Sound, because a key is held by one token at a time, and the tokens of a key grow. The hold that
//! a try found began after every grant of that key that was over before the try, so it has a
//! greater token, and before every grant that was asked for after the try, so it has a smaller one.
//! Tries of a key without a known grant between them may have found the same hold, and need one
//! token. To take the needs in order of their upper ends, and to give each the least token, finds
//! tokens for all if there are enough. A shared grant may stand beside an older one, so only
//! exclusive grants are lower bounds.
//!
//! Misses: a lease that lasts too long after a disturbance, which restarts the count.

use std::collections::BTreeMap;

use super::hold_times::HoldTimes;
use super::missing_tokens::MissingTokens;
use super::quiet::QuietPeriods;
use super::tenures::Tenures;
use super::violation::Violation;
use crate::history::{Answer, Call, ClientKind, Grant, History, Operation, Outcome, Refusal};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let quiet = QuietPeriods::of(history);
    let mut violations = Vec::new();
    let mut hidden = Vec::new();
    for (key, operations) in history.by_key() {
        violations.extend(released_late(key, &operations, &quiet));
        let holds = HoldTimes::of(&operations, &quiet);
        let tries = operations.iter().filter(|op| found_held(op));
        // The first try that found each hold that no client was told of, by the token before it.
        let mut found: BTreeMap<u64, &Operation> = BTreeMap::new();
        for operation in tries.filter(|op| holds.known_until(op) < op.called) {
            if holds.unknown_until(operation) < operation.called {
                let text = "a try found the key held, and no grant can have held it";
                let at = operation.ended;
                violations.push(Violation::at_key(key, at, &[operation], text));
                continue;
            }
            let first = found
                .entry(holds.token_before(operation))
                .or_insert(operation);
            if operation.ended < first.ended {
                *first = operation;
            }
        }
        hidden.extend(found);
    }
    violations.extend(without_token(history, hidden));
    violations
}

/// Returns true for an immediate try that was told `T`, and for a `Timeout` of the official client,
/// which promises that others held the key.
fn found_held(operation: &Operation) -> bool {
    let Call::Acquire { wait_s, by, .. } = operation.call else {
        return false;
    };
    let was_told = operation.outcome == Outcome::Fail(Refusal::TimedOut);
    was_told && (wait_s == 0 || by == ClientKind::Official)
}

/// Finds releases that succeeded after the lease had ended.
fn released_late(key: &str, operations: &[&Operation], quiet: &QuietPeriods<'_>) -> Vec<Violation> {
    let grants = operations.iter().filter_map(|op| op.grant());
    let grants: BTreeMap<u64, Grant<'_>> = grants.map(|grant| (grant.token, grant)).collect();
    let tenures = Tenures::of(operations);
    let released = operations.iter().filter_map(|operation| {
        let Call::Release { token, .. } = &operation.call else {
            return None;
        };
        let grant = *grants.get(token)?;
        let is_late = operation.outcome == Outcome::Ok(Answer::Released)
            && tenures.expired_by(grant, quiet) < operation.called;
        let ops = [grant.op, operation];
        let text = "a release ended a grant whose lease was over";
        is_late.then(|| Violation::at_key(key, operation.ended, &ops, text))
    });
    released.collect()
}

/// Finds tries whose hold can't have a token. Each of `hidden` is a try, and what its hold's token
/// is greater than.
fn without_token(history: &History, hidden: Vec<(u64, &Operation)>) -> Vec<Violation> {
    // For each grant, in order of its call, the least token of it and all that were asked for
    // later.
    let grants = history.grants();
    let mut asked_later: Vec<(u64, u64)> =
        grants.map(|grant| (grant.op.called, grant.token)).collect();
    let mut least = u64::MAX;
    for (_, token) in asked_later.iter_mut().rev() {
        least = least.min(*token);
        *token = least;
    }
    let mut needs: Vec<(u64, u64, &Operation)> = hidden
        .into_iter()
        .map(|(above, operation)| {
            let later = asked_later.partition_point(|(called, _)| *called <= operation.ended);
            let below = asked_later.get(later).map_or(u64::MAX, |(_, token)| *token);
            (below, above, operation)
        })
        .collect();
    needs.sort_by_key(|(below, above, _)| (*below, *above));
    let mut missing = MissingTokens::of(history);
    needs.retain(|(below, above, _)| !missing.take(*above, *below));
    let blamed = needs.into_iter().map(|(_, _, operation)| {
        let text = "a try found the key held, and every token went to another grant";
        let ended = operation.ended;
        Violation::at_key(operation.call.key(), ended, &[operation], text)
    });
    blamed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::UnknownReason;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    fn lost(key: &str) -> HistoryBuilder {
        HistoryBuilder::default().unknown(key, 10, 0, 5, UnknownReason::Lost)
    }

    #[test]
    fn an_outage_that_is_told_as_a_wait_for_others_is_found() {
        let held = HistoryBuilder::default().grant("k", 10, 0, 5, 1);
        assert_eq!(count(held.timeout("k", 3, 1_000, 4_000)), 0);
        assert_eq!(
            count(HistoryBuilder::default().timeout("k", 3, 1_000, 4_000)),
            1
        );
    }

    #[test]
    fn a_try_during_a_hold_is_fine() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .refused("k", 0, 10_900, 10_901, Refusal::TimedOut)
            .grant("k", 10, 11_000, 11_005, 2)
            .refused("k", 0, 11_004, 11_008, Refusal::TimedOut)
            .released("k", 2, 11_010, 11_020)
            .refused("k", 0, 11_019, 11_030, Refusal::TimedOut);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_lease_that_never_ends_is_found_where_only_tries_ask() {
        let build = HistoryBuilder::default().grant("k", 10, 0, 5, 1).refused(
            "k",
            0,
            11_006,
            11_007,
            Refusal::TimedOut,
        );
        assert_eq!(count(build), 1);
        let released = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .released("k", 1, 10, 20)
            .refused("k", 0, 21, 22, Refusal::TimedOut);
        assert_eq!(count(released), 1);
    }

    #[test]
    fn a_lease_that_never_ends_is_found_where_only_its_holder_asks() {
        let released = |called| {
            HistoryBuilder::default()
                .grant("k", 10, 0, 5, 1)
                .released("k", 1, called, called + 1)
        };
        assert_eq!(count(released(11_005)), 0);
        assert_eq!(count(released(11_006)), 1);
    }

    #[test]
    fn a_lost_acquire_does_not_excuse_for_ever() {
        let held = |at| lost("k").refused("k", 0, at, at + 1, Refusal::TimedOut);
        assert_eq!(count(held(1_000)), 0);
        assert_eq!(count(held(12_005)), 0);
        assert_eq!(count(held(12_006)), 1);
        assert_eq!(count(held(100_000)), 1);
    }

    #[test]
    fn a_renewed_grant_excuses_a_try_and_a_withdrawn_one_does_not() {
        let held = || {
            HistoryBuilder::default()
                .grant("k", 10, 0, 5, 1)
                .claimed(7, 1)
        };
        let tried =
            |build: HistoryBuilder, at| count(build.refused("k", 0, at, at + 1, Refusal::TimedOut));
        let renewed = || held().renewed("k", 1, 7, (5_000, 5_005));
        assert_eq!([16_005, 16_006].map(|at| tried(renewed(), at)), [0, 1]);
        let withdrawn = || held().withdrawn("k", 7, (10, 20), Answer::Released);
        assert_eq!([20, 21].map(|at| tried(withdrawn(), at)), [0, 1]);
    }

    #[test]
    fn the_official_client_withdraws_a_lost_acquire_at_the_next_leader() {
        let found = |claim, next_leader, served| {
            let build = HistoryBuilder::default()
                .leader(1, "a")
                .fault("power", "a", None, (10_000, 10_001), 1)
                .indeterminate("k", 5, 9_999, 10_005)
                .claimed(claim, 0)
                .leader(11_000, next_leader)
                .timeout("k", 0, 10_010, served)
                .by_client(1)
                .refused("k", 0, 18_000, 18_001, Refusal::TimedOut);
            count(build)
        };
        assert_eq!(found(7, "b", 12_000), 1);
        assert_eq!(found(0, "b", 12_000), 0);
        assert_eq!(found(7, "a", 12_000), 0);
        assert_eq!(found(7, "b", 14_005), 0);
    }

    #[test]
    fn a_lost_acquire_excuses_only_with_a_missing_token() {
        let found = |token| {
            lost("k")
                .refused("k", 0, 1_000, 1_001, Refusal::TimedOut)
                .refused("k", 0, 1_002, 1_003, Refusal::TimedOut)
                .grant("other", 10, 1_010, 1_020, token)
        };
        assert_eq!(count(found(2)), 0);
        assert_eq!(count(found(1)), 1);
    }

    #[test]
    fn a_missing_token_serves_once() {
        let found = |token| {
            lost("a")
                .unknown("b", 10, 0, 5, UnknownReason::Lost)
                .refused("a", 0, 1_000, 1_001, Refusal::TimedOut)
                .refused("b", 0, 1_000, 1_001, Refusal::TimedOut)
                .grant("other", 10, 1_010, 1_020, token)
        };
        assert_eq!(count(found(3)), 0);
        assert_eq!(count(found(2)), 1);
    }

    #[test]
    fn a_lease_may_take_longer_when_the_leader_changes() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .fault("kill", "a", Some("a"), (9_000, 9_500), 1)
            .refused("k", 0, 13_000, 13_001, Refusal::TimedOut)
            .released("k", 1, 13_002, 13_003);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_token_that_is_missing_before_the_last_grant_of_the_key_is_no_excuse() {
        let found = |token| {
            let build = lost("k")
                .grant("k", 10, 10, 20, token)
                .released("k", token, 30, 40)
                .refused("k", 0, 50, 60, Refusal::TimedOut);
            count(build.grant("other", 10, 70, 80, 3))
        };
        assert_eq!([1, 2].map(found), [0, 1]);
    }

    #[test]
    fn a_hold_needs_its_token_when_the_first_try_is_answered() {
        let build = lost("k")
            .refused("k", 0, 10, 90, Refusal::TimedOut)
            .refused("k", 0, 11, 12, Refusal::TimedOut)
            .grant("other", 10, 20, 30, 1);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_raw_wait_that_is_over_and_a_refused_try_say_nothing_about_the_key() {
        let build = HistoryBuilder::default()
            .refused("k", 1, 10, 1_000, Refusal::TimedOut)
            .refused("k", 0, 10, 11, Refusal::Moved);
        assert_eq!(count(build), 0);
    }
}
