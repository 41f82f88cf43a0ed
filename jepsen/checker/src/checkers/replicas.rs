//! Replicas are equal.
//!
//! - Two nodes that applied the same entries have the same state: at one applied index there is one
//!   hash, at any time of the run. (A node that is given a new state, by a snapshot, shows the hash
//!   of that one.)
//! - After all faults are taken back, all nodes come to the same index.
//!
//! Misses: a difference between two polls, which are 0.3 s apart.

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::history::{History, NodeStatus};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = different_states(history);
    violations.extend(different_indexes(history));
    violations
}

fn different_states(history: &History) -> Vec<Violation> {
    let mut known: BTreeMap<(&str, u64), &NodeStatus> = BTreeMap::new();
    let mut violations = Vec::new();
    for (at, status) in &history.statuses {
        let first = known
            .entry((&status.cluster, status.applied))
            .or_insert(status);
        if first.state_hash != status.state_hash {
            let text = format!(
                "at index {} node {} has state {} and node {} has {}",
                status.applied, first.node, first.state_hash, status.node, status.state_hash
            );
            violations.push(Violation::general(*at, text));
        }
    }
    violations
}

/// Compares the indexes that nodes showed last.
fn different_indexes(history: &History) -> Option<Violation> {
    let healed = history.healed?;
    let mut last: BTreeMap<&str, &NodeStatus> = BTreeMap::new();
    let statuses = history.statuses.iter().filter(|(at, _)| *at >= healed);
    for (_, status) in statuses {
        last.insert(&status.node, status);
    }
    let first = last.values().next()?;
    let equal = last.values().all(|status| status.applied == first.applied);
    let complete = last.len() == usize::from(history.info.nodes);
    (!equal || !complete).then(|| {
        let places: Vec<String> = last
            .values()
            .map(|status| format!("{} at {}", status.node, status.applied))
            .collect();
        let text = format!("the nodes did not come together: {}", places.join(", "));
        Violation::general(history.end, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    #[test]
    fn equal_states_at_equal_indexes_are_fine() {
        let build = HistoryBuilder::default()
            .status(1, "a", 5, "x")
            .status(2, "b", 6, "y")
            .status(3, "b", 5, "x");
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_replica_that_went_astray_is_found() {
        let build = HistoryBuilder::default()
            .status(1, "a", 5, "x")
            .status(2, "b", 5, "y");
        assert_eq!(count(build), 1);
    }

    #[test]
    fn nodes_that_stay_apart_are_found() {
        let build = |last| {
            HistoryBuilder::default()
                .healed(10)
                .status(11, "a", 5, "x")
                .status(12, "b", 5, "x")
                .status(13, "c", last, if last == 5 { "x" } else { "w" })
        };
        assert_eq!(count(build(5)), 0);
        assert_eq!(count(build(4)), 1);
        let two = HistoryBuilder::default()
            .healed(10)
            .status(11, "a", 5, "x")
            .status(12, "b", 5, "x");
        assert_eq!(count(two), 1);
    }
}
