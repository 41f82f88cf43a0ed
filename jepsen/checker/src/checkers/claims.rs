//! Attempts and withdrawals get the answers that the state of their claim calls for.
//!
//! - `b repeated` needs another attempt that is not lower, and `b superseded` a higher attempt or a
//!   withdrawal. Either was called before that answer.
//! - While a claim surely holds its key, no attempt of it times out: it replaces the grant, or is
//!   refused as repeated.
//! - A withdrawal ends a grant that is surely current, and only one that its claim may have.
//!
//! That a stale attempt replaces nothing is checked by `exclusion`, that a replacement has a new
//! token by `token_order`, and that a withdrawn grant frees its key by `holding` and `lost_wakeup`.
//!
//! Misses: a wrong 410 in reply to an HTTP release.

use super::tenures::{Tenures, names};
use super::violation::Violation;
use crate::history::{Answer, Call, Grant, History, Operation, Outcome, Refusal};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (key, operations) in history.by_key() {
        let tenures = Tenures::of(&operations);
        violations.extend(operations.iter().filter_map(|operation| {
            let text = judge(operation, &tenures)?;
            Some(Violation::at_key(key, operation.ended, &[operation], text))
        }));
    }
    violations
}

/// Returns what is wrong with the outcome of a call.
fn judge(operation: &Operation, tenures: &Tenures<'_>) -> Option<&'static str> {
    let (claim, attempt, token) = match operation.call {
        Call::Acquire { terms, .. } => (terms.claim, Some(terms.attempt), 0),
        Call::Withdraw { claim, token, .. } => (claim, None, token),
        _ => return None,
    };
    let others = tenures.of_claim(claim).iter();
    let mut others =
        others.filter(|other| other.id != operation.id && other.called < operation.ended);
    let attempt_of = |other: &Operation| other.call.terms().map(|terms| terms.attempt);
    let is_current = |grant: Grant<'_>| {
        names(token, grant)
            && grant.op.ended < operation.called
            && operation.ended < tenures.held_until(grant)
    };
    let (is_wrong, text) = match operation.outcome {
        Outcome::Fail(Refusal::Repeated) => (
            !others.any(|other| attempt_of(other) >= attempt),
            "it was refused as repeated, and it is the highest attempt",
        ),
        Outcome::Fail(Refusal::Superseded) => (
            !others.any(|other| {
                matches!(other.call, Call::Withdraw { token: 0, .. }) || attempt_of(other) > attempt
            }),
            "it was superseded, and there was no higher attempt and no withdrawal",
        ),
        Outcome::Fail(Refusal::TimedOut) | Outcome::Ok(Answer::NotCurrent) => (
            others.filter_map(|other| other.grant()).any(is_current),
            "it did not find the grant that its claim had",
        ),
        Outcome::Ok(Answer::Released) => (
            !others.any(|other| match other.grant() {
                Some(grant) => names(token, grant) && tenures.ended_by(grant) > operation.called,
                None => attempt_of(other).is_some() && matches!(other.outcome, Outcome::Info(_)),
            }),
            "it ended a grant, and its claim had none",
        ),
        _ => return None,
    };
    is_wrong.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    fn held() -> HistoryBuilder {
        HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .claimed(7, 2)
    }

    fn refused(why: Refusal, claim: u32, attempt: u8) -> usize {
        count(held().refused("k", 0, 10, 20, why).claimed(claim, attempt))
    }

    #[test]
    fn only_an_attempt_that_is_not_the_highest_is_repeated() {
        assert_eq!(
            [1, 2, 3].map(|attempt| refused(Refusal::Repeated, 7, attempt)),
            [0, 0, 1]
        );
        assert_eq!(refused(Refusal::Repeated, 8, 1), 1);
    }

    #[test]
    fn only_a_higher_attempt_or_a_withdrawal_supersedes() {
        assert_eq!(
            [1, 2].map(|attempt| refused(Refusal::Superseded, 7, attempt)),
            [0, 1]
        );
        let queued = HistoryBuilder::default().refused("k", 5, 0, 20, Refusal::Superseded);
        let withdrawn = queued
            .claimed(7, 1)
            .withdrawn("k", 7, (10, 21), Answer::NotCurrent);
        assert_eq!(count(withdrawn), 0);
    }

    #[test]
    fn an_attempt_does_not_wait_for_its_own_grant() {
        assert_eq!(
            [7, 8].map(|claim| refused(Refusal::TimedOut, claim, 3)),
            [1, 0]
        );
    }

    #[test]
    fn a_withdrawal_ends_the_grant_of_its_claim_and_no_other() {
        let found = |claim, answer| count(held().withdrawn("k", claim, (10, 20), answer));
        assert_eq!([7, 8].map(|claim| found(claim, Answer::Released)), [0, 1]);
        assert_eq!([7, 8].map(|claim| found(claim, Answer::NotCurrent)), [1, 0]);
        let released = held().released("k", 1, 6, 9);
        assert_eq!(
            count(released.withdrawn("k", 7, (10, 20), Answer::Released)),
            1
        );
    }
}
