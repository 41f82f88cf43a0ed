//! Waiters of a key are served in the order of their arrival, as long as one leader serves.
//!
//! The order of arrival on different connections is not seen from outside, but sometimes it is
//! proven: a client that sent a release after its acquire and got that one's answer knows that the
//! acquire is in the queue ([`Operation::arrived`]). Let `a` be such an acquire, and `b` one that
//! was called after `a` had arrived. Then, while `a` waits, `b` must not be granted:
//!
//! - both granted: `a` has the smaller token. (A node that stopped serving in between would have
//!   refused or closed `a`'s session, so one and the same leader served from `a`'s arrival to `a`'s
//!   grant.)
//! - `b` granted by the same node, and `a` was told `T` only after its wait, which went on when `b`
//!   had its answer already.
//!
//! That holds for any limits, so no reader overtakes a writer. The attempts of a claim share one
//! place: `b` counts only if its claim is new, and if `a` was superseded by the next attempt on the
//! same session, that one has to be served before `b`.
//! The one exception is an urgent `b` behind an ordinary `a`, which `urgent` judges.
//!
//! Where arrival is not proven, the order of the calls counts, over many pairs: of two acquires at
//! one node, called [`APART_NS_MIN`] or more after each other in quiet times, the earlier one
//! nearly always arrives first: in real runs one pair of 650 was turned round. If more than
//! [`TURNED_PERCENT_MAX`] are, and not just a few, the service turns them.
//!
//! Misses: a few swapped waiters whose order of arrival cannot be proven.

use super::answers::EARLY_NS_MAX;
use super::quiet::QuietPeriods;
use super::tenures::Tenures;
use super::violation::Violation;
use crate::history::{Call, ClientKind, History, MS, Operation, Outcome, Refusal, S};

/// How long after each other two acquires are called, at least, where the order of their calls
/// counts, in nanoseconds.
const APART_NS_MIN: u64 = 5 * MS;

/// Fewer pairs than this that are turned round show nothing.
const TURNED_MIN: usize = 20;

/// How many pairs of a hundred may be turned round by chance.
const TURNED_PERCENT_MAX: usize = 10;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let keys = history.by_key();
    let proven = keys
        .iter()
        .flat_map(|(key, operations)| overtaken(key, operations));
    let mut violations: Vec<Violation> = proven.collect();
    violations.extend(turned_round(history));
    violations
}

/// Judges the order of calls over all keys.
fn turned_round(history: &History) -> Option<Violation> {
    let quiet = QuietPeriods::of(history);
    let mut in_order = 0;
    let mut turned = Vec::new();
    for operations in history.by_key().into_values() {
        let waiters = operations
            .into_iter()
            .filter(|op| quiet.contain_call(op) && !op.call.is_urgent());
        let waiters: Vec<(&Operation, &str, u64)> = waiters.filter_map(queued).collect();
        for pair in waiters.windows(2) {
            let [(first, node, token), (second, second_node, second_token)] = pair else {
                continue;
            };
            let were_both_waiting = first.ended.min(second.ended) > second.called;
            let apart = second.called - first.called;
            if node != second_node || apart < APART_NS_MIN || !were_both_waiting {
                continue;
            }
            if token < second_token {
                in_order += 1;
            } else {
                turned.push((*first, *second));
            }
        }
    }
    let count = turned.len();
    let (first, second) = turned.into_iter().next()?;
    let pairs = count + in_order;
    (count >= TURNED_MIN && count * 100 > pairs * TURNED_PERCENT_MAX).then(|| {
        let text = format!(
            "of two waiters the later one was served first {count} times, and the \
                            earlier one {in_order} times"
        );
        let (key, ended) = (first.call.key(), first.ended);
        Violation::at_key(key, ended, &[first, second], text)
    })
}

/// Returns the node and the token of a raw acquire that could wait and was granted.
fn queued(operation: &Operation) -> Option<(&Operation, &str, u64)> {
    match &operation.call {
        Call::Acquire {
            wait_s,
            node,
            terms,
            ..
        } if *wait_s > 0 && operation.call.by() == ClientKind::Raw && terms.attempt <= 1 => {
            Some((operation, node, operation.outcome.token()?))
        }
        _ => None,
    }
}

fn overtaken(key: &str, operations: &[&Operation]) -> Vec<Violation> {
    let tenures = Tenures::of(operations);
    let mut violations = Vec::new();
    for first in operations {
        let Some(arrived) = first.arrived else {
            continue;
        };
        let first = heir(first, &tenures).unwrap_or(first);
        let is_new = |op: &Operation| {
            let of_claim = tenures.of_claim(op.call.terms().map_or(0, |terms| terms.claim));
            of_claim
                .iter()
                .all(|other| other.called >= arrived && other.id != first.id)
        };
        let begin = operations.partition_point(|op| op.called < arrived);
        let second = operations[begin..]
            .iter()
            .take_while(|op| op.called < first.ended)
            .find(|op| overtakes(first, op) && is_new(op));
        if let Some(second) = second {
            let text = "a later waiter was served first";
            violations.push(Violation::at_key(key, second.ended, &[first, second], text));
        }
    }
    violations
}

/// Returns the attempt that took the place of a superseded one and was granted, if nothing else
/// was sent under their claim meanwhile.
fn heir<'a>(attempt: &Operation, tenures: &Tenures<'a>) -> Option<&'a Operation> {
    let session = |op: &Operation| match op.call {
        Call::Acquire { session, .. } => Some(session),
        _ => None,
    };
    let [first, next, rest @ ..] = tenures.of_claim(attempt.call.terms()?.claim) else {
        return None;
    };
    let is_heir = first.id == attempt.id
        && attempt.outcome == Outcome::Fail(Refusal::Superseded)
        && next.grant().is_some()
        && session(next) == session(attempt)
        && rest.iter().all(|op| op.called > next.ended);
    is_heir.then_some(next)
}

/// Returns true if `second`, called after `first` had arrived, was granted while `first` waited.
fn overtakes(first: &Operation, second: &Operation) -> bool {
    let (Some(granted), Call::Acquire { wait_s, node, .. }) = (second.grant(), &first.call) else {
        return false;
    };
    let Call::Acquire {
        node: second_node, ..
    } = &second.call
    else {
        return false;
    };
    match (first.grant(), first.outcome) {
        _ if second.call.is_urgent() && !first.call.is_urgent() => false,
        (Some(grant), _) => grant.token > granted.token,
        (None, Outcome::Fail(Refusal::TimedOut)) if *wait_s > 0 => {
            let waited_until = first.called + u64::from(*wait_s) * S - EARLY_NS_MAX;
            second.call.by() == ClientKind::Raw
                && node == second_node
                && second.ended < waited_until
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    #[test]
    fn in_order_is_fine() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 500, 1)
            .arrived(5)
            .grant("k", 10, 6, 600, 2)
            .arrived(9);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_later_waiter_that_was_served_first_is_found() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 500, 2)
            .arrived(5)
            .grant("k", 10, 6, 400, 1);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn an_urgent_waiter_passes_only_ordinary_ones() {
        let found = |(first, second)| {
            let build = HistoryBuilder::default()
                .grant("k", 10, 0, 500, 2)
                .urgent(first);
            count(build.arrived(5).grant("k", 10, 6, 400, 1).urgent(second))
        };
        assert_eq!(
            [(false, true), (true, true), (true, false)].map(found),
            [0, 1, 1]
        );
    }

    #[test]
    fn without_proof_of_arrival_there_is_no_violation() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 500, 2)
            .grant("k", 10, 6, 400, 1);
        assert_eq!(count(build), 0);
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 500, 2)
            .arrived(7)
            .grant("k", 10, 6, 400, 1);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_waiter_that_was_passed_over_until_its_wait_was_over_is_found() {
        let build = HistoryBuilder::default()
            .refused("k", 2, 0, 1_950, Refusal::TimedOut)
            .arrived(5)
            .grant("k", 10, 6, 1_899, 1);
        assert_eq!(count(build), 1);
        let build = HistoryBuilder::default()
            .refused("k", 2, 0, 1_950, Refusal::TimedOut)
            .arrived(5)
            .grant("k", 10, 6, 1_901, 1);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_refused_session_ends_the_order() {
        let build = HistoryBuilder::default()
            .refused("k", 2, 0, 500, Refusal::Moved)
            .arrived(5)
            .grant("k", 10, 6, 400, 1);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn waiters_that_are_turned_round_again_and_again_are_found() {
        let queues = |first, second| {
            let mut build = HistoryBuilder::default();
            for round in 0..20 {
                let (at, token) = (round * 1_000, round * 2 + 1);
                build = build
                    .grant("k", 10, at, at + 500 + first, token + first)
                    .grant("k", 10, at + 6, at + 500 + second, token + second);
            }
            count(build)
        };
        assert_eq!(queues(0, 1), 0);
        assert_eq!(queues(1, 0), 1);
    }

    /// Returns 20 pairs of waiters that are turned round, and so many that are in order.
    fn pairs(in_order: u64) -> History {
        let mut build = HistoryBuilder::default();
        for round in 0..20 + in_order {
            let (at, turned) = (round * 1_000, u64::from(round < 20));
            build = build
                .grant("k", 10, at, at + 500, 2 * round + 1 + turned)
                .grant("k", 10, at + 5, at + 500, 2 * round + 2 - turned);
        }
        build.history()
    }

    #[test]
    fn a_tenth_of_the_pairs_may_be_turned_round() {
        assert_eq!(
            [179, 180].map(|in_order| check(&pairs(in_order)).len()),
            [1, 0]
        );
    }

    #[test]
    fn a_pair_counts_only_if_both_waited_at_one_node_and_were_called_apart() {
        let found = |first_wait_s, first_node: &str, called, ended| {
            let mut history = pairs(0);
            let first = &mut history.operations[0];
            (first.called, first.ended) = (called * MS, ended * MS);
            if let Call::Acquire { wait_s, node, .. } = &mut first.call {
                (*wait_s, *node) = (first_wait_s, first_node.into());
            }
            check(&history).len()
        };
        assert_eq!(found(1, "a", 0, 6), 1);
        assert_eq!(found(0, "a", 0, 6), 0);
        assert_eq!(found(1, "b", 0, 6), 0);
        assert_eq!(found(1, "a", 1, 6), 0);
        assert_eq!(found(1, "a", 0, 5), 0);
    }

    #[test]
    fn a_repeated_claim_keeps_its_place() {
        let found = |own, other| {
            let build = HistoryBuilder::default()
                .refused("k", 9, 0, 30, Refusal::Superseded)
                .claimed(7, 1)
                .arrived(5)
                .grant("k", 10, 10, 600, other)
                .arrived(15)
                .grant("k", 10, 20, 600, own)
                .claimed(7, 2)
                .in_session(1);
            count(build)
        };
        assert_eq!([found(1, 2), found(2, 1)], [0, 1]);
    }

    #[test]
    fn a_try_has_no_place_to_lose() {
        let tried = HistoryBuilder::default().refused("k", 0, 0, 50, Refusal::TimedOut);
        assert_eq!(count(tried.arrived(5).grant("k", 10, 6, 7, 1)), 0);
    }
}
