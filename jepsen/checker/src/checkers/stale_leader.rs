//! A leader that was replaced ceases to name itself as the leader within an election timeout.
//!
//! Sound, because a node does so only for an election timeout after a quorum has answered it, and
//! no quorum answers it once a later term has a leader. The time counts only while the node is seen
//! without a break, since a process that was stopped may find old answers when it goes on.
//!
//! Misses: a further delay of less than 0.7 s.

use std::collections::BTreeMap;

use super::quiet::QuietPeriods;
use super::terms::LEADER;
use super::violation::{Violation, ms};
use crate::history::{History, MS};

/// The longest time that a status is on its way, and between two without a break, in nanoseconds.
const LOOK_NS: u64 = 700 * MS;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let machine = QuietPeriods::of_machine(history);
    let mut newest_terms = BTreeMap::new();
    // For each node and term: since when it is seen as a stale leader, and when last.
    let mut stale = BTreeMap::new();
    let mut violations = Vec::new();
    for (at, status) in history
        .statuses
        .iter()
        .filter(|(_, status)| status.names_itself && status.role == LEADER)
    {
        let newest_term = newest_terms.entry(&status.cluster).or_insert(0);
        *newest_term = status.term.max(*newest_term);
        if status.term == *newest_term {
            continue;
        }
        let (since, last) = stale
            .entry((&status.node, &status.cluster, status.term))
            .or_insert((*at, *at));
        if at - std::mem::replace(last, *at) > LOOK_NS || !machine.contain(*since, *at) {
            *since = *at;
        }
        if at - *since > history.info.election_ms * MS + LOOK_NS {
            let (node, time) = (&status.node, ms(at - *since));
            let text = format!("node {node} said for {time} that it leads, after it was replaced");
            violations.push(Violation::general(*at, text));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    fn found(stale_at_ms: &[u64]) -> usize {
        let replaced = HistoryBuilder::default().leads(1, "b", 8);
        let seen = stale_at_ms
            .iter()
            .fold(replaced, |build, at| build.leads(*at, "a", 7));
        check(&seen.history()).len()
    }

    #[test]
    fn a_replaced_leader_may_say_that_it_leads_for_an_election_timeout() {
        assert_eq!(found(&[500, 1000, 1500]), 0);
        assert_eq!(found(&[500, 1000, 1500, 2000, 2500]), 1);
        assert_eq!(found(&[500, 9000]), 0);
    }

    #[test]
    fn a_look_may_take_700_ms() {
        assert_eq!(found(&[500, 1200, 1900, 2200]), 0);
        assert_eq!(found(&[500, 1200, 1900, 2201]), 1);
        assert_eq!(found(&[500, 1201, 1900, 2201]), 0);
    }

    #[test]
    fn the_role_alone_is_no_claim_to_lead() {
        let replaced = HistoryBuilder::default().leads(1, "b", 8);
        let mut history = (1..=5)
            .fold(replaced, |build, look| build.leads(look * 500, "a", 7))
            .history();
        assert!(check(&history)[0].text.contains(" 2000.000000 ms"));
        history.statuses[5].1.names_itself = false;
        assert_eq!(check(&history), []);
    }
}
