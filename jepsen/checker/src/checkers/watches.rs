//! A watcher sees real holders, and in quiet times it knows the newest ones.
//!
//! - At any time, a list has only grants of its key that had been asked for, with their labels, and
//!   no more of them than their limits allow. Even a deposed leader reports a state that once was.
//! - If it has been quiet since the watcher's poll began, the list is at most [`STALE_NS_MAX`] old:
//!   it has every grant that surely held the key all that time, and none that had surely ended
//!   before. A holder that no client received is known by its label.
//!
//! Misses: delays in the official client, until it has been quiet for 40 s.

use std::collections::BTreeMap;

use super::hold_times::unknown_ends;
use super::quiet::QuietPeriods;
use super::tenures::Tenures;
use super::violation::Violation;
use crate::history::{Grant, History, OpId, Operation, S, Sighting};

/// How long a change may take to reach a watcher in quiet times, in nanoseconds.
const STALE_NS_MAX: u64 = 2 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut watched: BTreeMap<&str, Vec<&(u64, Sighting)>> = BTreeMap::new();
    for seen in &history.sightings {
        watched.entry(&seen.1.key).or_default().push(seen);
    }
    if watched.is_empty() {
        return Vec::new();
    }
    let quiet = QuietPeriods::of(history);
    let keys = history.by_key();
    let mut violations = Vec::new();
    for (key, sightings) in watched {
        let holds = KeyHolds::of(keys.get(key).map_or(&[], Vec::as_slice), &quiet);
        for (at, sighting) in sightings {
            let from = at.saturating_sub(STALE_NS_MAX);
            let is_quiet = quiet.contain_at(&sighting.node, sighting.since.min(from), *at);
            let outdated = || {
                is_quiet
                    .then(|| holds.outdated(sighting, from, *at))
                    .flatten()
            };
            if let Some((text, ops)) = holds.impossible(sighting, *at).or_else(outdated) {
                let text = format!("a watcher saw {:?}, {text}", sighting.holders);
                violations.push(Violation::at_key(key, *at, &ops, text));
            }
        }
    }
    violations
}

/// The error in a list of holders, and the calls that show it.
type Finding<'a> = (&'static str, Vec<&'a Operation>);

/// All that is known about the holders of one key.
struct KeyHolds<'a> {
    tenures: Tenures<'a>,
    /// Each known grant by its token, with the time by which it had ended.
    grants: BTreeMap<u64, (Grant<'a>, u64)>,
    /// The grants that no watcher may miss, with the time until which they were surely held.
    lasting: Vec<(Grant<'a>, u64)>,
    /// The time by which the grant of each acquire of unknown outcome had ended.
    unknown: BTreeMap<OpId, (&'a Operation, u64)>,
}

impl<'a> KeyHolds<'a> {
    fn of(operations: &[&'a Operation], quiet: &QuietPeriods<'_>) -> Self {
        let tenures = Tenures::of(operations);
        let grants = || operations.iter().filter_map(|op| op.grant());
        let held = grants().map(|grant| (grant, tenures.held_until(grant)));
        Self {
            grants: grants()
                .map(|grant| (grant.token, (grant, tenures.gone_by(grant, quiet))))
                .collect(),
            lasting: held
                .filter(|(grant, until)| *until > grant.op.ended + STALE_NS_MAX)
                .collect(),
            unknown: unknown_ends(operations, quiet)
                .map(|(op, end)| (op.id, (op, end)))
                .collect(),
            tenures,
        }
    }

    /// Returns the acquires of unknown outcome that may have a grant with this label.
    fn unknown_with(&self, claim: u32) -> Vec<(&'a Operation, u64)> {
        if claim == 0 {
            return self.unknown.values().copied().collect();
        }
        let calls = self.tenures.of_claim(claim).iter();
        calls
            .filter_map(|op| self.unknown.get(&op.id).copied())
            .collect()
    }

    /// Finds a list that was never true until `at`.
    fn impossible(&self, sighting: &Sighting, at: u64) -> Option<Finding<'a>> {
        sighting.holders.iter().find_map(|(token, claim)| {
            let Some((grant, _)) = self.grants.get(token) else {
                let is_possible = self
                    .unknown_with(*claim)
                    .iter()
                    .any(|(op, _)| op.called < at);
                return (!is_possible).then(|| ("and one of them was never granted", Vec::new()));
            };
            let text = if grant.op.called > at || grant.terms.claim != *claim {
                "and this grant came later or has another label"
            } else if sighting.holders.len() > grant.terms.limit.into() {
                "which are more than this grant accepts"
            } else {
                return None;
            };
            Some((text, vec![grant.op]))
        })
    }

    /// Finds a list that was true at no time between `from` and `to`.
    fn outdated(&self, sighting: &Sighting, from: u64, to: u64) -> Option<Finding<'a>> {
        let missing = self.lasting.iter().find(|(grant, until)| {
            grant.op.ended < from
                && to < *until
                && sighting
                    .holders
                    .iter()
                    .all(|(token, _)| *token != grant.token)
        });
        if let Some((grant, _)) = missing {
            return Some(("and missed this grant", vec![grant.op]));
        }
        sighting.holders.iter().find_map(|(token, claim)| {
            let candidates = match self.grants.get(token) {
                Some((grant, gone)) => vec![(grant.op, *gone)],
                None => self.unknown_with(*claim),
            };
            let (last, gone) = candidates.into_iter().max_by_key(|(_, gone)| *gone)?;
            (gone < from).then(|| ("long after this grant had to end", vec![last]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::UnknownReason;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    fn held() -> HistoryBuilder {
        let build = HistoryBuilder::default().grant("k", 10, 10, 15, 1);
        build.claimed(7, 1).released("k", 1, 5_000, 5_005)
    }

    #[test]
    fn a_watcher_may_be_two_seconds_behind() {
        let found = |at, holders| count(held().saw("k", (0, at), holders));
        assert_eq!([2_015, 2_016].map(|at| found(at, &[])), [0, 1]);
        assert_eq!([7_005, 7_006].map(|at| found(at, &[(1, 7)])), [0, 1]);
    }

    #[test]
    fn a_fault_excuses_an_old_list_and_no_invented_one() {
        let found = |holders| {
            let broken =
                held()
                    .grant("k", 10, 5_001, 5_010, 2)
                    .fault("power", "a", None, (1, 2), 1);
            count(broken.saw("k", (0, 20_000), holders))
        };
        assert_eq!(found(&[(1, 7)]), 0);
        assert_eq!(found(&[(1, 8)]), 1);
        assert_eq!(found(&[(3, 7)]), 1);
        assert_eq!(found(&[(1, 7), (2, 0)]), 1);
        assert_eq!(count(held().saw("k", (0, 9), &[(1, 7)])), 1);
    }

    #[test]
    fn a_grant_that_no_client_received_is_known_by_its_label() {
        let found = |at, claim| {
            let lost = HistoryBuilder::default().unknown("k", 10, 0, 5, UnknownReason::Lost);
            count(lost.claimed(7, 1).saw("k", (at, at), &[(1, claim)]))
        };
        assert_eq!(
            [found(9_000, 7), found(9_000, 8), found(15_000, 7)],
            [0, 1, 1]
        );
    }
}
