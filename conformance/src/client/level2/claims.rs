//! Cases about the fields of an `a`, its refusals, withdrawals and retries.

use wire::Cause;

use super::words::{
    acquire, acquire_with, asked, label, limit, pause, retry_for, says, withdrawing,
};
use crate::client::case::Answer::{DelayedGrant, Error, Grant, News, OlderGrant, Refuse, WaitOver};
use crate::client::case::Outcome::{
    Busy, Cancelled, Forbidden, Granted, Indeterminate, Refused, Released,
};
use crate::client::case::Role::{Dead, Follows, Leads, Single};
use crate::client::case::Server::Old;
use crate::client::case::Step::{
    Acquire, Answer, AnswerHeld, Become, Cancel, Deny, Elect, Freeze, Hold, MayAsk, Release,
    RemainingAtLeast, Runs, WaitLeft,
};
use crate::client::case::{Case, Op};
use crate::client::cases::LONGEST_KEY;

/// As long as a label can be: 128 bytes.
const LONGEST_LABEL: &str = " hôte 🔑 01234567890123456789012345678901234567890123456789\
    01234567890123456789012345678901234567890123456789012345678901234 ";

/// 129 bytes, but only 65 characters.
const TOO_LONG_LABEL: &str = "ééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééx";

pub(super) const CASES: &[Case] = &[
    Case {
        name: "2/label-and-limit",
        duty: "An acquire carries its label and its limit, under a claim of its own.",
        nodes: &[Single],
        steps: &[
            Acquire {
                call: "a",
                key: LONGEST_KEY,
                wait_s: Some(60),
                lease_s: 30,
                options: label(LONGEST_LABEL),
            },
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            acquire_with("b", 30, limit(1024)),
            asked("b", 1),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
            acquire_with("c", 30, limit(10)),
            asked("c", 1),
            Answer(&[Grant("c", 9)]),
            says("c", &[Granted]),
            Release("b"),
            says("b", &[Released]),
        ],
    },
    Case {
        name: "2/invalid-options",
        duty: "An invalid label or limit is not sent, and harms no other call.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            acquire_with("b", 30, label("two\nlines")),
            says("b", &[Refused]),
            acquire_with("c", 30, label(TOO_LONG_LABEL)),
            says("c", &[Refused]),
            acquire_with("d", 30, limit(1025)),
            says("d", &[Refused]),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "2/waited",
        duty: "A wait longer than the lease ends in a useful grant, thanks to `waited_ms`.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 3),
            asked("a", 1),
            pause(3200),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            RemainingAtLeast { ms: 500 },
        ],
    },
    Case {
        name: "2/delayed-grant",
        duty: "A lease counts from before the request plus `waited_ms`, not from the reply.",
        nodes: &[Single],
        steps: &[
            Hold(Op::Release),
            acquire("a", 60, 30),
            asked("a", 1),
            pause(1500),
            Answer(&[DelayedGrant("a", 7)]),
            AnswerHeld,
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "2/causes",
        duty: "Without retry, the causes 1 to 3 end a call as busy, and cause 4 as forbidden.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            acquire("b", 60, 30),
            acquire("c", 60, 30),
            asked("a", 1),
            asked("b", 1),
            asked("c", 1),
            Answer(&[
                Refuse("a", Cause::Quarantine),
                Refuse("b", Cause::DiskFull),
                Refuse("c", Cause::Forbidden),
            ]),
            says("a", &[Busy]),
            says("b", &[Busy]),
            says("c", &[Forbidden]),
        ],
    },
    Case {
        name: "2/withdrawal",
        duty: "A cancelled call is withdrawn, and a grant that crosses the `w` harms nothing.",
        nodes: &[Single],
        steps: &[
            Hold(Op::Withdraw),
            acquire("a", 60, 30),
            acquire("b", 60, 30),
            asked("a", 1),
            asked("b", 1),
            Cancel("a"),
            says("a", &[Cancelled]),
            withdrawing("a", 1),
            Answer(&[Grant("a", 7)]),
            AnswerHeld,
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "2/withdrawal-after-a-failover",
        duty: "An unknown outcome is withdrawn at whichever node leads, until one answers.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Hold(Op::Withdraw),
            Become(1, Dead),
            Elect(2),
            says("a", &[Indeterminate]),
            withdrawing("a", 2),
            Become(2, Dead),
            AnswerHeld,
            Elect(3),
            withdrawing("a", 3),
        ],
    },
    Case {
        name: "2/withdrawal-forbidden",
        duty: "A withdrawal that gets `b` is not repeated in a loop.",
        nodes: &[Single],
        steps: &[
            Deny(Op::Withdraw, Cause::Forbidden),
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Error("a", "bad_request")]),
            says("a", &[Indeterminate]),
            withdrawing("a", 1),
            pause(500),
            acquire("b", 60, 30),
            asked("b", 1),
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "2/retry-after-a-failover",
        duty: "A retry is a higher attempt of the same claim, and its ticket is not withdrawn.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            retry_for("a", Some(60)),
            asked("a", 1),
            pause(1200),
            Become(1, Dead),
            Elect(2),
            asked("a", 2),
            WaitLeft {
                call: "a",
                seconds_max: 59,
            },
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            pause(300),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "2/older-attempt",
        duty: "Once a higher attempt is sent, the grant of an older one is ignored.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            retry_for("a", Some(60)),
            asked("a", 1),
            Freeze(1),
            Answer(&[News("a", 2)]),
            Elect(2),
            // A client that waits for the first connection to end never has two attempts open.
            MayAsk {
                call: "a",
                node: 2,
                ms: 2000,
            },
            Answer(&[OlderGrant("a", 7)]),
            pause(300),
            Answer(&[Grant("a", 8)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "2/retry-after-refusals",
        duty: "A call with retries keeps waiting after the causes 1 to 3.",
        nodes: &[Single],
        steps: &[
            retry_for("a", Some(60)),
            asked("a", 1),
            Answer(&[Refuse("a", Cause::Limit)]),
            asked("a", 1),
            Answer(&[Refuse("a", Cause::Quarantine)]),
            asked("a", 1),
            Answer(&[Refuse("a", Cause::DiskFull)]),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "2/busy-until-the-end",
        duty: "Retries back off, and stop when the wait expires.",
        nodes: &[Single],
        steps: &[
            // The connection is made before the short wait begins.
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Deny(Op::Acquire, Cause::Limit),
            retry_for("b", Some(2)),
            says("b", &[Busy]),
        ],
    },
    Case {
        name: "2/forbidden-after-a-failover",
        duty: "Cause 4 ends the retries, and an earlier attempt is still withdrawn.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            retry_for("a", Some(60)),
            asked("a", 1),
            Become(1, Dead),
            Elect(2),
            asked("a", 2),
            Answer(&[Refuse("a", Cause::Forbidden)]),
            says("a", &[Forbidden, Indeterminate]),
            withdrawing("a", 2),
        ],
    },
    Case {
        name: "2/long-waits",
        duty: "A wait above 255 s, or without a limit, is continued in further frames.",
        nodes: &[Single],
        steps: &[
            retry_for("a", Some(512)),
            retry_for("b", None),
            asked("a", 1),
            asked("b", 1),
            Answer(&[WaitOver("a"), WaitOver("b")]),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            asked("b", 1),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "2/retry-at-level-1",
        duty: "Against an old leader a retry is a new `A`.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            Runs(1, Old),
            Runs(2, Old),
            Runs(3, Old),
            retry_for("a", Some(60)),
            asked("a", 1),
            Become(1, Dead),
            Elect(2),
            asked("a", 2),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
];
