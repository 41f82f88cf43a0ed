//! A token is never granted twice, tokens grow, and none is left out: over all keys, all nodes and
//! all restarts.
//!
//! - If one grant's answer came before another grant's call, its token is smaller. Sound, because a
//!   token is drawn between an acquire's call and its answer.
//! - Tokens begin at 1, and each grant takes the next. So each token below a known one was granted,
//!   and if no client was told of it, then to an acquire of unknown outcome: when a token is
//!   answered, no more tokens below it are missing than such acquires had been called.
//!   Only a token floor skips tokens: those from the last known one up to the floor. An unlisted
//!   call counts as [`TOKENS_PER_UNLISTED_CALL`] acquires of unknown outcome.
//!
//! Misses: a gap that an acquire with an unknown outcome could explain.

use std::collections::BTreeMap;

use super::missing_tokens::gaps;
use super::violation::Violation;
use crate::history::{Call, Grant, History, Outcome};

/// A grant, the record of a run, and two lost attempts. Most calls take one token or none, and the
/// allowance is pooled, so it also covers the rare call that loses more attempts.
const TOKENS_PER_UNLISTED_CALL: usize = 4;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = repeated(history);
    violations.extend(out_of_order(history));
    violations.extend(left_out(history));
    violations
}

fn left_out(history: &History) -> Vec<Violation> {
    let unknown = history.operations.iter().filter(|op| {
        matches!(op.call, Call::Acquire { .. }) && matches!(op.outcome, Outcome::Info(_))
    });
    let unknown: Vec<u64> = unknown.map(|op| op.called).collect();
    let mut missing = 0;
    // Tokens that were reported already.
    let mut reported = 0;
    let mut violations = Vec::new();
    for gap in gaps(history) {
        let floors = history.token_floors.iter().copied();
        let floor = floors.filter(|floor| *floor <= gap.last).max();
        missing += gap.last - floor.unwrap_or(0).max(gap.first - 1);
        let before = |calls: &[u64]| calls.partition_point(|called| *called < gap.granted_by);
        let unlisted = before(&history.unlisted) * TOKENS_PER_UNLISTED_CALL;
        let called = (before(&unknown) + unlisted) as u64;
        if missing - reported > called {
            let (first, last, next) = (gap.first, gap.last, gap.next);
            let text = format!(
                "tokens {first} to {last} were granted to no client: {} tokens are missing by \
                 then, and {called} acquires were of unknown outcome",
                missing - reported,
            );
            let key = next.call.key();
            violations.push(Violation::at_key(key, next.ended, &[next], text));
            reported = missing - called;
        }
    }
    violations
}

fn repeated(history: &History) -> Vec<Violation> {
    let mut seen: BTreeMap<u64, Grant<'_>> = BTreeMap::new();
    let mut violations = Vec::new();
    for grant in history.grants() {
        if let Some(first) = seen.insert(grant.token, grant) {
            let text = format!("token {} was granted twice", grant.token);
            let ops = [first.op, grant.op];
            violations.push(Violation::at_key(grant.key, grant.op.ended, &ops, text));
        }
    }
    violations
}

fn out_of_order(history: &History) -> Vec<Violation> {
    let mut answered: Vec<Grant<'_>> = history.grants().collect();
    answered.sort_by_key(|grant| grant.op.ended);
    let mut answered = answered.into_iter().peekable();
    let mut greatest: Option<Grant<'_>> = None;
    let mut violations = Vec::new();
    // Grants come in order of their calls.
    for grant in history.grants() {
        while let Some(earlier) = answered.next_if(|earlier| earlier.op.ended < grant.op.called) {
            if greatest.is_none_or(|greatest| earlier.token > greatest.token) {
                greatest = Some(earlier);
            }
        }
        if let Some(greatest) = greatest
            && greatest.token > grant.token
        {
            let ops = [greatest.op, grant.op];
            let text = "a later grant has the smaller token";
            violations.push(Violation::at_key(grant.key, grant.op.ended, &ops, text));
        }
    }
    violations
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
    fn growing_tokens_are_fine() {
        let build = HistoryBuilder::default()
            .grant("a", 1, 0, 5, 1)
            .grant("b", 1, 6, 9, 2);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_floor_excuses_only_the_tokens_up_to_it() {
        let jump_to = |token| {
            let build = HistoryBuilder::default().grant("a", 1, 0, 5, 1);
            build.grant("a", 1, 6, 9, token).token_floor(100)
        };
        assert_eq!(count(jump_to(101)), 0);
        assert_eq!(count(jump_to(102)), 1);
        assert_eq!(count(jump_to(50)), 1);
        assert_eq!(count(jump_to(101).grant("a", 1, 10, 12, 103)), 1);
    }

    #[test]
    fn calls_that_overlap_may_draw_in_any_order() {
        let build = HistoryBuilder::default()
            .grant("a", 1, 0, 5, 2)
            .grant("b", 1, 4, 9, 1);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_token_twice_is_found_on_other_keys_as_well() {
        let build = HistoryBuilder::default()
            .grant("a", 1, 0, 9, 1)
            .grant("b", 1, 1, 8, 1);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_smaller_token_later_is_found_on_other_keys_as_well() {
        let build = HistoryBuilder::default()
            .grant("a", 1, 0, 5, 3)
            .grant("b", 1, 1, 6, 1)
            .grant("c", 1, 6, 8, 2);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_token_that_went_to_an_acquire_of_unknown_outcome_may_be_missing() {
        let lost = |called| {
            HistoryBuilder::default()
                .unknown("k", 10, called, called + 5, UnknownReason::Lost)
                .grant("a", 1, 10, 20, 2)
        };
        assert_eq!(count(lost(0)), 0);
        assert_eq!(count(lost(21)), 1);
    }

    #[test]
    fn tokens_that_begin_late_or_jump_are_found_once() {
        let build = HistoryBuilder::default()
            .grant("a", 1, 0, 5, 2)
            .grant("b", 1, 6, 9, 3);
        assert_eq!(count(build), 1);
        let build = HistoryBuilder::default()
            .grant("a", 1, 0, 5, 1)
            .grant("b", 1, 6, 9, 1_000_000)
            .grant("c", 1, 10, 11, 1_000_001)
            .grant("d", 1, 12, 13, 1_000_003);
        assert_eq!(count(build), 2);
    }

    #[test]
    fn a_token_is_compared_with_the_greatest_one_before_its_call() {
        let found = |called| {
            let build = HistoryBuilder::default()
                .grant("a", 1, 0, 4, 1)
                .grant("b", 1, 0, 5, 3);
            count(build.grant("c", 1, called, 8, 2))
        };
        assert_eq!([5, 6].map(found), [0, 1]);
    }

    #[test]
    fn a_gap_that_was_reported_does_not_change_the_verdict_on_the_next() {
        let found = |token| {
            let build = HistoryBuilder::default()
                .open("k", 1, 0)
                .grant("a", 1, 1, 2, 3)
                .open("k", 1, 3);
            count(build.grant("b", 1, 4, 5, token))
        };
        assert_eq!([5, 6].map(found), [1, 2]);
    }
}
