//! Every request is answered once, and in time.
//!
//! - `T` to an acquire with a wait comes when the wait is over: at most 100 ms before, as the
//!   protocol has it. (A `T` to an immediate try says that the key is held: `holding` and
//!   `linearizable` judge that.) The official client ends a call by its own clock,
//!   `CLOCK_MONOTONIC`, whose rate may differ from the history's by [`SLEW_PER_MILLE`].
//! - No grant promises more than a lease from its answer on, so `waited_ms` and the `lease_ms` of
//!   HTTP never exceed the time that the call took. (`exclusion` finds smaller excesses.)
//! - No reply comes without a request.
//! - The official client never finds its token refused or the protocol broken: faults delay and end
//!   connections, and change no byte.
//! - In quiet times an answer comes within [`LATE_NS_MAX`] after the wait is over, or after the
//!   call if there is none. For the `not_upgraded` of HTTP, the wait is [`SWITCH_WAIT_NS`].
//! - The official client ends a call in time whatever is broken: its wait bounds the whole call, an
//!   immediate try takes at most 5 s, and so does a release. Only a machine that stands still
//!   excuses it.

use super::quiet::QuietPeriods;
use super::violation::{Violation, ms};
use crate::history::{
    Call, ClientKind, History, MS, Operation, Outcome, Refusal, S, UnknownReason,
};

/// How much earlier than its limit a wait may be answered, in nanoseconds.
pub(super) const EARLY_NS_MAX: u64 = 100 * MS;

/// How much the rate of `CLOCK_MONOTONIC` may differ from the history's clock.
const SLEW_PER_MILLE: u64 = 1;

/// How late an answer may be, in nanoseconds. Milliseconds are usual; this leaves room for a
/// machine that is busy with other things.
const LATE_NS_MAX: u64 = 2 * S;

/// How long a node waits for the format switch that an HTTP request needs, in nanoseconds.
const SWITCH_WAIT_NS: u64 = 2 * S;

/// The longest time that the official client takes for an immediate try or a release, in
/// nanoseconds.
const OFFICIAL_NS_MAX: u64 = 5 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let strays = history.strays.iter().map(|stray| {
        let (session, frame) = (stray.session, &stray.frame);
        let text = format!("session {session} got a reply to no request: {frame}");
        Violation::general(stray.at, text)
    });
    let quiet = QuietPeriods::of(history);
    let unstalled = QuietPeriods::of_machine(history);
    let operations = history.operations.iter();
    strays
        .chain(operations.filter_map(|operation| {
            let why = unexpected(operation)
                .or_else(|| overstated(operation))
                .or_else(|| too_early(operation))
                .or_else(|| too_late(operation, &quiet, &unstalled))?;
            let (key, ended) = (operation.call.key(), operation.ended);
            Some(Violation::at_key(key, ended, &[operation], why))
        }))
        .collect()
}

fn unexpected(operation: &Operation) -> Option<String> {
    (operation.outcome == Outcome::Info(UnknownReason::Unexpected))
        .then(|| "the client found its token refused or the protocol broken".to_owned())
}

fn overstated(operation: &Operation) -> Option<String> {
    let grant = operation.grant()?;
    let excess = grant
        .valid_until?
        .saturating_sub(operation.ended + grant.lease);
    (excess > 0).then(|| format!("it promised {} more than a whole lease", ms(excess)))
}

fn too_early(operation: &Operation) -> Option<String> {
    let Call::Acquire { wait_s, by, .. } = operation.call else {
        return None;
    };
    if wait_s == 0 || operation.outcome != Outcome::Fail(Refusal::TimedOut) {
        return None;
    }
    let wait = u64::from(wait_s) * S;
    let slew = match by {
        ClientKind::Official => wait / 1000 * SLEW_PER_MILLE,
        ClientKind::Raw | ClientKind::Http => 0,
    };
    let earliest = operation.called + wait - EARLY_NS_MAX - slew;
    let early = earliest.checked_sub(operation.ended + 1)? + 1;
    Some(format!("the wait was cut short, {} too early", ms(early)))
}

fn too_late(
    operation: &Operation,
    quiet: &QuietPeriods<'_>,
    unstalled: &QuietPeriods<'_>,
) -> Option<String> {
    let by = operation.call.by();
    let is_unsupported = operation.outcome == Outcome::Fail(Refusal::Unsupported);
    let wait = match operation.call {
        Call::Renew {
            automatic: true, ..
        } => return None,
        _ if by == ClientKind::Http && is_unsupported => SWITCH_WAIT_NS,
        Call::Acquire { wait_s, .. } => u64::from(wait_s) * S,
        _ => 0,
    };
    // A call without an end is one that the end of the run cut short.
    let took = operation.ended.checked_sub(operation.called)?;
    if operation.ended == u64::MAX {
        return None;
    }
    if took > wait + LATE_NS_MAX && quiet.contain_call(operation) {
        return Some(format!("the answer was due {} earlier", ms(took - wait)));
    }
    let bound = if wait == 0 { OFFICIAL_NS_MAX } else { wait };
    let is_late = by == ClientKind::Official
        && took > bound + LATE_NS_MAX
        && unstalled.contain(operation.called, operation.ended);
    is_late.then(|| {
        format!(
            "the client's own limit was over {} earlier",
            ms(took - bound)
        )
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
    fn answers_in_time_are_fine() {
        let build = HistoryBuilder::default()
            .refused("k", 2, 0, 1_900, Refusal::TimedOut)
            .refused("k", 0, 0, 1, Refusal::TimedOut)
            .refused("k", 9, 0, 1, Refusal::Busy)
            .timeout("k", 2, 0, 1_899)
            .unknown("k", 9, 0, 5_000, UnknownReason::Lost)
            .released("k", 9, 0, 1_900);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_wait_that_is_cut_short_is_found() {
        let build = HistoryBuilder::default()
            .refused("k", 2, 0, 1_899, Refusal::TimedOut)
            .timeout("k", 2, 0, 1_890);
        assert_eq!(count(build), 2);
    }

    #[test]
    fn a_grant_that_promises_more_than_a_lease_is_found() {
        let found = |until| count(HistoryBuilder::default().ticket("k", 10, (0, 500), 1, until));
        assert_eq!([10_500, 10_501].map(found), [0, 1]);
    }

    #[test]
    fn a_reply_to_no_request_is_found() {
        assert_eq!(count(HistoryBuilder::default().stray(5)), 1);
    }

    #[test]
    fn no_fault_excuses_a_broken_protocol() {
        let build = HistoryBuilder::default()
            .fault("kill", "a", Some("a"), (1_000, 2_000), 1)
            .unknown("k", 5, 1_000, 1_500, UnknownReason::Unexpected);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn silence_is_found_unless_something_was_broken() {
        let build =
            HistoryBuilder::default().unknown("k", 5, 10_000, 20_000, UnknownReason::Silent);
        assert_eq!(count(build), 1);
        let build = HistoryBuilder::default()
            .fault("kill", "a", Some("a"), (14_000, 15_000), 1)
            .unknown("k", 5, 10_000, 20_000, UnknownReason::Silent);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn answers_that_come_late_in_quiet_times_are_found() {
        let late = || {
            HistoryBuilder::default()
                .refused("k", 2, 10_000, 17_900, Refusal::TimedOut)
                .refused("k", 0, 10_000, 12_500, Refusal::TimedOut)
                .released("k", 9, 10_000, 110_000)
        };
        assert_eq!(count(late()), 3);
        let broken = late().fault("power", "a", Some("a"), (11_000, 11_100), 1);
        assert_eq!(count(broken), 0);
    }

    #[test]
    fn the_official_client_ends_a_call_in_time_whatever_is_broken() {
        let ended = |ended| {
            HistoryBuilder::default()
                .fault("power", "a", Some("a"), (0, 30_000), 1)
                .timeout("k", 2, 0, ended)
        };
        assert_eq!(count(ended(2_500)), 0);
        assert_eq!(count(ended(20_000)), 1);
        assert_eq!(count(ended(20_000).stalled(19_000, 17_000)), 0);
    }

    #[test]
    fn only_http_waits_for_the_format_switch() {
        let refused =
            |wait_s, ended, why| HistoryBuilder::default().refused("k", wait_s, 0, ended, why);
        for wait_s in [0, 9] {
            let ended = |ended| count(refused(wait_s, ended, Refusal::Unsupported).over_http());
            assert_eq!([4_000, 4_001].map(ended), [0, 1]);
        }
        assert_eq!(count(refused(0, 2_001, Refusal::Unsupported)), 1);
        assert_eq!(count(refused(0, 2_001, Refusal::TimedOut).over_http()), 1);
    }

    #[test]
    fn each_time_limit_is_exact() {
        let quiet = |ended| count(HistoryBuilder::default().released("k", 1, 0, ended));
        assert_eq!([2_000, 2_001].map(quiet), [0, 1]);
        for (wait_s, limit) in [(0, 7_000), (2, 4_000)] {
            let broken = || HistoryBuilder::default().fault("power", "a", None, (0, 30_000), 1);
            let ended = |ended| count(broken().timeout("k", wait_s, 0, ended));
            assert_eq!([limit, limit + 1].map(ended), [0, 1]);
        }
        let early = check(
            &HistoryBuilder::default()
                .timeout("k", 2, 0, 1_897)
                .history(),
        );
        assert!(
            early[0].text.contains(" 1.000000 ms too early"),
            "{early:?}"
        );
    }
}
