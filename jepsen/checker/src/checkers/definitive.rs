//! Where nothing breaks, every outcome is known, and the official client finds the leader.
//!
//! In quiet times, and while packets are only late, doubled or out of order, a client is told what
//! became of its call. A violation is
//!
//! - a raw client's call whose connection the server closed, or to which it said nothing (a
//!   refusal is an answer, even if it leaves open what became of a release);
//! - a release of the official client of unknown outcome;
//! - an acquire of the official client of unknown outcome before its wait was over;
//! - more waits of the official client that ended as unknown than ended in a timeout;
//! - an acquire of the official client that no leader took until its wait was over.
//!
//! Sound, because the server closes a connection without an answer only if it ceases to lead, and
//! because the client knows nothing only if a connection ends or its deadline passes. At the
//! deadline a grant may be on its way, or a connection may have been made late, so a single wait
//! that ends so shows nothing. If that happened to most of them, the answers would be late for no
//! reason. A client that was idle may not know yet that its connection was lost in an earlier
//! fault, so it must have been quiet for [`IDLE_NS_MAX`] before the call.
//!
//! Misses: calls during a leader change, and an occasional wait that ends with an unknown outcome.

use super::fault_reach::only_slows;
use super::quiet::QuietPeriods;
use super::violation::Violation;
use crate::history::{
    Call, ClientKind, History, MS, Operation, Outcome, Refusal, S, UnknownReason,
};

/// Fewer waits than this that ended as unknown show nothing.
const WAITS_MIN: usize = 20;

/// How long before the end of its wait, in nanoseconds, an acquire may be so late that its end
/// decides.
const DEADLINE_NS: u64 = 200 * MS;

/// The longest time for which clients leave a connection idle, in nanoseconds: the longest hold.
const IDLE_NS_MAX: u64 = 15 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let quiet = QuietPeriods::without(history, |kind| !only_slows(kind));
    let operations = history.operations.iter();
    let undisturbed = operations.filter(|op| {
        let idle_since = op.called.saturating_sub(IDLE_NS_MAX);
        op.ended != u64::MAX && quiet.contain(idle_since, op.ended) && quiet.contain_call(op)
    });
    let mut timeouts = 0;
    let mut late = Vec::new();
    let mut violations = Vec::new();
    for operation in undisturbed {
        match operation.outcome {
            Outcome::Fail(Refusal::TimedOut) if is_official_wait(operation) => timeouts += 1,
            Outcome::Fail(Refusal::Unserved) => {
                let text = "no leader took it, although one led all the time";
                let (key, ended) = (operation.call.key(), operation.ended);
                violations.push(Violation::at_key(key, ended, &[operation], text));
            }
            Outcome::Info(UnknownReason::Indeterminate)
                if is_official_wait(operation) && is_over(operation) =>
            {
                late.push(operation);
            }
            Outcome::Info(
                UnknownReason::Lost | UnknownReason::Silent | UnknownReason::Indeterminate,
            ) => {
                let text = "the outcome is unknown, and nothing was broken";
                let (key, ended) = (operation.call.key(), operation.ended);
                violations.push(Violation::at_key(key, ended, &[operation], text));
            }
            _ => {}
        }
    }
    if late.len() >= WAITS_MIN.max(timeouts)
        && let Some(first) = late.first()
    {
        let unknown = late.len();
        let text = format!(
            "{unknown} waits ended as unknown and {timeouts} in a timeout, and nothing was broken"
        );
        let (key, ended) = (first.call.key(), first.ended);
        violations.push(Violation::at_key(key, ended, &[first], text));
    }
    violations
}

fn is_official_wait(operation: &Operation) -> bool {
    let Call::Acquire { wait_s, by, .. } = operation.call else {
        return false;
    };
    wait_s > 0 && by == ClientKind::Official
}

/// Returns true if the wait of an acquire was over, or nearly so.
fn is_over(operation: &Operation) -> bool {
    let Call::Acquire { wait_s, .. } = operation.call else {
        return false;
    };
    operation.ended + DEADLINE_NS >= operation.called + u64::from(wait_s) * S
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    fn lost(why: UnknownReason) -> HistoryBuilder {
        HistoryBuilder::default().unknown("k", 5, 30_000, 30_100, why)
    }

    #[test]
    fn an_unknown_outcome_in_quiet_times_is_found() {
        for why in [UnknownReason::Lost, UnknownReason::Silent] {
            assert_eq!(count(lost(why)), 1);
        }
        assert_eq!(count(lost(UnknownReason::Vanished)), 0);
        assert_eq!(count(lost(UnknownReason::Cancelled)), 0);
        let release = HistoryBuilder::default().release_lost("k", 1, 10_000, 10_100);
        assert_eq!(count(release), 1);
    }

    #[test]
    fn a_client_that_does_not_find_the_leader_is_found() {
        let unserved = |build: HistoryBuilder| {
            let build = build.leader(1, "a");
            count(build.refused("k", 5, 30_000, 35_000, Refusal::Unserved))
        };
        assert_eq!(unserved(HistoryBuilder::default()), 1);
        let follower = HistoryBuilder::default().fault("kill", "b", None, (29_000, 39_000), 1);
        assert_eq!(unserved(follower), 1);
        let leader = HistoryBuilder::default().fault("kill", "a", None, (29_000, 39_000), 1);
        assert_eq!(unserved(leader), 0);
    }

    #[test]
    fn only_what_can_lose_an_answer_excuses() {
        let under =
            |kind| lost(UnknownReason::Lost).fault(kind, "a", Some("a"), (29_000, 29_500), 1);
        assert_eq!(count(under("delay").leader(1, "a")), 1);
        assert_eq!(count(under("kill").leader(1, "a")), 0);
    }

    #[test]
    fn waits_that_end_as_unknown_are_found_if_most_do() {
        let waits = |unknown| {
            let mut build = HistoryBuilder::default();
            for wait in 0..40 {
                let called = wait * 3_000;
                let ended = called + 2_001;
                build = if wait < unknown {
                    build.indeterminate("k", 2, called, ended)
                } else {
                    build.timeout("k", 2, called, ended)
                };
            }
            build
        };
        assert_eq!(count(waits(30)), 1);
        assert_eq!(count(waits(10)), 0);
        let early = HistoryBuilder::default().indeterminate("k", 2, 0, 1_000);
        assert_eq!(count(early), 1);
    }

    #[test]
    fn a_fault_excuses_at_its_node_and_while_a_connection_may_be_idle() {
        let killed = |leader, at| {
            count(lost(UnknownReason::Lost).fault("kill", "a", Some(leader), (at, at), 1))
        };
        assert_eq!(killed("b", 29_000), 0);
        assert_eq!([killed("a", 9_999), killed("a", 10_000)], [1, 0]);
    }

    #[test]
    fn only_waits_of_the_official_client_are_weighed_against_each_other() {
        let beside = |add: fn(HistoryBuilder) -> HistoryBuilder| {
            let build = (0..20).fold(HistoryBuilder::default(), |build, _| {
                add(build).indeterminate("k", 2, 0, 1_800)
            });
            count(add(build))
        };
        assert_eq!(beside(|build| build.timeout("k", 2, 0, 2_000)), 0);
        assert_eq!(beside(|build| build.timeout("k", 0, 0, 1)), 1);
        assert_eq!(
            beside(|build| build.refused("k", 2, 0, 2_000, Refusal::TimedOut)),
            1
        );
    }
}
