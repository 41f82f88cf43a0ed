//! The rules and defaults of `once` that the official clients share. The protocol does not demand
//! them, so these cases run only on request.
//!
//! `once_options` checks the id and `remember` of every frame, and `calls` the wait.

use super::case::Answer::{Grant, WaitOver};
use super::case::Outcome::{Cancelled, Lost, Refused, Skipped, TimedOut, Working};
use super::case::Step::{
    Answer, Cancel, GrantedWithin, Hold, LeaseIs, Mark, NotBefore, Replies, Sends, Sticky,
    UntilWallClock,
};
use super::case::{Case, Op, Role, Step};
use super::level2::words::{asked, pause, releasing, says};
use super::once_options::RunName::{BoundaryIn, Per};
use super::once_options::{BY_ID, OnceOptions};
use super::sticky_words::Frame::Begin;
use super::sticky_words::Task;
use super::sticky_words::Verdict::{NoRecord, Recorded};

const DAY_S: u64 = 86_400;

/// The cases for the defaults of `once`. They need level 3.
pub(super) fn cases() -> Vec<Case> {
    [naming(), recording(), timing()].concat()
}

/// Makes the options of a run by id, except for these fields. A period has no `remember`.
macro_rules! with {
    (name: $name:expr $(, $field:ident: $value:expr)*) => {
        OnceOptions { name: $name, remember_s: None, $($field: $value,)* ..BY_ID }
    };
    ($($field:ident: $value:expr),*) => {
        OnceOptions { $($field: $value,)* ..BY_ID }
    };
}

fn naming() -> Vec<Case> {
    let hour_at = |at_ms| OnceOptions {
        name: Per(3600),
        at_ms: Some(at_ms),
        ..BY_ID
    };
    vec![
        case(
            "3/defaults-id",
            "A run with an id has a lease of 30 s and an unlimited wait.",
            &[
                &asks("a", BY_ID),
                &[LeaseIs("a", 30), Answer(&[WaitOver("a")]), asked("a", 1)],
                &skips("a"),
            ],
        ),
        case(
            "3/defaults-periods",
            "The wait is one period, and the record lasts for two, within 5 minutes and 366 days.",
            &[
                &skipped("a", with!(name: Per(60))),
                &[LeaseIs("a", 30)],
                &skipped("b", with!(name: Per(200))),
                &skipped("c", with!(name: Per(200 * DAY_S))),
                &skipped("d", with!(name: Per(366 * DAY_S))),
            ],
        ),
        case(
            "3/defaults-early-call",
            "A call up to 5 s before a boundary belongs to the next period.",
            &[
                &skipped("a", with!(name: BoundaryIn(5))),
                &skipped("b", with!(name: BoundaryIn(7))),
            ],
        ),
        case(
            "3/defaults-short-period",
            "A call may be early by a tenth of the period at most, and a wait keeps its period.",
            &[
                &[UntilWallClock { ms: 910 }],
                &skipped("a", with!(name: Per(1), wait_s: Some(60))),
                &[UntilWallClock { ms: 820 }],
                &asks("b", with!(name: Per(1), wait_s: Some(60))),
                &[pause(1000)],
                &skips("b"),
            ],
        ),
        case(
            "3/defaults-at",
            "`at` needs `remember`, and names the period that contains it. An id ignores it.",
            &[
                &skipped("a", hour_at(1_800_007_199_999)),
                &skipped("b", hour_at(1_800_007_200_000)),
                &skipped("c", with!(at_ms: Some(1_800_007_200_000))),
                &refused("d", with!(name: Per(3600), at_ms: Some(1_800_007_200_000))),
            ],
        ),
        case(
            "3/defaults-invalid-options",
            "Invalid options are refused, and the shortest lease is not.",
            &[
                &refused("a", with!(name: Per(0))),
                &refused("b", with!(remember_s: Some(367 * 86_400))),
                &refused("c", with!(at_most_once: true, retry_failed: true)),
                &refused("d", with!(work_budget_s: Some(31))),
                &skipped("e", with!(lease_s: Some(1))),
                &[LeaseIs("e", 1)],
                &refused("f", with!(name: Per(366 * DAY_S + 1))),
            ],
        ),
    ]
}

fn recording() -> Vec<Case> {
    let brief = with!(remember_s: Some(1));
    let times_out = |call| {
        [
            Replies(call, NoRecord),
            says(call, &[TimedOut]),
            releasing(call, 1),
        ]
    };
    vec![
        case(
            "3/defaults-cancelled",
            "Cancelled work is not recorded even if it returns normally, and the key is released.",
            &[
                &works("a", with!(until_stopped: true)),
                &[Cancel("a"), says("a", &[Cancelled]), releasing("a", 1)],
            ],
        ),
        case(
            "3/defaults-long-wait",
            "After `remember` has passed, a call skips or times out, and writes no record.",
            &[
                &asks("a", brief),
                &asks("b", with!(remember_s: Some(1), at_most_once: true)),
                &asks("c", brief),
                // This one passes the time waiting for the reply to its begin.
                &asks("d", brief),
                &begins("d"),
                &[pause(1200)],
                &begins("a"),
                &times_out("a"),
                &begins("b"),
                &times_out("b"),
                &skips("c"),
                &times_out("d"),
            ],
        ),
    ]
}

fn timing() -> Vec<Case> {
    let lost_after = |ms, options| {
        let options = OnceOptions {
            until_stopped: true,
            ..options
        };
        [&works("a", options)[..], &[says("a", &[Lost])], &took(ms)].concat()
    };
    vec![
        case(
            "3/defaults-lost-signal",
            "Without renewals, the work learns of the loss a third of the lease before its end.",
            &[
                &[Hold(Op::Renew)],
                &lost_after(6000, with!(lease_s: Some(9))),
            ],
        ),
        case(
            "3/defaults-work-budget",
            "The work budget replaces that third of the lease.",
            &[
                &[Hold(Op::Renew)],
                &lost_after(6000, with!(lease_s: Some(12), work_budget_s: Some(6))),
            ],
        ),
        case(
            "3/defaults-max-hold",
            "A run is renewed up to its maximum hold, lost one budget before, and not recorded.",
            &[&lost_after(
                6000,
                with!(lease_s: Some(6), max_hold_s: Some(8)),
            )],
        ),
        case(
            "3/defaults-short-max-hold",
            "The default budget is at most half of the maximum hold.",
            &[&lost_after(3000, with!(max_hold_s: Some(6)))],
        ),
    ]
}

/// Makes a case. It opens with a call of no interest, so that the time which the client takes to
/// start is not part of any measurement.
pub(super) fn case(name: &'static str, duty: &'static str, parts: &[&[Step]]) -> Case {
    let warm_up = skipped("warm-up", BY_ID);
    Case {
        name,
        duty,
        nodes: &[Role::Single],
        steps: [warm_up, vec![Mark], parts.concat()].concat().leak(),
    }
}

pub(super) fn asks(call: &'static str, options: OnceOptions) -> [Step; 2] {
    [Sticky(call, Task::Once(options)), asked(call, 1)]
}

pub(super) fn refused(call: &'static str, options: OnceOptions) -> [Step; 2] {
    [Sticky(call, Task::Once(options)), says(call, &[Refused])]
}

/// Grants the job's key, and awaits the plain begin.
pub(super) fn begins(call: &'static str) -> [Step; 2] {
    [Answer(vec![Grant(call, 7)].leak()), Sends(call, Begin, 1)]
}

/// Lets a waiting call find a record.
fn skips(call: &'static str) -> Vec<Step> {
    let end = [Replies(call, Recorded), says(call, &[Skipped])];
    [begins(call), end].concat()
}

/// Makes a whole call that finds a record.
fn skipped(call: &'static str, options: OnceOptions) -> Vec<Step> {
    [&asks(call, options)[..], &skips(call)].concat()
}

/// Makes a call, up to the start of its work.
pub(super) fn works(call: &'static str, options: OnceOptions) -> Vec<Step> {
    let start = [Replies(call, NoRecord), says(call, &[Working])];
    [asks(call, options), begins(call), start].concat()
}

/// Checks that the call `a` ended after about this time.
fn took(ms: u64) -> [Step; 2] {
    [
        NotBefore { ms },
        GrantedWithin {
            call: "a",
            ms: ms + 1500,
        },
    ]
}
