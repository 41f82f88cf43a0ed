//! How the official clients deal with a connection that died without a reset.
//!
//! The protocol recommends this and does not demand it, because a client that passed the cases of a
//! released level must keep passing them. So these cases run only on request.

use super::case::Answer::Grant;
use super::case::Outcome::{Granted, Indeterminate};
use super::case::Role::{Follows, Leads, Silent, Single};
use super::case::Step::{Answer, AnswerHeld, Become, Freeze, Hold, Mark, Shows, Watch, Within};
use super::case::{Case, Op};
use super::level2::words::{acquire, asked, holders, pause, retry_for, says, watching};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "3/dead-connections-of-a-waiter",
        duty: "A waiter whose connections all die silently reaches the next leader within 10 s.",
        nodes: &[Leads, Follows(1)],
        steps: &[
            retry_for("a", None),
            asked("a", 1),
            // By now a first probe may have been answered, so one probe is not enough.
            pause(1500),
            Freeze(1),
            Freeze(2),
            Become(1, Silent),
            Become(2, Leads),
            Mark,
            asked("a", 2),
            Within { ms: 10_000 },
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "3/dead-connection-of-a-watch",
        duty: "A watch whose connection dies silently continues on a new one within 10 s.",
        nodes: &[Single],
        steps: &[
            holders("k", 7, 1),
            Watch("k"),
            Shows("k"),
            watching("k", 1),
            Freeze(1),
            holders("k", 8, 1),
            Mark,
            Shows("k"),
            Within { ms: 10_000 },
        ],
    },
    Case {
        name: "3/dead-connection-while-idle",
        duty: "The first call on a dead connection ends within 10 s, and the next one is served.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 60),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Freeze(1),
            pause(600),
            acquire("b", 60, 30),
            Mark,
            says("b", &[Indeterminate]),
            Within { ms: 10_000 },
            acquire("c", 60, 30),
            asked("c", 1),
            Answer(&[Grant("c", 8)]),
            says("c", &[Granted]),
        ],
    },
    Case {
        name: "3/slow-leader",
        duty: "A leader that answers nothing for 4 s fails no waiter.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Hold(Op::Hello),
            pause(4000),
            AnswerHeld,
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
];
