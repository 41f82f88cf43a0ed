//! A key with a live waiter is not idle, or held by the dead, for longer than a lease plus 4 s.
//!
//! A violation is a raw acquire that was proven to be in its queue, and was still waiting that long
//! after the last sign of life of any other client of its key. Time counts only while its node was
//! seen to serve ([`witnesses`]), so a slow machine stops the clock.
//!
//! Sound, because one leader served from the arrival to the answer (see `fifo`), so no lease began
//! anew. The dead leave the queue within 4 s, and the last grant that one of them got expires a
//! lease later. An acquire or a renewal of a live client whose outcome is unknown may arrive at any
//! time, so nothing is judged after one. Nor is a wait judged if a fault reached the quorum, or a
//! node that had to notice the dead.
//!
//! Misses: waiters without a witness.

use super::fault_reach::{Period, periods};
use super::violation::{Violation, ms};
use super::witnesses::served_ns;
use crate::history::{Call, History, Operation, Outcome, Refusal, S};

/// How long the dead may stay in a queue, in nanoseconds.
const NOTICED_NS_MAX: u64 = 4 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let periods = periods(history, |_| true);
    let mut violations = Vec::new();
    for (key, operations) in history.by_key() {
        violations.extend(operations.iter().filter_map(|waiter| {
            let since = left_alone(history, waiter, &operations, &periods)?;
            let text = format!(
                "it was kept waiting, as the only live client since {}",
                ms(since)
            );
            Some(Violation::at_key(key, waiter.ended, &[waiter], text))
        }));
    }
    violations
}

/// Returns since when `waiter` was the only live client of its key, if it waited too long then.
fn left_alone(
    history: &History,
    waiter: &Operation,
    operations: &[&Operation],
    periods: &[Period<'_>],
) -> Option<u64> {
    let arrived = waiter.arrived?;
    let is_answered = matches!(
        waiter.outcome,
        Outcome::Ok(_) | Outcome::Fail(Refusal::TimedOut)
    );
    if !is_answered || waiter.ended.saturating_sub(arrived) <= NOTICED_NS_MAX {
        return None;
    }
    let earlier = &operations[..operations.partition_point(|op| op.called < waiter.ended)];
    let others = || earlier.iter().filter(|op| op.id != waiter.id);
    let since = others()
        .map(|op| last_sign(history, op))
        .fold(arrived, u64::max);
    let lease = others().map(|op| lease_ns(op)).max().unwrap_or(0);
    let (client, node) = (waiter.client, waiter.call.node());
    if served_ns(history, client, node, (since, waiter.ended)) <= lease + NOTICED_NS_MAX {
        return None;
    }
    let is_disturbed = periods.iter().any(|period| {
        let is_hit = |op: &&Operation| period.nodes.contains(op.call.node());
        period.from <= waiter.ended
            && since <= period.to
            && (!period.has_quorum || earlier.iter().any(is_hit))
    });
    (!is_disturbed).then_some(since)
}

/// Returns until when a call may have been the doing of a live client.
fn last_sign(history: &History, operation: &Operation) -> u64 {
    let mut vanished = history.vanished.iter();
    let death = vanished.find(|(_, clients)| clients.contains(&operation.client));
    match operation.outcome {
        Outcome::Info(_) if lease_ns(operation) > 0 => death.map_or(u64::MAX, |(at, _)| *at),
        // A release never makes a grant longer.
        Outcome::Info(_) => operation.called,
        _ => operation.ended,
    }
}

fn lease_ns(operation: &Operation) -> u64 {
    match operation.call {
        Call::Acquire { lease_s, .. } | Call::Renew { lease_s, .. } => u64::from(lease_s) * S,
        Call::Release { .. } | Call::Withdraw { .. } => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    /// A holder and a waiter with leases of 4 s, and a live waiter that is granted at `granted`.
    fn queue(granted: u64, probe_ms: usize) -> HistoryBuilder {
        HistoryBuilder::default()
            .grant("k", 4, 0, 5, 1)
            .open("k", 4, 10)
            .grant("k", 1, 500, granted, 3)
            .arrived(510)
            .probes((0..30_000).step_by(probe_ms), true)
    }

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    #[test]
    fn the_dead_keep_a_key_for_a_lease_and_four_seconds() {
        assert_eq!(count(queue(10_000, 100).vanished(2_000, 1..3)), 0);
        assert_eq!(count(queue(10_100, 100).vanished(2_000, 1..3)), 1);
    }

    #[test]
    fn a_live_client_may_keep_it() {
        assert_eq!(count(queue(20_000, 100)), 0);
        let renewed = queue(20_000, 100).vanished(2_000, 2..3);
        assert_eq!(count(renewed.renewed("k", 1, 0, (7_000, 7_005))), 0);
    }

    #[test]
    fn an_idle_key_is_found() {
        let idle = HistoryBuilder::default()
            .refused("k", 5, 0, 5_000, Refusal::TimedOut)
            .arrived(10);
        assert_eq!(count(idle.probes((0..5_000).step_by(100), true)), 1);
    }

    #[test]
    fn a_starved_machine_and_a_fault_at_the_node_excuse() {
        assert_eq!(count(queue(20_000, 500).vanished(2_000, 1..3)), 0);
        let at = |node| {
            let late = queue(20_000, 100).vanished(2_000, 1..3);
            count(late.fault("full-disk", node, None, (3_000, 4_000), 1))
        };
        assert_eq!((at("a"), at("b")), (0, 1));
    }
}
