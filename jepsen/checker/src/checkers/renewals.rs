//! A renewal succeeds if and only if its grant is current and it has the grant's claim.
//!
//! - A renewal under another claim never succeeds.
//! - A grant that had surely ended before the call is not revived.
//! - A grant that was surely current until the answer is not reported as ended.
//! - No limit and no full disk refuses a renewal or a withdrawal.
//! - In quiet times a ticket that renews itself does not expire.
//!
//! [`Tenures`] says what is sure. That a renewed grant lasts as long as was promised is checked by
//! `exclusion`.
//!
//! Misses: the maximum hold.

use std::collections::BTreeMap;

use super::quiet::QuietPeriods;
use super::tenures::Tenures;
use super::violation::Violation;
use crate::history::{Answer, Call, Grant, History, Operation, Outcome, Refusal, S, UnknownReason};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let quiet = QuietPeriods::of(history);
    let mut violations = Vec::new();
    for (key, operations) in history.by_key() {
        let is_reserved =
            |op: &&&Operation| matches!(op.call, Call::Renew { .. } | Call::Withdraw { .. });
        let reserved: Vec<_> = operations.iter().filter(is_reserved).collect();
        if reserved.is_empty() {
            continue;
        }
        let tenures = Tenures::of(&operations);
        let grants = operations.iter().filter_map(|op| op.grant());
        let grants: BTreeMap<u64, Grant<'_>> = grants.map(|grant| (grant.token, grant)).collect();
        for operation in reserved {
            let at = operation.ended;
            if operation.outcome == Outcome::Fail(Refusal::Busy) {
                let text = "a request with reserved capacity was refused as busy";
                violations.push(Violation::at_key(key, at, &[operation], text));
            } else if let Call::Renew { token, .. } = operation.call
                && let Some(grant) = grants.get(&token)
                && let Some(text) = judge(operation, *grant, &tenures, &quiet)
            {
                violations.push(Violation::at_key(key, at, &[grant.op, operation], text));
            }
        }
    }
    violations
}

/// Returns what is wrong with the outcome of a renewal of `grant`.
fn judge(
    renewal: &Operation,
    grant: Grant<'_>,
    tenures: &Tenures<'_>,
    quiet: &QuietPeriods<'_>,
) -> Option<&'static str> {
    let Call::Renew {
        claim,
        automatic,
        lease_s,
        ..
    } = renewal.call
    else {
        return None;
    };
    let is_own = claim == grant.terms.claim;
    match renewal.outcome {
        Outcome::Ok(Answer::Renewed { .. }) if !is_own => {
            Some("a renewal under another claim succeeded")
        }
        Outcome::Ok(Answer::Renewed { .. }) if !automatic => {
            let is_earlier =
                |other: &Operation| other.id != renewal.id && other.called < renewal.ended;
            let expired = tenures.expired_with(grant, quiet, is_earlier);
            let ended = tenures.ended_by(grant).min(expired);
            (ended < renewal.called).then_some("a renewal revived a grant that had ended")
        }
        Outcome::Ok(Answer::NotCurrent) if is_own => {
            let is_current =
                renewal.called > grant.op.ended && renewal.ended < tenures.held_until(grant);
            is_current.then_some("the renewal of a current grant was refused")
        }
        Outcome::Info(UnknownReason::Expired) if automatic => {
            // The last extension was requested at most a lease before this call.
            let since = renewal.called.saturating_sub(u64::from(lease_s) * S);
            let text = "a ticket that renews itself expired, and nothing was broken";
            quiet.contain(since, renewal.ended).then_some(text)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    const ENDED: Outcome = Outcome::Ok(Answer::NotCurrent);

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    fn held() -> HistoryBuilder {
        HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .claimed(7, 1)
    }

    #[test]
    fn a_renewal_needs_the_claim() {
        assert_eq!(count(held().renewed("k", 1, 7, (10, 20))), 0);
        assert_eq!(count(held().renewed("k", 1, 8, (10, 20))), 1);
        assert_eq!(count(held().renewed("k", 1, 8, (10, 20)).outcome(ENDED)), 0);
    }

    #[test]
    fn an_ended_grant_is_not_revived() {
        let endings: [fn(HistoryBuilder) -> HistoryBuilder; 3] = [
            |build| build.released("k", 1, 10, 20),
            |build| build.withdrawn("k", 7, (10, 20), Answer::Released),
            |build| build.grant("k", 10, 10, 20, 2).claimed(7, 2),
        ];
        for end in endings {
            let found = |called| count(end(held()).renewed("k", 1, 7, (called, 30)));
            assert_eq!([19, 21].map(found), [0, 1]);
        }
    }

    #[test]
    fn an_expired_grant_is_not_revived_unless_a_lost_renewal_may_have_extended_it() {
        let late = |build: HistoryBuilder| count(build.renewed("k", 1, 7, (12_000, 12_005)));
        assert_eq!(late(held()), 1);
        let lost = Outcome::Info(UnknownReason::Lost);
        assert_eq!(
            late(held().renewed("k", 1, 7, (3_000, 3_005)).outcome(lost)),
            0
        );
    }

    #[test]
    fn the_renewal_of_a_current_grant_is_not_refused() {
        let refused =
            |ended, outcome| count(held().renewed("k", 1, 7, (10, ended)).outcome(outcome));
        assert_eq!([9_999, 10_000].map(|ended| refused(ended, ENDED)), [1, 0]);
        assert_eq!(refused(20_000, Outcome::Fail(Refusal::Busy)), 1);
    }

    #[test]
    fn a_ticket_that_renews_itself_expires_only_under_faults() {
        let found = |build: HistoryBuilder| {
            let expired = Outcome::Info(UnknownReason::Expired);
            let mut history = build
                .renewed("k", 1, 7, (6, 10_000))
                .outcome(expired)
                .history();
            if let Call::Renew { automatic, .. } = &mut history.operations[1].call {
                *automatic = true;
            }
            check(&history).len()
        };
        assert_eq!(found(held()), 1);
        assert_eq!(
            found(held().fault("power", "a", None, (1_000, 2_000), 1)),
            0
        );
    }
}
