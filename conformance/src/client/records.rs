//! How the official clients keep a job from running twice: its record gets written, and lasts.
//!
//! The protocol only recommends this, so these cases run on request.

use std::sync::LazyLock;

use wire::Cause;

use super::case::Outcome::{Cancelled, Indeterminate, OldServer, Ran, Refused};
use super::case::Role::{Dead, Follows, Leads};
use super::case::Step::{
    Attach, Become, CarriedClock, CloseClient, Elect, Idle, Mark, NotReleased, Reason, Replies,
    Sends, Within,
};
use super::case::{Case, Step};
use super::defaults::{asks, begins, case, refused, works};
use super::level2::words::{pause, releasing, renewing, says};
use super::once_options::{BY_ID, OnceOptions, RunName};
use super::sticky_words::Frame::Finish;
use super::sticky_words::Verdict::{Denied, Recorded};

pub(super) static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| {
    let without_remember = OnceOptions {
        remember_s: None,
        ..BY_ID
    };
    vec![
        late_finish(),
        close_under_a_job(),
        case(
            "3/id-without-remember",
            "A run with an id and no `remember` is refused before anything is sent.",
            &[&refused("a", without_remember)],
        ),
        case(
            "4/slow-clock",
            "A begin has the caller's clock. After `slow_clock` the call fails, and releases.",
            &[&refused_begin("slow_clock")],
        ),
        case(
            "4/begin-with-an-unknown-attribute",
            "After `unknown_attribute` the begin is not repeated: the call fails, and releases.",
            &[&refused_begin("unknown_attribute")],
        ),
    ]
});

fn late_finish() -> Case {
    let options = OnceOptions {
        lease_s: Some(2),
        wait_s: Some(5),
        ..BY_ID
    };
    let outage = [
        Sends("a", Finish, 1),
        Become(2, Dead),
        Become(1, Dead),
        // Longer than the wait, and than the lease plus the 5 s for which a release is tried.
        pause(8000),
        Elect(2),
        Sends("a", Finish, 2),
        NotReleased("a"),
        Replies("a", Recorded),
        says("a", &[Ran]),
    ];
    Case {
        nodes: &[Leads, Follows(1)],
        ..case(
            "3/late-finish",
            "A finish is resent until a leader answers, even after the lease and the wait.",
            &[&works("a", options), &outage],
        )
    }
}

fn close_under_a_job() -> Case {
    // The work outlasts an unrenewed lease, and the 5 s that closing may take.
    let options = OnceOptions {
        lease_s: Some(6),
        work_s: Some(6),
        ..BY_ID
    };
    let close = [
        CloseClient,
        Mark,
        says("b", &[Refused, Indeterminate, Cancelled]),
        Within { ms: 3000 },
        renewing("a", 1),
        Sends("a", Finish, 1),
        NotReleased("a"),
        Replies("a", Recorded),
        says("a", &[Ran]),
    ];
    case(
        "3/close-under-a-job",
        "Closing ends a waiting call at once, but a running job is renewed and recorded.",
        &[&asks("b", BY_ID), &works("a", options), &close],
    )
}

/// Makes a call with a tick, whose begin is refused with this `cause`.
fn refused_begin(cause: &'static str) -> Vec<Step> {
    const MESSAGE: &str = "the leader's explanation";
    let options = OnceOptions {
        name: RunName::Per(3600),
        at_ms: Some(1_700_000_000_000),
        ..BY_ID
    };
    let refusal = [
        CarriedClock("a"),
        Attach(vec![("cause", cause), ("message", MESSAGE)].leak()),
        Replies("a", Denied(Cause::Forbidden)),
        says("a", &[Refused, OldServer]),
        Reason(MESSAGE),
        releasing("a", 1),
        Idle("a"),
    ];
    [&asks("a", options)[..], &begins("a"), &refusal].concat()
}
