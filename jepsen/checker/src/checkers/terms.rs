//! A term has one leader: no two nodes ever say that they lead in the same term.
//!
//! Sound, because Raft elects at most one leader in a term (Election Safety, section 5.2 of
//! <https://raft.github.io/raft.pdf>), and because a node reads its role and its term at one
//! moment. A leader that does not know yet that it was deposed leads an earlier term.
//!
//! Misses: a leader that is deposed between two polls.

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::history::History;

/// The role of a node that leads, as it says itself.
pub(super) const LEADER: &str = "leader";

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut leaders: BTreeMap<(&str, u64), &str> = BTreeMap::new();
    let mut violations = Vec::new();
    let leading = history.statuses.iter();
    for (at, status) in leading.filter(|(_, status)| status.role == LEADER) {
        let first = leaders
            .entry((&status.cluster, status.term))
            .or_insert(&status.node);
        if *first != status.node {
            let (term, second) = (status.term, &status.node);
            let text = format!("nodes {first} and {second} both led term {term}");
            violations.push(Violation::general(*at, text));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    fn found(second_term: u64) -> usize {
        let build = HistoryBuilder::default()
            .leads(1, "a", 7)
            .leads(2, "a", 7)
            .leads(3, "b", second_term);
        check(&build.history()).len()
    }

    #[test]
    fn two_leaders_in_one_term_are_found() {
        assert_eq!(found(7), 1);
    }

    #[test]
    fn each_cluster_has_terms_of_its_own() {
        let build = HistoryBuilder::default().leads(1, "a", 7).leads(2, "b", 7);
        let mut history = build.history();
        history.statuses[1].1.cluster = "restored".to_owned();
        assert_eq!(check(&history).len(), 0);
    }

    #[test]
    fn a_leader_that_does_not_know_of_the_next_one_is_fine() {
        assert_eq!(found(8), 0);
    }
}
