//! The bounds that the releases, renewals, withdrawals and attempts of one key put on each grant:
//! until when it surely held the key, and by when it had surely ended.

use std::collections::BTreeMap;

use super::quiet::QuietPeriods;
use super::release_times::ReleaseTimes;
use crate::history::{Answer, Call, Grant, Operation, Outcome, S};

/// How late a lease may end in a healthy cluster, in nanoseconds.
pub(super) const LATE_NS_MAX: u64 = S;

/// The calls of one key, by the grants and claims that they name. Lists are in order of the calls.
pub(super) struct Tenures<'a> {
    releases: ReleaseTimes,
    renewals: BTreeMap<u64, Vec<&'a Operation>>,
    /// The attempts and withdrawals of each claim.
    claims: BTreeMap<u32, Vec<&'a Operation>>,
}

impl<'a> Tenures<'a> {
    pub(super) fn of(operations: &[&'a Operation]) -> Self {
        let (mut renewals, mut claims) = (BTreeMap::new(), BTreeMap::new());
        for operation in operations {
            let list: &mut Vec<_> = match &operation.call {
                Call::Renew { token, .. } => renewals.entry(*token).or_default(),
                Call::Withdraw { claim, .. } => claims.entry(*claim).or_default(),
                Call::Acquire { terms, .. } if terms.claim != 0 => {
                    claims.entry(terms.claim).or_default()
                }
                _ => continue,
            };
            list.push(*operation);
        }
        Self {
            releases: ReleaseTimes::of(operations),
            renewals,
            claims,
        }
    }

    /// Returns the attempts and withdrawals of a claim.
    pub(super) fn of_claim(&self, claim: u32) -> &[&'a Operation] {
        self.claims.get(&claim).map_or(&[], Vec::as_slice)
    }

    /// Returns the renewals that name a grant and its claim.
    fn renewals(&self, grant: Grant<'_>) -> impl Iterator<Item = &'a Operation> {
        let all = self.renewals.get(&grant.token).into_iter().flatten();
        let own = grant.terms.claim;
        all.copied()
            .filter(move |op| matches!(op.call, Call::Renew { claim, .. } if claim == own))
    }

    /// Returns until when a grant surely held its key.
    pub(super) fn held_until(&self, grant: Grant<'_>) -> u64 {
        self.kept_until(grant)
            .min(self.releases.called(grant.token))
    }

    /// Returns until when nothing but a release can have ended a grant.
    ///
    /// A lease counts from the grant, which is not before the call of its acquire. An answer may
    /// promise more, and that is what users build on. A renewal counts only if it was answered.
    pub(super) fn kept_until(&self, grant: Grant<'_>) -> u64 {
        let renewed = self.renewals(grant).filter_map(|op| match op.outcome {
            Outcome::Ok(Answer::Renewed { valid_until }) => Some(valid_until),
            _ => None,
        });
        let leased = renewed
            .chain(grant.valid_until)
            .fold(grant.op.called + grant.lease, u64::max);
        let of_claim = self.of_claim(grant.terms.claim).iter();
        let displacing = of_claim.filter(|op| may_displace(op, grant));
        displacing.map(|op| op.called).fold(leased, u64::min)
    }

    /// Returns the first answer that proves the end of a grant; `u64::MAX` if there is none.
    pub(super) fn ended_by(&self, grant: Grant<'_>) -> u64 {
        let of_claim = self.of_claim(grant.terms.claim).iter().copied();
        let proofs = of_claim.chain(self.renewals(grant)).filter(|op| {
            let is_later = op.called > grant.op.ended;
            match (&op.call, op.outcome) {
                (Call::Withdraw { token, .. }, Outcome::Ok(_)) => is_later && names(*token, grant),
                (Call::Renew { .. }, Outcome::Ok(Answer::NotCurrent)) => is_later,
                (_, outcome) => outcome.token().is_some_and(|token| token > grant.token),
            }
        });
        let released = self.releases.answered(grant.token);
        proofs.map(|op| op.ended).fold(released, u64::min)
    }

    /// Returns the latest moment at which a grant expires.
    pub(super) fn expired_by(&self, grant: Grant<'_>, quiet: &QuietPeriods<'_>) -> u64 {
        self.expired_with(grant, quiet, |_| true)
    }

    /// Returns the latest moment at which a grant expires if only some of its renewals count. Those
    /// without an answer may have extended it.
    pub(super) fn expired_with(
        &self,
        grant: Grant<'_>,
        quiet: &QuietPeriods<'_>,
        counts: impl Fn(&Operation) -> bool,
    ) -> u64 {
        let renewed = self
            .renewals(grant)
            .filter(|op| counts(op))
            .filter_map(|op| {
                let Call::Renew { lease_s, .. } = op.call else {
                    return None;
                };
                let applied = match op.outcome {
                    Outcome::Ok(Answer::Renewed { .. }) => op.ended,
                    Outcome::Info(_) => quiet.last_arrival(op),
                    _ => return None,
                };
                Some(quiet.first_after(applied, u64::from(lease_s) * S + LATE_NS_MAX))
            });
        renewed.fold(
            quiet.first_after(grant.op.ended, grant.lease + LATE_NS_MAX),
            u64::max,
        )
    }

    /// Returns by when a grant had surely ended, one way or the other.
    pub(super) fn gone_by(&self, grant: Grant<'_>, quiet: &QuietPeriods<'_>) -> u64 {
        self.ended_by(grant).min(self.expired_by(grant, quiet))
    }
}

/// Returns true if a withdrawal with this token applies to a grant of its claim.
pub(super) fn names(token: u64, grant: Grant<'_>) -> bool {
    token == 0 || token == grant.token
}

/// Returns true if a call under the claim of a grant may have withdrawn or replaced it.
fn may_displace(operation: &Operation, grant: Grant<'_>) -> bool {
    match (&operation.call, operation.outcome) {
        (Call::Withdraw { token, .. }, Outcome::Info(_)) => names(*token, grant),
        (Call::Withdraw { token, .. }, Outcome::Ok(Answer::Released)) => {
            names(*token, grant) && operation.ended > grant.op.called
        }
        (Call::Acquire { terms, .. }, outcome) if terms.attempt > grant.terms.attempt => {
            matches!(outcome, Outcome::Info(_)) || outcome.token() > Some(grant.token)
        }
        _ => false,
    }
}
