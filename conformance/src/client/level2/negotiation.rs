//! Cases about the hello, and about leaders that lack level 2.

use super::words::{RENEW, acquire, acquire_with, asked, label, limit, pause, says};
use crate::client::case::Answer::Grant;
use crate::client::case::Outcome::{Granted, NotRenewed, OldServer, Refused, Released};
use crate::client::case::Role::{Dead, Follows, Inactive, Leaderless, Leads, Silent, Single};
use crate::client::case::Server::{Level4, Old, Upgrading};
use crate::client::case::Step::{
    Answer, AnswerHeld, Become, Elect, Greeted, HellosRefusedAtMost, Hold, Release, Renew, Runs,
    Watch,
};
use crate::client::case::{Case, Op};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "2/slow-hello",
        duty: "Before `H`, the client sends no op of level 2, and does not fall back to `A`.",
        nodes: &[Single],
        steps: &[
            Hold(Op::Hello),
            acquire("a", 60, 30),
            Greeted,
            pause(300),
            AnswerHeld,
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "2/old-leader",
        duty: "At level 1 a label is dropped, and a call that needs level 2 fails unsent.",
        nodes: &[Single],
        steps: &[
            Runs(1, Old),
            acquire_with("a", 30, label("a b")),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Renew("a"),
            says("a", &[NotRenewed]),
            acquire_with("b", 30, RENEW),
            says("b", &[OldServer]),
            acquire_with("c", 30, limit(2)),
            says("c", &[OldServer]),
            Watch("d"),
            says("d", &[OldServer]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "2/old-followers",
        duty: "An old node that refused a hello is not sent another until it leads.",
        nodes: &[Leads, Follows(1), Leaderless, Inactive],
        steps: &[
            Runs(1, Old),
            Runs(2, Old),
            Runs(3, Old),
            Runs(4, Old),
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            pause(2500),
            // One more than is needed, for a client that opens two connections to a node.
            HellosRefusedAtMost(2),
            Elect(2),
            acquire("b", 60, 30),
            asked("b", 2),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "2/upgraded-follower",
        duty: "A node that refused a hello is sent a new one when it leads.",
        nodes: &[Leads, Follows(1)],
        steps: &[
            Runs(1, Old),
            Runs(2, Old),
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            pause(200),
            Become(2, Dead),
            Become(1, Dead),
            Runs(2, Level4),
            Elect(2),
            acquire_with("b", 30, RENEW),
            asked("b", 2),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "2/level-rises",
        duty: "A pushed `H` raises the level of a session that is in use.",
        nodes: &[Leads],
        steps: &[
            Runs(1, Upgrading),
            acquire_with("a", 30, RENEW),
            says("a", &[OldServer]),
            acquire_with("b", 30, label("b")),
            asked("b", 1),
            Runs(1, Level4),
            // Behind the `H`, so the outcome shows that the client has read it.
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
            acquire_with("c", 30, RENEW),
            asked("c", 1),
            Answer(&[Grant("c", 8)]),
            says("c", &[Granted]),
            Release("b"),
            says("b", &[Released]),
        ],
    },
    Case {
        name: "2/level-of-the-leader",
        duty: "A follower's lower level does not make a call fail.",
        nodes: &[Follows(2), Silent],
        steps: &[
            Runs(1, Upgrading),
            // This shows that the adapter has started, and has seen the follower.
            acquire("b", 1, 30),
            says("b", &[Refused]),
            acquire_with("a", 30, RENEW),
            pause(700),
            Become(2, Leads),
            asked("a", 2),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
];
