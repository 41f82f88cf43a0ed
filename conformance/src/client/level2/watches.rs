//! Cases about watches. A watch has the name of its key.

use wire::Cause;

use super::words::{acquire, asked, holders, says, watching};
use crate::client::case::Answer::Grant;
use crate::client::case::Outcome::{Cancelled, Forbidden, Granted};
use crate::client::case::Role::{Dead, Follows, Leads, Single};
use crate::client::case::Step::{Answer, Become, Cancel, Deny, Elect, ExpireWatches, Shows, Watch};
use crate::client::case::{Case, Op};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "2/watch",
        duty: "A watch delivers the holders, then every change, and outlasts its wait.",
        nodes: &[Single],
        steps: &[
            holders("k", 1, 0),
            Watch("k"),
            Shows("k"),
            watching("k", 1),
            holders("k", 8, 3),
            Shows("k"),
            watching("k", 1),
            ExpireWatches,
            watching("k", 1),
            holders("k", 9, 2),
            Shows("k"),
        ],
    },
    Case {
        name: "2/watch-of-1024-holders",
        duty: "An `h` may have 1,024 holders, and arrive in pieces.",
        nodes: &[Single],
        steps: &[
            // The tokens have newlines, and do not fit a signed number.
            holders("k", 0x8a0a_0a0a_0a0a_0800, 1024),
            Watch("k"),
            Shows("k"),
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "2/watch-across-failovers",
        duty: "A watch is repeated on each new leader, and misses no final state.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            holders("k", 7, 1),
            Watch("k"),
            Shows("k"),
            watching("k", 1),
            Become(1, Dead),
            holders("k", 8, 1),
            Elect(2),
            Shows("k"),
            watching("k", 2),
            Elect(3),
            watching("k", 3),
            holders("k", 9, 1),
            Shows("k"),
        ],
    },
    Case {
        name: "2/watch-cancelled",
        duty: "The answer to an abandoned watch harms no other call.",
        nodes: &[Single],
        steps: &[
            holders("k", 7, 1),
            Watch("k"),
            watching("k", 1),
            acquire("a", 60, 30),
            asked("a", 1),
            Cancel("k"),
            says("k", &[Cancelled]),
            holders("k", 8, 2),
            Answer(&[Grant("a", 10)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "2/watch-forbidden",
        duty: "A watch that is forbidden ends with that error.",
        nodes: &[Single],
        steps: &[
            Deny(Op::Watch, Cause::Forbidden),
            Watch("k"),
            says("k", &[Forbidden]),
        ],
    },
];
