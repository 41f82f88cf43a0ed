//! The shortest piece of a history that shows a violation.
//!
//! Calls are left out as long as the checker still blames the same ones, first many at once, then
//! fewer ([Zeller's delta debugging](https://doi.org/10.1109/32.988498)). A grant stays or goes
//! together with its releases. One that explains another call stays as well: without it the checker
//! would blame that call, which it does not in the whole history. If the violation does not show
//! among the calls of its key, the excerpt has only the calls that are blamed.

use std::collections::{BTreeMap, BTreeSet};

use crate::checkers::{self, Violation};
use crate::history::{Call, History, OpId, Operation};

/// The most calls among which an excerpt is sought: the last ones before the violation.
const CALLS_MAX: usize = 2_000;

/// How often the checker is asked at most.
const CHECKS_MAX: usize = 300;

/// Calls that are left out together.
type Unit<'a> = Vec<&'a Operation>;

/// Returns the calls of the excerpt, in order.
pub(super) fn excerpt<'a>(history: &'a History, violation: &Violation) -> Vec<&'a Operation> {
    let is_blamed = |op: &&Operation| violation.ops.contains(&op.id);
    let blamed: Vec<&Operation> = history.operations.iter().filter(is_blamed).collect();
    let near = history.operations.iter().filter(|op| {
        let is_same_key = violation.key.as_deref() == Some(op.call.key());
        is_blamed(op) || (is_same_key && op.called <= violation.at)
    });
    let mut near: Vec<&Operation> = near.collect();
    near.drain(..near.len().saturating_sub(CALLS_MAX));
    let mut search = Search {
        violation,
        piece: History {
            info: history.info.clone(),
            faults: history.faults.clone(),
            leaders: history.leaders.clone(),
            stalls: history.stalls.clone(),
            end: history.end,
            ..History::default()
        },
        found_in_all: BTreeSet::new(),
        checks: 0,
    };
    let units = units(near);
    search.found_in_all = search.blames(&units);
    if !search.shows(&units) {
        return blamed;
    }
    let mut calls: Vec<&Operation> = search.shorten(units).into_iter().flatten().collect();
    calls.sort_by_key(|op| (op.called, op.id));
    calls
}

/// Puts each grant and its releases together.
fn units(operations: Vec<&Operation>) -> Vec<Unit<'_>> {
    let mut units: Vec<Unit<'_>> = Vec::new();
    let mut by_token: BTreeMap<u64, usize> = BTreeMap::new();
    for operation in operations {
        let token = match operation.call {
            Call::Release { token, .. } | Call::Renew { token, .. } => Some(token),
            Call::Withdraw { .. } => None,
            Call::Acquire { .. } => operation.outcome.token(),
        };
        let next = units.len();
        let index = token.map_or(next, |token| *by_token.entry(token).or_insert(next));
        if index == next {
            units.push(Vec::new());
        }
        units[index].push(operation);
    }
    units
}

struct Search<'v> {
    violation: &'v Violation,
    /// The history without its calls.
    piece: History,
    /// The calls of each violation that the checker finds when nothing is left out.
    found_in_all: BTreeSet<Vec<OpId>>,
    checks: usize,
}

impl Search<'_> {
    /// Leaves out what the violation does not need.
    fn shorten<'a>(&mut self, mut units: Vec<Unit<'a>>) -> Vec<Unit<'a>> {
        let mut size = units.len();
        while size > 1 {
            size = size.div_ceil(2);
            let mut begin = 0;
            while begin < units.len() {
                let end = units.len().min(begin + size);
                let rest = [&units[..begin], &units[end..]].concat();
                if self.shows(&rest) {
                    units = rest;
                } else {
                    begin = end;
                }
            }
        }
        units
    }

    /// Returns true if the violation shows where only these calls are known, and nothing new does.
    fn shows(&mut self, units: &[Unit<'_>]) -> bool {
        self.checks += 1;
        if self.checks > CHECKS_MAX {
            return false;
        }
        let found = self.blames(units);
        found.contains(&self.violation.ops) && found.is_subset(&self.found_in_all)
    }

    /// Returns the calls of each violation that the checker finds among these.
    fn blames(&mut self, units: &[Unit<'_>]) -> BTreeSet<Vec<OpId>> {
        let calls = units.iter().flatten().map(|op| (*op).clone());
        self.piece.operations = calls.collect();
        let order = |op: &Operation| (op.called, op.id);
        self.piece.operations.sort_unstable_by_key(order);
        let found = checkers::check_with(&self.violation.checker, &self.piece);
        found.into_iter().map(|found| found.ops).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Refusal;
    use crate::history::builder::HistoryBuilder;

    #[test]
    fn what_the_violation_does_not_need_is_left_out() {
        let mut build = HistoryBuilder::default();
        for token in 1..=50 {
            let at = token * 100;
            build = build
                .grant("k", 10, at, at + 10, token)
                .refused("k", 0, at + 20, at + 30, Refusal::TimedOut)
                .released("k", token, at + 40, at + 50);
        }
        let history = build
            .grant("k", 10, 6_000, 6_010, 51)
            .grant("k", 10, 6_020, 6_030, 52)
            .history();
        let violations = checkers::check_with("exclusion", &history);
        let calls = excerpt(&history, &violations[0]);
        let ids: Vec<u64> = calls.iter().map(|op| op.id).collect();
        assert_eq!(ids, [151, 152]);
    }

    #[test]
    fn a_violation_that_needs_other_keys_is_shown_by_its_calls() {
        let history = HistoryBuilder::default()
            .grant("a", 10, 0, 10, 1)
            .grant("b", 10, 0, 10, 1)
            .history();
        let violations = checkers::check_with("token_order", &history);
        assert_eq!(excerpt(&history, &violations[0]).len(), 2);
    }
}
