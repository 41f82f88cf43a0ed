//! The cases for clients of level 4. In every case, an attribute below that level is a malformed
//! frame.

use wire::Cause;

use super::case::Answer::{Grant, Refuse};
use super::case::Outcome::{Failed, Granted, OldServer, Ran, Refused, Released, Working};
use super::case::Role::{Dead, Follows, Leads, Single};
use super::case::Server::{Future, Level2, Level3, Level4};
use super::case::Step::{
    Answer, AskedUnlessOld, Attach, Become, Carried, Elect, Reason, Release, Replies, Runs, Sends,
    Slot, Sticky,
};
use super::case::{Case, Options};
use super::level2::words::{RETRY, acquire, acquire_with, asked, retry_for, says};
use super::sticky_cases::{holds, once};
use super::sticky_words::Frame::{Begin, ByName, Finish};
use super::sticky_words::{Task, Verdict};

const PERMIT: Options = Options { limit: 3, ..RETRY };

pub(super) const CASES: &[Case] = &[
    Case {
        name: "4/slots",
        duty: "Tickets have their slots. Unknown attributes of a reply are ignored.",
        nodes: &[Single],
        steps: &[
            Runs(1, Future),
            acquire("a", 60, 30),
            asked("a", 1),
            Attach(&[("slot", "0")]),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Slot(Some(0)),
            Attach(&[("new_flag", ""), ("slot", "2"), ("slot_2", "1 +ü")]),
            acquire_with("b", 30, PERMIT),
            asked("b", 1),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
            Slot(Some(2)),
            Sticky("c", Task::Renew { lease_s: None }),
            Sends("c", ByName, 1),
            Replies("c", holds(9)),
            says("c", &[Granted]),
            Slot(Some(2)),
        ],
    },
    Case {
        name: "4/below-level-4",
        duty: "A node of level 3 gets no attribute, even in a retry, and its grants have no slot.",
        nodes: &[Leads, Follows(1)],
        steps: &[
            Runs(2, Level3),
            retry_for("a", None),
            asked("a", 1),
            Become(1, Dead),
            Elect(2),
            asked("a", 2),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Slot(None),
            acquire_with("b", 30, PERMIT),
            AskedUnlessOld { call: "b", node: 2 },
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
            Slot(None),
        ],
    },
    Case {
        name: "4/level-rises",
        duty: "With old data, plain locks work at once, and all other calls after `H 4`.",
        nodes: &[Leads],
        steps: &[
            Runs(1, Level2),
            acquire("a", 60, 30),
            asked("a", 1),
            Runs(1, Level3),
            // Behind the `H`, so the outcome shows that the client has read it.
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            acquire("b", 60, 30),
            asked("b", 1),
            Runs(1, Level4),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
            Sticky("c", once(false, false, false)),
            asked("c", 1),
            Answer(&[Grant("c", 9)]),
            Sends("c", Begin, 1),
            Replies("c", Verdict::NoRecord),
            says("c", &[Working]),
            Sends("c", Finish, 1),
            Replies("c", Verdict::Recorded),
            says("c", &[Ran]),
            Release("a"),
            says("a", &[Released]),
            Release("b"),
            says("b", &[Released]),
        ],
    },
    Case {
        name: "4/cause",
        duty: "A `b` with any `cause` is not retried, and the caller gets its `message`.",
        nodes: &[Single],
        steps: &[
            Attach(&[("cause", "new_cause"), ("message", "the pool is closed")]),
            acquire_with("a", 30, PERMIT),
            asked("a", 1),
            Answer(&[Refuse("a", Cause::Limit)]),
            says("a", &[Refused, OldServer]),
            Reason("the pool is closed"),
        ],
    },
    Case {
        name: "4/once-reports-a-failure",
        duty: "Every step has an attribute. A failure is reported even if it is to be retried.",
        nodes: &[Single],
        steps: &[
            Sticky("a", once(false, true, true)),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            Sends("a", Begin, 1),
            Replies("a", Verdict::NoRecord),
            says("a", &[Working]),
            Sends("a", Finish, 1),
            Carried(&[("outcome", "failed"), ("retry", "")]),
            Replies("a", Verdict::NoRecord),
            says("a", &[Failed]),
        ],
    },
];
