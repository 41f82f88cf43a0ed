//! A token is released with `R` at most once, only under the key that it was granted for, and never
//! when a later exclusive grant of that key is known already: a stale token frees no key.
//!
//! Sound, because `R` says that the token was the key's current one until then, and a token is
//! current once. A call of unknown outcome is not an `R`.

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::history::{Answer, Call, Grant, History, Operation, Outcome};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let granted: BTreeMap<u64, Grant<'_>> =
        history.grants().map(|grant| (grant.token, grant)).collect();
    let exclusive = granted.values().filter(|grant| grant.terms.limit == 1);
    let known = KnownGrants::of(exclusive.copied());
    let mut released: BTreeMap<u64, &Operation> = BTreeMap::new();
    let mut violations = Vec::new();
    for operation in &history.operations {
        let Call::Release { key, token, .. } = &operation.call else {
            continue;
        };
        if operation.outcome != Outcome::Ok(Answer::Released) {
            continue;
        }
        let mut blame = |other: &Operation, text: &str| {
            let ops = [other, operation];
            violations.push(Violation::at_key(key, operation.ended, &ops, text));
        };
        if let Some(first) = released.insert(*token, operation) {
            blame(first, "a token was released twice");
        }
        if let Some(grant) = granted.get(token)
            && grant.key != key
        {
            blame(grant.op, "a token was released under another key");
        }
        if let Some(newer) = known.first_after(key, *token)
            && newer.op.ended < operation.called
        {
            blame(newer.op, "a stale token released something");
        }
    }
    violations
}

/// For each key its grants in order of token, each with the one that was answered first among it
/// and all later ones.
struct KnownGrants<'a>(BTreeMap<&'a str, Vec<(u64, Grant<'a>)>>);

impl<'a> KnownGrants<'a> {
    /// `grants` come in order of token.
    fn of(grants: impl Iterator<Item = Grant<'a>>) -> Self {
        let mut keys: BTreeMap<&str, Vec<(u64, Grant<'_>)>> = BTreeMap::new();
        for grant in grants {
            let of_key = keys.entry(grant.key).or_default();
            of_key.push((grant.token, grant));
        }
        for grants in keys.values_mut() {
            let mut first: Option<Grant<'_>> = None;
            for (_, grant) in grants.iter_mut().rev() {
                let earlier = first.filter(|first| first.op.ended < grant.op.ended);
                *grant = earlier.unwrap_or(*grant);
                first = Some(*grant);
            }
        }
        Self(keys)
    }

    /// Returns the grant that was answered first among those with a greater token.
    fn first_after(&self, key: &str, token: u64) -> Option<Grant<'a>> {
        let grants = self.0.get(key)?;
        let next = grants.partition_point(|(other, _)| *other <= token);
        grants.get(next).map(|(_, grant)| *grant)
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
    fn one_release_and_many_refusals_are_fine() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .released("k", 1, 10, 20)
            .not_current("k", 1, 11, 21)
            .release_lost("k", 1, 12, 22)
            .not_current("k", 99, 12, 22);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_second_release_is_found() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .released("k", 1, 10, 20)
            .released("k", 1, 10, 21);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_release_under_another_key_is_found() {
        let build = HistoryBuilder::default()
            .grant("a", 10, 0, 5, 1)
            .released("b", 1, 10, 20);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_stale_release_is_found() {
        let build = HistoryBuilder::default()
            .grant("k", 1, 0, 5, 1)
            .grant("k", 10, 6, 1_100, 2)
            .released("k", 1, 1_200, 1_210);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_token_is_stale_once_any_greater_one_is_answered() {
        let found = |called| {
            let build = HistoryBuilder::default()
                .grant("k", 1, 0, 90, 2)
                .grant("k", 1, 0, 10, 3);
            count(build.released("k", 1, called, 20))
        };
        assert_eq!([10, 11].map(found), [0, 1]);
    }
}
