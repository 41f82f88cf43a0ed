//! The cases for clients of level 3: pings, releases by claim, and holders that keep their locks.
//!
//! Some of these duties need no new frame. They belong to level 3 because the protocol does not
//! require them of a client of level 2.

use wire::Cause;

use super::case::Answer::{Grant, Refuse};
use super::case::Outcome::{Busy, Granted, Lost, NotCurrent, Released};
use super::case::Role::{Dead, Follows, Leads, Silent, Single};
use super::case::Server::{Level2, Old};
use super::case::Step::{
    Answer, AnswerHeld, Become, Elect, EndGrant, Every, Freeze, Hold, Mark, NoPing, NotReleased,
    Release, Runs, WaitLeft, Within,
};
use super::case::{Case, Op, Sign};
use super::level2::words::{RENEW, acquire, acquire_with, asked, pause, renewing, retry_for, says};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "3/pings",
        duty: "A session sends `p` every 500 ms while an acquire waits, and none while it is idle.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Mark,
            pause(2500),
            Every(Sign::Request, 1200),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            pause(600),
            Mark,
            pause(1200),
            NoPing,
            acquire("b", 60, 30),
            asked("b", 1),
            Mark,
            pause(1500),
            Every(Sign::Request, 1200),
        ],
    },
    Case {
        name: "3/no-ping-below-level-3",
        duty: "A node of level 2 gets no `p`, even if the leader before it offered more.",
        nodes: &[Leads, Follows(1)],
        steps: &[
            Runs(2, Level2),
            retry_for("a", Some(60)),
            asked("a", 1),
            Become(1, Dead),
            Elect(2),
            asked("a", 2),
            pause(1200),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "3/silent",
        duty: "After `b silent` the next attempt follows at once, even if the call has no retries.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            pause(1200),
            Answer(&[Refuse("a", Cause::Silent)]),
            Mark,
            asked("a", 1),
            Within { ms: 1000 },
            WaitLeft {
                call: "a",
                seconds_max: 59,
            },
            Answer(&[Refuse("a", Cause::Silent)]),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "3/busy-after-silent",
        duty: "`b silent` does not turn on retries for other causes.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Refuse("a", Cause::Silent)]),
            asked("a", 1),
            Answer(&[Refuse("a", Cause::Limit)]),
            says("a", &[Busy]),
        ],
    },
    Case {
        name: "3/release-by-claim",
        duty: "A node of level 2 serves plain locks. A ticket with a claim is released by `w`.",
        nodes: &[Single],
        steps: &[
            Runs(1, Level2),
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "3/release-after-a-restart",
        duty: "`d 0` means that the lock was not held: its token may now be another holder's.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Become(1, Dead),
            EndGrant("a"),
            Become(1, Single),
            Release("a"),
            says("a", &[NotCurrent]),
        ],
    },
    Case {
        name: "3/release-after-a-loss",
        duty: "The release of a lost ticket reports the loss, even if the server replies `d 1`.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 2),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            says("a", &[Lost]),
            Release("a"),
            says("a", &[NotCurrent]),
        ],
    },
    Case {
        name: "3/release-after-a-loss-at-level-1",
        duty: "A lost ticket without a claim sends no `R`, which could end another holder's grant.",
        nodes: &[Single],
        steps: &[
            Runs(1, Old),
            acquire("a", 60, 2),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            says("a", &[Lost]),
            Release("a"),
            says("a", &[NotCurrent]),
            pause(300),
            NotReleased("a"),
        ],
    },
    Case {
        name: "3/silent-leader",
        duty: "A renewal moves when another node names a new leader, while the old one is silent.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            Hold(Op::Renew),
            acquire_with("a", 12, RENEW),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            renewing("a", 1),
            Freeze(1),
            Become(1, Silent),
            AnswerHeld,
            Become(2, Leads),
            Become(3, Follows(2)),
            Mark,
            renewing("a", 2),
            // Giving up the connection after a third of the lease would take up to 4 s.
            Within { ms: 1500 },
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "3/dials-during-an-outage",
        duty: "The pause between dials does not grow while a lease runs out.",
        nodes: &[Single],
        steps: &[
            acquire_with("a", 18, RENEW),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Become(1, Dead),
            Mark,
            pause(6000),
            Every(Sign::Dial, 1000),
            Become(1, Single),
            renewing("a", 1),
            Release("a"),
            says("a", &[Released]),
        ],
    },
];
