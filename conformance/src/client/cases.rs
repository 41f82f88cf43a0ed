//! The cases of level 1. A call named `a` asks for the lock `a` unless the case says otherwise.
//!
//! Waits of 60 s never end in a case: they leave time to a busy machine. Where a wait or a lease
//! has to end it is short, and the case is tried again if it was the machine that came too late.

use super::case::Answer::{Busy, Error, Grant, Raw, WaitOver};
use super::case::Outcome::{
    Cancelled, Granted, Indeterminate, Lost, NotCurrent, Refused, Released, TimedOut,
};
use super::case::Role::{
    Dead, Follows, FollowsUnlisted, Inactive, Leaderless, Leads, OtherToken, Silent, Single,
    Stopping,
};
use super::case::Step::{
    Answer, AnswerHeld, AnswerInPieces, Become, Cancel, Close, Elect, EndGrant, GivenBack, Hold,
    InFlight, Pause, Probed, Reason, Release, ReleaseToken, WaitLeft,
};
use super::case::{Case, Op, Options, Outcome, PLAIN, Step, UNLISTED_LEADER};

/// As long as a key can be: 128 bytes.
pub(super) const LONGEST_KEY: &str = "ключ/🔑/012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123";

/// Announces a leader by an address that no client was given, as long as an address can be.
const LONGEST_NEWS: &[u8] = b"Ln01234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234:5225\n";

pub(super) const fn acquire(call: &'static str, wait_s: u16, lease_s: u8) -> Step {
    acquire_key(call, call, wait_s, lease_s)
}

const fn acquire_key(call: &'static str, key: &'static str, wait_s: u16, lease_s: u8) -> Step {
    Step::Acquire {
        call,
        key,
        wait_s: Some(wait_s),
        lease_s,
        options: PLAIN,
    }
}

pub(super) const fn asked(call: &'static str, node: usize) -> Step {
    Step::Asked { call, node }
}

pub(super) const fn releasing(call: &'static str, node: usize) -> Step {
    Step::Releasing { call, node }
}

pub(super) const fn says(call: &'static str, any_of: &'static [Outcome]) -> Step {
    Step::Says { call, any_of }
}

/// The cases of level 1, the simple ones first.
pub(super) const CASES: &[Case] = &[
    Case {
        name: "grant",
        duty: "A grant is reported with its token, and its release is sent and reported.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "try",
        duty: "A wait of 0 s is sent as 0, and `T` means that others hold the lock.",
        nodes: &[Single],
        steps: &[
            acquire("a", 0, 30),
            asked("a", 1),
            Answer(&[WaitOver("a")]),
            says("a", &[TimedOut]),
        ],
    },
    Case {
        name: "busy",
        duty: "`B` means that the server is at a limit, and the connection stays open.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Busy("a")]),
            says("a", &[Outcome::Busy]),
            acquire("b", 60, 30),
            asked("b", 1),
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "frames-in-pieces",
        duty: "Frames may arrive byte by byte, and binary fields may contain newlines.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            AnswerInPieces(&[Grant("a", 0x0a0a_0a41_0a0a_0a0a)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "frames-at-once",
        duty: "Many frames and keep-alives may arrive in one read.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            acquire("b", 60, 30),
            acquire("c", 60, 30),
            asked("a", 1),
            asked("b", 1),
            asked("c", 1),
            Answer(&[
                Raw("a", b"\n\n"),
                Grant("a", 7),
                Raw("b", b"\n"),
                WaitOver("b"),
                Busy("c"),
                Raw("c", b"\n\n\n"),
            ]),
            says("a", &[Granted]),
            says("b", &[TimedOut]),
            says("c", &[Outcome::Busy]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "greatest-token",
        duty: "Tokens are unsigned and have 64 bits.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 250),
            asked("a", 1),
            Answer(&[Grant("a", u64::MAX)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "longest-key",
        duty: "A key has up to 128 bytes of UTF-8.",
        nodes: &[Single],
        steps: &[
            acquire_key("a", LONGEST_KEY, 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "answers-out-of-order",
        duty: "A later request may be answered first.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            acquire("b", 60, 30),
            asked("b", 1),
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
            Answer(&[Grant("a", 8)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "one-key-twice",
        duty: "Two requests for one key are distinguished by their owners.",
        nodes: &[Single],
        steps: &[
            acquire_key("a", "k", 60, 30),
            acquire_key("b", "k", 60, 31),
            asked("a", 1),
            asked("b", 1),
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
            Answer(&[WaitOver("a")]),
            says("a", &[TimedOut]),
            Release("b"),
            says("b", &[Released]),
        ],
    },
    Case {
        name: "grant-over-before-release",
        duty: "`N` to a release means that the grant had ended before.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            EndGrant("a"),
            Release("a"),
            says("a", &[NotCurrent]),
        ],
    },
    Case {
        name: "lost-lease",
        duty: "The holder is notified when the lease expires.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 2),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            says("a", &[Lost]),
        ],
    },
    Case {
        name: "lease-from-before-the-request",
        duty: "A lease counts from before the request, or from an answered release.",
        nodes: &[Single],
        steps: &[
            Hold(Op::Release),
            acquire("a", 60, 30),
            asked("a", 1),
            // The client may probe meanwhile. A probe without an answer counts for nothing.
            Pause { ms: 1500 },
            Answer(&[Grant("a", 7)]),
            AnswerHeld,
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "long-wait",
        duty: "A wait longer than the lease still ends in a useful grant, thanks to probes.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 5),
            asked("a", 1),
            Probed {
                call: "a",
                after_s: 5,
            },
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "late-connection",
        duty: "The wait starts with the call: a late connection does not restart it.",
        nodes: &[Silent],
        steps: &[
            acquire("a", 60, 30),
            acquire("b", 2, 30),
            // A wait in which no server served is no timeout. It ends two seconds after its begin,
            // so the other call is older than one second.
            says("b", &[Refused]),
            Become(1, Single),
            asked("a", 1),
            WaitLeft {
                call: "a",
                seconds_max: 59,
            },
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "timeout-after-late-connection",
        duty: "A call that awaits its answer accepts a `T` that is late because waits round up.",
        nodes: &[Silent],
        steps: &[
            // This shows that the adapter has started, so the pauses count from the next call.
            acquire("b", 1, 30),
            says("b", &[Refused]),
            Step::Acquire {
                call: "a",
                key: "a",
                wait_s: Some(3),
                lease_s: 30,
                options: Options {
                    await_answer: true,
                    ..PLAIN
                },
            },
            Pause { ms: 700 },
            Become(1, Single),
            asked("a", 1),
            // Until after the call's own deadline, and before the end of the 3 s in its frame.
            // A client that was slow to connect has a shorter wait in its frame.
            // Meanwhile probes correct the round trip that the slow handshake suggested.
            Step::UntilWaitEnds {
                call: "a",
                ms_before: 500,
            },
            Answer(&[WaitOver("a")]),
            says("a", &[TimedOut]),
        ],
    },
    Case {
        name: "late-grant",
        duty: "A grant that arrives after its call has ended is released.",
        nodes: &[Single],
        steps: &[
            // The connection is made before the short wait begins.
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            acquire("b", 1, 30),
            asked("b", 1),
            says("b", &[Indeterminate]),
            Answer(&[Grant("b", 8)]),
            GivenBack("b"),
        ],
    },
    Case {
        name: "withdrawn-call",
        duty: "The grant of a withdrawn call is released.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Cancel("a"),
            says("a", &[Cancelled]),
            Answer(&[Grant("a", 7)]),
            GivenBack("a"),
        ],
    },
    Case {
        name: "withdrawn-beside-another",
        duty: "Withdrawing a call does not close the connection of other calls.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            acquire("b", 60, 30),
            asked("b", 1),
            Cancel("a"),
            says("a", &[Cancelled]),
            // Longer than a client waits for an answer that is overdue. This one is not due yet.
            Pause { ms: 3_000 },
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "withdrawn-before-closing",
        duty: "A client that closes still releases a grant in flight to a withdrawn call.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Cancel("a"),
            says("a", &[Cancelled]),
            Close,
            InFlight { call: "a", ms: 200 },
            Answer(&[Grant("a", 7)]),
            releasing("a", 1),
        ],
    },
    Case {
        name: "invalid-release",
        duty: "A release with an invalid key is not sent, and harms no other call.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            ReleaseToken {
                call: "b",
                key: "two words",
            },
            says("b", &[Refused]),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "wrong-auth-token",
        duty: "A refused auth token is reported, and nothing is held.",
        nodes: &[OtherToken],
        steps: &[acquire("a", 2, 30), says("a", &[Refused])],
    },
    Case {
        name: "no-leader-until-the-end",
        duty: "A wait without a leader is not reported as a timeout: the lock's state is unknown.",
        nodes: &[Leaderless, Leaderless],
        steps: &[acquire("a", 1, 30), says("a", &[Refused])],
    },
    Case {
        name: "unlisted-leader",
        duty: "If the leader is not among the client's addresses, the error names it.",
        nodes: &[FollowsUnlisted],
        steps: &[
            acquire("a", 3, 30),
            says("a", &[Refused]),
            Reason(UNLISTED_LEADER),
        ],
    },
    Case {
        name: "error-without-a-promise",
        duty: "After `E bad_request` the outcome is unknown, and the next call is served.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Error("a", "bad_request")]),
            says("a", &[Indeterminate]),
            acquire("b", 60, 30),
            asked("b", 1),
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "unknown-reason",
        duty: "An unknown error reason is passed to the user, and the outcome is unknown.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Error("a", "out_of_paper")]),
            says("a", &[Indeterminate]),
            Reason("out_of_paper"),
            acquire("b", 60, 30),
            asked("b", 1),
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "unknown-frame",
        duty: "An unknown frame ends the connection, and everything after it is ignored.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Raw("a", b"Zebra\n"), Grant("a", 7)]),
            says("a", &[Indeterminate]),
            GivenBack("a"),
        ],
    },
    Case {
        name: "leader-found",
        duty: "A request finds the node that leads.",
        nodes: &[Follows(2), Leads, Follows(2)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 2),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Release("a"),
            releasing("a", 2),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "wrong-news",
        duty: "If a node announces a leader that is gone, the client finds the current one.",
        nodes: &[Follows(2), Dead, Leads],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 3),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "news-while-waiting",
        duty: "`L` is a notification, not a reply: the request before it is still answered.",
        nodes: &[Leads, Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Raw("a", LONGEST_NEWS), Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "moved",
        duty: "After `M`, all unanswered requests of the connection are sent to the new leader.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            acquire("b", 60, 30),
            acquire("c", 60, 30),
            asked("a", 1),
            asked("b", 1),
            asked("c", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Elect(2),
            asked("b", 2),
            asked("c", 2),
            Answer(&[Grant("c", 8), Grant("b", 9)]),
            says("b", &[Granted]),
            says("c", &[Granted]),
            // The grant of the former leader is as good as before.
            Release("a"),
            releasing("a", 2),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "no-leader-for-a-while",
        duty: "After `E no_leader` the client retries on a new connection.",
        nodes: &[Leads, Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Become(2, Leaderless),
            Become(1, Leaderless),
            Pause { ms: 300 },
            Elect(2),
            asked("a", 2),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "not-active-for-a-while",
        duty: "After `E not_active` the client retries on a new connection, also to the same node.",
        nodes: &[Single],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Become(1, Inactive),
            Become(1, Single),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "node-that-stops",
        duty: "`E not_active` may follow the challenge, or be the last frame of a connection.",
        nodes: &[Stopping, Leads],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 2),
            Become(1, Leads),
            Become(2, Stopping),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "leader-dies-before-the-request",
        duty: "A request goes to the new leader if the old one is gone.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Become(1, Dead),
            acquire("b", 60, 30),
            Elect(3),
            asked("b", 3),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "leader-dies-after-the-request",
        duty: "Without an answer the outcome is unknown, and the request is not sent again.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Become(1, Dead),
            Elect(2),
            says("a", &[Indeterminate]),
            acquire("b", 60, 30),
            asked("b", 2),
            Answer(&[Grant("b", 7)]),
            says("b", &[Granted]),
        ],
    },
    Case {
        name: "leader-dies-after-the-grant",
        duty: "A grant outlives its leader and its connection, and any leader can release it.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Become(1, Dead),
            Elect(2),
            Release("a"),
            releasing("a", 2),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "leader-dies-after-the-release",
        duty: "A release without an answer may be repeated, and is not reported as done.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Hold(Op::Release),
            Release("a"),
            releasing("a", 1),
            Become(1, Dead),
            AnswerHeld,
            Elect(2),
            says("a", &[NotCurrent, Indeterminate]),
        ],
    },
];
