//! When the service had to be as good as if nothing was broken: promises about how long something
//! takes hold only then.
//!
//! That is so while the leader and a majority are out of reach of all faults ([`fault_reach`]), the
//! leader does not change, and the machine lets the clients' process run. A change of leader
//! disturbs from [`SETTLE_NS`] before it is seen until that long after. So does a leader that
//! refuses a session: it had ceased to serve for a moment, too short to be seen from outside.
//! Before the first leader there is no cluster yet that could promise anything.
//!
//! [`fault_reach`]: super::fault_reach

use super::fault_reach::{Period, SETTLE_NS, periods};
use crate::history::{Call, ClientKind, History, Operation, Outcome, Refusal, S};

/// How long after a timer that fired late the machine may still be busy, in nanoseconds.
const BUSY_NS: u64 = S;

/// How long after its client has given up a request may still arrive, in nanoseconds. The official
/// client waits that long for a late answer before it closes the connection.
const STRAGGLER_NS_MAX: u64 = S;

/// The fault that stops a client.
const CLIENT_PAUSED: &str = "client-paused";

/// The times of a run in which nothing was being broken that the service needs.
pub(super) struct QuietPeriods<'a> {
    /// The rest of the time, in order, not overlapping.
    disturbed: Vec<(u64, u64)>,
    /// The nodes that are disturbed at each time.
    periods: Vec<Period<'a>>,
    /// The changes of the leader, as seen from outside.
    leaders: &'a [(u64, Option<String>)],
}

impl<'a> QuietPeriods<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        Self::without(history, |_| true)
    }

    /// Looks only at what the machine did, whatever was broken.
    pub(super) fn of_machine(history: &'a History) -> Self {
        Self {
            disturbed: joined(stalls(history).collect()),
            periods: Vec::new(),
            leaders: &history.leaders,
        }
    }

    /// Disregards faults whose kind is not `relevant`.
    pub(super) fn without(history: &'a History, relevant: impl Fn(&str) -> bool) -> Self {
        let periods = periods(history, relevant);
        let mut times = without_leader_or_quorum(history, &periods);
        let mut leaders = history.leaders.iter();
        let first = leaders.find(|(_, leader)| leader.is_some());
        times.extend(first.map(|(at, _)| (0, *at)));
        times.extend(
            history
                .leaders
                .iter()
                .map(|(at, _)| (at.saturating_sub(SETTLE_NS), at + SETTLE_NS)),
        );
        times.extend(refusals(history).map(|at| (at.saturating_sub(SETTLE_NS), at + SETTLE_NS)));
        times.extend(stalls(history));
        Self {
            disturbed: joined(times),
            periods,
            leaders: &history.leaders,
        }
    }

    /// Returns true if another node was seen to lead between `from` and `to`.
    pub(super) fn have_failover(&self, from: u64, to: u64) -> bool {
        let until = |at| {
            let count = self.leaders.partition_point(|(since, _)| *since <= at);
            self.leaders[..count]
                .iter()
                .rev()
                .find_map(|(_, leader)| leader.as_ref())
        };
        until(from).is_some() && until(from) != until(to)
    }

    /// Returns true if it was quiet all the time from `from` to `to`.
    pub(super) fn contain(&self, from: u64, to: u64) -> bool {
        self.next_disturbance(from)
            .is_none_or(|(begin, _)| begin > to)
    }

    /// Returns true if it was quiet during the whole call, also at the node that a raw client
    /// asked.
    pub(super) fn contain_call(&self, operation: &Operation) -> bool {
        self.contain_at(operation.call.node(), operation.called, operation.ended)
    }

    /// Returns true if it was quiet all the time from `from` to `to`, also at `node`.
    pub(super) fn contain_at(&self, node: &str, from: u64, to: u64) -> bool {
        let first = self.periods.partition_point(|period| period.to < from);
        let mut during = self.periods[first..]
            .iter()
            .take_while(|period| period.from <= to);
        self.contain(from, to) && during.all(|period| !period.nodes.contains(node))
    }

    /// Returns until when a call of unknown outcome may still reach the leader. A node retries an
    /// HTTP request until it notices that the caller is gone, which a fault of that node delays.
    pub(super) fn last_arrival(&self, operation: &Operation) -> u64 {
        let mut gone = operation.ended;
        if operation.call.by() == ClientKind::Http {
            let first = self.periods.partition_point(|period| period.to <= gone);
            let later = self.periods[first..].iter();
            let disturbed = later.take_while(|period| period.nodes.contains(operation.call.node()));
            gone = disturbed.last().map_or(gone, |period| period.to);
        }
        gone.saturating_add(STRAGGLER_NS_MAX)
    }

    /// Returns the first time at which it has been quiet for `length` since `at` or later;
    /// `u64::MAX` if that is never so.
    pub(super) fn first_after(&self, at: u64, length: u64) -> u64 {
        let mut since = at;
        while let Some((begin, end)) = self.next_disturbance(since) {
            if begin >= since.saturating_add(length) {
                break;
            }
            if end == u64::MAX {
                return u64::MAX;
            }
            since = end + 1;
        }
        since.saturating_add(length)
    }

    /// Returns how much of the time until `end` was quiet, in nanoseconds.
    fn total(&self, end: u64) -> u64 {
        let disturbed = self.disturbed.iter();
        let disturbed = disturbed.map(|(from, to)| end.min(*to).saturating_sub(*from));
        end.saturating_sub(disturbed.sum())
    }

    /// Returns the first disturbance that is not over at `at`.
    fn next_disturbance(&self, at: u64) -> Option<(u64, u64)> {
        let next = self.disturbed.partition_point(|(_, end)| *end < at);
        self.disturbed.get(next).copied()
    }
}

/// Returns for how long of a run promises about time were judged, in nanoseconds.
pub(crate) fn quiet_time(history: &History) -> u64 {
    QuietPeriods::of(history).total(history.end)
}

/// Returns when the machine was busy, or a client stood still that the nemesis stops: either way
/// calls end late that the service has answered in time.
fn stalls(history: &History) -> impl Iterator<Item = (u64, u64)> {
    let faults = history.faults.iter();
    let paused = faults.filter(|fault| fault.begin.kind == CLIENT_PAUSED);
    let paused = paused.map(|fault| (fault.began, fault.ended));
    let stalls = history.stalls.iter().copied().chain(paused);
    stalls.map(|(from, to)| (from, to.saturating_add(BUSY_NS)))
}

/// Returns when the node that led refused a session.
fn refusals(history: &History) -> impl Iterator<Item = u64> {
    let operations = history.operations.iter();
    operations.filter_map(|operation| {
        let Call::Acquire { node, .. } = &operation.call else {
            return None;
        };
        let refused = Outcome::Fail(Refusal::NotActive);
        (operation.outcome == refused && leader_at(history, operation.ended) == Some(&**node))
            .then_some(operation.ended)
    })
}

fn leader_at(history: &History, at: u64) -> Option<&str> {
    let next = history.leaders.partition_point(|(since, _)| *since <= at);
    history.leaders[..next].last()?.1.as_deref()
}

/// Returns the times in order, those that overlap as one.
fn joined(mut times: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    times.sort_unstable();
    let mut joined: Vec<(u64, u64)> = Vec::new();
    for (from, to) in times {
        match joined.last_mut() {
            Some((_, end)) if from <= *end => *end = to.max(*end),
            _ => joined.push((from, to)),
        }
    }
    joined
}

/// Returns the times in which the leader or too many nodes are in reach of a fault.
fn without_leader_or_quorum(history: &History, periods: &[Period<'_>]) -> Vec<(u64, u64)> {
    let mut times = Vec::new();
    for period in periods {
        if !period.has_quorum || period.has_hit_leader {
            times.push((period.from, period.to));
            continue;
        }
        let first = history
            .leaders
            .partition_point(|(at, _)| *at <= period.from);
        let leaders = history.leaders[first.saturating_sub(1)..].iter();
        let leads = leaders
            .take_while(|(at, _)| *at < period.to)
            .any(|(_, leader)| {
                leader
                    .as_deref()
                    .is_some_and(|leader| period.nodes.contains(leader))
            });
        if leads {
            times.push((period.from, period.to));
        }
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::MS;
    use crate::history::builder::HistoryBuilder;

    fn killed(node: &str) -> History {
        HistoryBuilder::default()
            .leader(1, "a")
            .fault("kill", node, Some("a"), (20_000, 22_000), 1)
            .fault("kill", node, Some("a"), (21_000, 21_500), 1)
            .fault("kill", node, Some("a"), (40_000, 41_000), 1)
            .history()
    }

    #[test]
    fn a_fault_of_the_leader_disturbs_until_all_has_settled() {
        let history = killed("a");
        let quiet = QuietPeriods::of(&history);
        assert!(quiet.contain(5_002 * MS, 19_999 * MS));
        assert!(!quiet.contain(5_002 * MS, 20_000 * MS));
        assert!(!quiet.contain(27_000 * MS, 28_000 * MS));
        assert!(quiet.contain(27_001 * MS, 39_000 * MS));
    }

    #[test]
    fn a_fault_of_a_follower_disturbs_only_those_who_ask_it() {
        let history = killed("b");
        let quiet = QuietPeriods::of(&history);
        assert!(quiet.contain(5_002 * MS, 100_000 * MS));
        let calls = HistoryBuilder::default()
            .grant("k", 1, 20_000, 23_000, 1)
            .grant("k", 1, 20_000, 23_000, 2)
            .at_node("b")
            .history();
        assert!(quiet.contain_call(&calls.operations[0]));
        assert!(!quiet.contain_call(&calls.operations[1]));
    }

    #[test]
    fn nothing_is_promised_before_the_first_leader() {
        let history = HistoryBuilder::default().leader(20_000, "a").history();
        let quiet = QuietPeriods::of(&history);
        assert!(!quiet.contain(1_000 * MS, 2_000 * MS));
        assert!(quiet.contain(25_001 * MS, 26_000 * MS));
    }

    #[test]
    fn a_leader_that_refuses_had_ceased_to_serve() {
        let history = HistoryBuilder::default()
            .leader(1, "a")
            .refused("k", 5, 20_000, 20_100, Refusal::NotActive)
            .refused("k", 5, 50_000, 50_100, Refusal::NotActive)
            .at_node("b")
            .history();
        let quiet = QuietPeriods::of(&history);
        assert!(!quiet.contain(16_000 * MS, 17_000 * MS));
        assert!(quiet.contain(26_000 * MS, 60_000 * MS));
    }

    #[test]
    fn a_machine_that_stands_still_disturbs() {
        let history = HistoryBuilder::default().stalled(10_000, 500).history();
        let quiet = QuietPeriods::of(&history);
        assert!(!quiet.contain(9_600 * MS, 9_700 * MS));
        assert!(quiet.contain(11_001 * MS, 12_000 * MS));
        assert_eq!(quiet.total(12 * S), 10_500 * MS);
    }

    #[test]
    fn the_first_quiet_time_of_some_length_is_found() {
        let history = killed("a");
        let quiet = QuietPeriods::of(&history);
        assert_eq!(quiet.first_after(6 * S, S), 7 * S);
        assert_eq!(quiet.first_after(21 * S, 12 * S) / S, 39);
        assert_eq!(quiet.first_after(21 * S, 14 * S) / S, 60);
    }

    #[test]
    fn a_client_that_is_stopped_ends_its_calls_late() {
        let build = HistoryBuilder::default();
        let paused = build.fault("client-paused", "a", None, (10_000, 12_000), 1);
        let history = paused.history();
        let unstalled = QuietPeriods::of_machine(&history);
        assert!(!unstalled.contain(11_000 * MS, 11_500 * MS));
        assert!(unstalled.contain(13_001 * MS, 14_000 * MS));
    }

    #[test]
    fn disturbances_that_overlap_count_once() {
        let build = HistoryBuilder::default()
            .stalled(3_000, 2_000)
            .stalled(4_000, 2_000);
        assert_eq!(quiet_time(&build.healed(10_000).history()), 6 * S);
    }

    #[test]
    fn a_fault_disturbs_if_its_node_leads_at_any_time_of_it() {
        let is_quiet = |from, to| {
            let history = HistoryBuilder::default()
                .leader(1, "a")
                .leader(from, "b")
                .leader(to, "a")
                .fault("slow-disk", "b", None, (20_000, 60_000), 1)
                .history();
            QuietPeriods::of(&history).contain(30 * S, 31 * S)
        };
        assert!(is_quiet(2_000, 3_000));
        assert!(!is_quiet(2_000, 50_000));
        assert!(!is_quiet(40_000, 50_000));
        assert!(is_quiet(65_000, 70_000));
    }

    #[test]
    fn a_fault_of_a_follower_excuses_no_later_call() {
        let later = HistoryBuilder::default()
            .grant("k", 1, 50_000, 50_001, 1)
            .at_node("b")
            .history();
        assert!(QuietPeriods::of(&killed("b")).contain_call(&later.operations[0]));
    }
}
