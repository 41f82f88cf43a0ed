//! A node attends to its ports whatever its disk and strangers do.
//!
//! A sync on the thread of Raft would hold up heartbeats and votes, and strangers that kept their
//! slots would keep clients out. Sound, because that thread waits for no disk, strangers give way,
//! and a time counts only if no other fault reached the node and the machine was not busy.
//!
//! Misses: the difference between a full server and an unresponsive one.

use super::fault_reach::{SETTLE_NS, periods};
use super::quiet::QuietPeriods;
use super::violation::{Violation, ms};
use crate::history::History;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let machine = QuietPeriods::of_machine(history);
    let periods = periods(history, |kind| !matches!(kind, "slow-disk" | "stuck-disk"));
    // A node that starts listens before it attends.
    let started = history.leaders.first().map_or(0, |(at, _)| at + SETTLE_NS);
    let unexcused = history.unresponsive.iter().filter(|(node, from, to)| {
        let mut during = periods
            .iter()
            .filter(|period| period.from <= *to && *from <= period.to);
        *from >= started
            && machine.contain(*from, *to)
            && during.all(|period| period.has_quorum && !period.nodes.contains(node.as_str()))
    });
    let violations = unexcused.map(|(node, from, to)| {
        let text = format!("node {node} did not attend to a port for {}", ms(to - from));
        Violation::general(*to, text)
    });
    violations.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::S;
    use crate::history::builder::HistoryBuilder;

    #[test]
    fn a_pause_excuses_a_node_that_does_not_attend_and_a_stuck_disk_does_not() {
        for (fault, violations) in [("stuck-disk", 1), ("pause-long", 0)] {
            let mut history = HistoryBuilder::default()
                .fault(fault, "a", None, (1000, 5000), 1)
                .history();
            history.unresponsive.push(("a".to_owned(), 2 * S, 4 * S));
            assert_eq!(check(&history).len(), violations, "{fault}");
            history.leaders.push((3 * S, Some("b".to_owned())));
            assert_eq!(check(&history), [], "during the first start");
        }
    }

    #[test]
    fn neither_the_first_start_nor_a_pause_excuses_for_ever() {
        let mut history = HistoryBuilder::default()
            .leader(1, "b")
            .fault("pause-long", "a", None, (1000, 5000), 1)
            .history();
        history.unresponsive.push(("a".to_owned(), 11 * S, 13 * S));
        assert_eq!(check(&history).len(), 1);
    }
}
