//! A holder that could reach a serving cluster in time keeps its lock.
//!
//! A violation is a lease that expired although its holder renews automatically, and its witness
//! ([`witnesses`]) was served [`PROBES_MIN`] times in a row by one node between the moment at which
//! the renewal was due and the deadline.
//!
//! Sound, because each of these probes took what a renewal takes at worst: a new connection, a
//! handshake and a commit. The holder pauses for at most 200 ms between tries, and the witness for
//! 100 ms, on the same timers. Two cases need care:
//!
//! - After packets were dropped, TCP may wait for as long again before it resends the holder's.
//!   Probes at such a node do not count until then.
//! - A crowd must not take the connections that a holder needs. While one is there, a probe also
//!   counts if the witness was turned away and had to use its old connection.
//!
//! Misses: a chance to renew that lasted under 1 s, and holders without a witness.

use std::collections::BTreeMap;

use super::fault_reach::{CROWD, may_have_lost_packets};
use super::tenures::Tenures;
use super::violation::{Violation, ms};
use super::witnesses;
use crate::history::{Call, History, MS, Outcome, Probe, S, UnknownReason};

/// The probes in a row that show that a renewal could have been made.
const PROBES_MIN: usize = 10;

/// The longest time between two probes in a row, in nanoseconds.
const GAP_NS_MAX: u64 = 500 * MS;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (key, operations) in history.by_key() {
        let expired = Outcome::Info(UnknownReason::Expired);
        let mut losses = operations
            .iter()
            .filter(|op| op.outcome == expired)
            .peekable();
        if losses.peek().is_none() {
            continue;
        }
        let tenures = Tenures::of(&operations);
        let grants = operations.iter().filter_map(|op| op.grant());
        let grants: BTreeMap<_, _> = grants.map(|grant| (grant.token, grant)).collect();
        for loss in losses {
            if let Call::Renew {
                token,
                lease_s,
                automatic: true,
                ..
            } = loss.call
                && let Some(grant) = grants.get(&token)
                // The call begins at the last extension or later.
                && let due = loss.called + u64::from(lease_s) * S / 3
                && let deadline = tenures.kept_until(*grant).min(loss.ended)
                && let Some((since, node)) = chance(history, loss.client, (due, deadline))
            {
                let since = ms(since);
                let text = format!("a holder lost its lock, although {node} served from {since}");
                violations.push(Violation::at_key(key, deadline, &[grant.op, loss], text));
            }
        }
    }
    violations
}

/// Returns the start and the node of the first row of probes in `time` that is long enough.
fn chance(history: &History, client: u32, time: (u64, u64)) -> Option<(u64, &str)> {
    let probes: Vec<_> = witnesses::probes(history, client, time).collect();
    let counts = |(at, probe): &(u64, Probe)| {
        (probe.is_new_connection || has_crowd(history, *at))
            && !may_have_lost_packets(history, &probe.node, *at)
    };
    let follows = |(before, first): &(u64, Probe), (at, next): &(u64, Probe)| {
        next.served_before == first.served_before + 1 && at - before <= GAP_NS_MAX
    };
    let row = probes.windows(PROBES_MIN).find(|row| {
        row.windows(2).all(|pair| follows(pair[0], pair[1]))
            && row.iter().all(|probe| counts(probe))
    })?;
    Some((row[0].0, &row[0].1.node))
}

fn has_crowd(history: &History, at: u64) -> bool {
    let mut faults = history.faults.iter();
    faults.any(|fault| fault.begin.kind == CROWD && (fault.began..fault.ended).contains(&at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    /// Judges a holder whose renewal is due at 3.01 s, and whose lease expires at 9 s.
    fn count(build: HistoryBuilder) -> usize {
        let held = build.ticket("k", 9, (0, 5), 1, 9_000);
        check(&held.expired("k", 1, 9, (10, 12_000)).history()).len()
    }

    fn served(from: u64, to: u64) -> HistoryBuilder {
        HistoryBuilder::default().probes((from..=to).step_by(100), true)
    }

    #[test]
    fn ten_probes_between_the_due_time_and_the_deadline_show_a_needless_loss() {
        assert_eq!(count(served(8_100, 9_000)), 1);
        assert_eq!(count(served(8_200, 12_000)), 0);
        assert_eq!(count(served(0, 3_900)), 0);
        assert_eq!(count(served(0, 4_000)), 1);
    }

    #[test]
    fn probes_count_only_in_a_row_and_in_the_holders_process() {
        let interrupted = served(5_000, 5_500).probes((5_700..6_300).step_by(100), true);
        assert_eq!(count(interrupted), 0);
        let starved = HistoryBuilder::default().probes((3_100..9_000).step_by(600), true);
        assert_eq!(count(starved), 0);
        let held = served(0, 9_000).ticket("k", 9, (0, 5), 1, 9_000);
        let elsewhere = held.expired("k", 1, 9, (10, 9_000)).by_client(5_000);
        assert_eq!(check(&elsewhere.history()), []);
    }

    #[test]
    fn an_old_connection_counts_only_beside_a_crowd() {
        let old = || HistoryBuilder::default().probes((4_000..9_000).step_by(100), false);
        assert_eq!(count(old()), 0);
        assert_eq!(count(old().fault(CROWD, "a", None, (1, 9_000), 1)), 1);
    }

    #[test]
    fn dropped_packets_excuse_only_at_the_node_that_served() {
        let after = |kind, node| count(served(7_000, 9_000).fault(kind, node, None, (1, 3_000), 1));
        assert_eq!(after("half-open", "a"), 0);
        assert_eq!(after("half-open", "b"), 1);
        assert_eq!(after("an unknown fault", "b"), 0);
        assert_eq!(after("kill", "a"), 1);
    }
}
