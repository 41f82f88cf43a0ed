//! While a majority of the nodes is well and connected, clients are served.
//!
//! A violation is a time of [`UNSERVED_NS_MAX`] without a single answer of a leader, although fewer
//! nodes than a quorum can spare were in reach of a fault all the while ([`fault_reach`]) and
//! clients asked for something that was due: an immediate try, a release, or an acquire whose wait
//! was over. Sound, because the nodes that are left elect a leader within a few election timeouts
//! and clients find it. (Faults between clients and nodes don't count: the leader may be one that
//! only the nodes reach.) What is seen of the leader does not count: a cluster without one excuses
//! nothing.
//!
//! The same holds for each official client alone: its calls don't end without a leader for so long.
//!
//! Misses: starvation of a single key, or of a client that uses the protocol directly.
//!
//! [`fault_reach`]: super::fault_reach

use std::collections::BTreeMap;

use super::fault_reach::periods;
use super::violation::{Violation, ms};
use crate::history::{Call, History, Operation, Outcome, Refusal, S};

/// The longest time without an answer, in nanoseconds: some elections, and clients that look for
/// the new leader, on a machine that is busy with other things.
const UNSERVED_NS_MAX: u64 = 15 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let served = history.operations.iter().filter(|op| is_served(op));
    let mut served: Vec<u64> = served.map(|op| op.ended).collect();
    served.sort_unstable();
    // A call without an end is one of a client that was killed.
    let ended = history.operations.iter().filter(|op| op.ended != u64::MAX);
    let unserved = ended.filter(|op| !is_served(op));
    let mut unserved: Vec<(u64, &Operation)> = unserved.map(|op| (due(op), op)).collect();
    unserved.sort_unstable_by_key(|(due, _)| *due);
    let mut violations = Vec::new();
    for (from, to) in with_quorum(history) {
        violations.extend(starving_clients(history, from, to));
        let begin = served.partition_point(|at| *at <= from);
        let end = served.partition_point(|at| *at < to);
        let moments = std::iter::once(&from).chain(&served[begin..end]);
        let next = served[begin..end].iter().chain(std::iter::once(&to));
        for (from, to) in moments.zip(next) {
            let first = unserved.partition_point(|(due, _)| due < from);
            let later = unserved[first..].iter();
            let mut overdue =
                later.take_while(|(due, _)| to.saturating_sub(*due) > UNSERVED_NS_MAX);
            // A call that had ended before the last answer was owed none, however long its wait.
            if let Some((_, operation)) = overdue.find(|(_, op)| op.ended >= *from) {
                let (key, time) = (operation.call.key(), ms(to - from));
                let text = format!("no client was served for {time}, and a quorum was well");
                violations.push(Violation::at_key(key, *to, &[operation], text));
            }
        }
    }
    violations
}

/// Finds clients of which no leader took a call for too long, between `from` and `to`.
fn starving_clients(history: &History, from: u64, to: u64) -> Vec<Violation> {
    let begin = history.operations.partition_point(|op| op.called < from);
    let mut first_unserved = BTreeMap::new();
    let mut violations = Vec::new();
    for operation in history.operations[begin..]
        .iter()
        .take_while(|op| op.called < to)
    {
        if operation.outcome != Outcome::Fail(Refusal::Unserved) || operation.ended > to {
            first_unserved.remove(&operation.client);
            continue;
        }
        let first: &Operation = first_unserved.entry(operation.client).or_insert(operation);
        let time = operation.called - first.called;
        if time > UNSERVED_NS_MAX {
            let text = format!(
                "a client found no leader for {}, and a quorum was well",
                ms(time)
            );
            let (key, at) = (operation.call.key(), operation.ended);
            violations.push(Violation::at_key(key, at, &[first, operation], text));
        }
    }
    violations
}

/// Returns the times in which a majority of the nodes was out of reach of all faults.
fn with_quorum(history: &History) -> Vec<(u64, u64)> {
    let mut times: Vec<(u64, u64)> = Vec::new();
    // A bootstrap needs all nodes, not a majority.
    let first = history.leaders.iter().find(|(_, leader)| leader.is_some());
    for mut period in periods(history, |_| true) {
        period.from = period.from.max(first.map_or(0, |(at, _)| *at));
        let to = period.to.min(history.end);
        match times.last_mut() {
            _ if !period.has_quorum || period.hides_leader || period.from >= to => {}
            Some((_, end)) if *end == period.from => *end = to,
            _ => times.push((period.from, to)),
        }
    }
    times
}

/// Returns true if a leader answered.
fn is_served(operation: &Operation) -> bool {
    matches!(
        operation.outcome,
        Outcome::Ok(_) | Outcome::Fail(Refusal::TimedOut | Refusal::Busy)
    )
}

/// Returns when a leader would have answered at the latest.
fn due(operation: &Operation) -> u64 {
    let wait = match operation.call {
        Call::Acquire { wait_s, .. } => u64::from(wait_s) * S,
        _ => 0,
    };
    operation.called + wait
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    /// A minute in which no client is served, although one asks every second.
    fn unserved(build: HistoryBuilder) -> usize {
        let mut build = build.released("k", 1, 5, 9);
        for second in 1..60 {
            let at = second * 1_000;
            build = build.refused("k", 1, at, at + 1, Refusal::NoLeader);
        }
        check(&build.released("k", 1, 60_000, 60_001).history()).len()
    }

    #[test]
    fn nothing_is_owed_before_the_bootstrap_or_to_a_killed_client() {
        assert_eq!(unserved(HistoryBuilder::default().leader(59_000, "a")), 0);
        assert_eq!(unserved(HistoryBuilder::default().leader(1, "a")), 1);
        let killed = HistoryBuilder::default().open("k", 1, 0);
        assert_eq!(
            check(&killed.released("k", 1, 60_000, 60_001).history()),
            []
        );
    }

    #[test]
    fn a_long_wait_that_was_refused_before_the_last_answer_is_owed_nothing() {
        let found = |refused| {
            let build = HistoryBuilder::default()
                .refused("k", 30, 0, refused, Refusal::Moved)
                .grant("k", 1, 10, 20, 1)
                .grant("k", 1, 60_000, 60_010, 2);
            check(&build.history()).len()
        };
        assert_eq!((found(5), found(25)), (0, 1));
    }

    #[test]
    fn a_client_that_finds_no_leader_while_others_are_served_is_found() {
        for (seconds, violations) in [(15, 0), (16, 1)] {
            let mut build = HistoryBuilder::default();
            for at in (0..=seconds).map(|second| 1_000 + second * 1_000) {
                build = build
                    .refused("k", 0, at, at + 1, Refusal::Unserved)
                    .released("k", 1, at + 2, at + 3);
            }
            let mut history = build.history();
            for operation in &mut history.operations {
                operation.client = is_served(operation).into();
            }
            let found = check(&history);
            assert_eq!(found.len(), violations);
            assert!(found.iter().all(|found| found.ops == [1, 33]), "{found:?}");
        }
    }

    #[test]
    fn one_dead_follower_does_not_excuse_a_minute() {
        let dead = HistoryBuilder::default();
        assert_eq!(unserved(dead.fault("kill", "b", None, (0, 60_000), 1)), 1);
        let two = HistoryBuilder::default()
            .fault("kill", "b", None, (0, 60_000), 1)
            .fault("kill", "c", None, (1, 60_000), 1);
        assert_eq!(unserved(two), 0);
        let hidden = HistoryBuilder::default();
        let hidden = hidden.fault("clients-cut-off", "b", None, (0, 60_000), 1);
        assert_eq!(unserved(hidden), 0);
    }

    #[test]
    fn a_service_that_no_client_asks_is_fine() {
        let idle = HistoryBuilder::default()
            .released("k", 1, 5, 9)
            .refused("k", 60, 10, 60_000, Refusal::TimedOut)
            .released("k", 1, 70_000, 70_001);
        assert_eq!(check(&idle.history()), []);
    }

    #[test]
    fn the_time_counts_from_the_end_of_a_wait() {
        let found = |served| {
            let build = HistoryBuilder::default()
                .released("k", 1, 0, 1_000)
                .refused("k", 10, 2_000, 2_001, Refusal::NoLeader);
            check(&build.released("k", 1, served, served).history())
        };
        assert_eq!(found(27_000), []);
        assert!(found(27_001)[0].text.contains(" 26001.000000 ms"));
    }

    #[test]
    fn only_the_loss_of_the_quorum_begins_the_time_anew() {
        let found = |fault| {
            let build = HistoryBuilder::default()
                .refused("k", 0, 1, 30_000, Refusal::NoLeader)
                .fault(fault, "b", None, (1_000, 2_000), 1);
            check(&build.history()).len()
        };
        assert_eq!(["kill", "power"].map(found), [1, 0]);
    }
}
