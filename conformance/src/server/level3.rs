//! The cases for a server of level 3. Connection 1 acquires, 2 waits, and 3 releases.

use super::case::Step::{
    Claim, Granted, Pause, Ping, Queued, Raw, Refused, Release, Released, Silenced, Ungreeted,
};
use super::case::{Ask, Case};
use super::level2::{NOW, WAITING, renewed};

/// A wait that is far longer than the silence that a server tolerates.
const PATIENT: Ask = Ask {
    wait_s: 10,
    ..WAITING
};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "3/ping",
        duty: "A `p` gets no reply, and a session without waiters may stay silent after it.",
        steps: &[
            Ping { on: 1 },
            Claim("a", NOW),
            Granted("a"),
            Pause { ms: 4000 },
            renewed("a", 30),
            Release { call: "a", on: 1 },
            Released { call: "a", on: 1 },
        ],
    },
    Case {
        name: "3/ping-before-hello",
        duty: "A `p` is unknown until level 3 is offered.",
        steps: &[
            Ungreeted { on: 1 },
            Raw {
                on: 1,
                // The release is there so that a server which accepts the `p` replies.
                bytes: b"p\nR\0\0\0\0\0\0\0\0k\n",
            },
            Refused {
                on: 1,
                reason: "bad_op",
            },
        ],
    },
    Case {
        name: "3/silent-waiter",
        duty: "After 3 s of silence all waiters of a session get `b silent`, and its grants stay.",
        steps: &[
            Ping { on: 2 },
            Claim("a", Ask { on: 2, ..NOW }),
            Granted("a"),
            Claim("b", PATIENT),
            Claim("c", PATIENT),
            Silenced("c"),
            Silenced("b"),
            renewed("a", 30),
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Claim("d", NOW),
            Granted("d"),
            Release { call: "d", on: 3 },
            Released { call: "d", on: 3 },
        ],
    },
    Case {
        name: "3/live-waiter",
        duty: "A waiter that sends `p` keeps its place, even with pauses of 1.5 s.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Ping { on: 2 },
            Claim("b", WAITING),
            Pause { ms: 1500 },
            Ping { on: 2 },
            Pause { ms: 1500 },
            Ping { on: 2 },
            Pause { ms: 1500 },
            Ping { on: 2 },
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Ping { on: 2 },
            Granted("b"),
            Release { call: "b", on: 3 },
            Released { call: "b", on: 3 },
        ],
    },
    Case {
        name: "3/waiter-without-pings",
        duty: "A session that has never sent a `p` may wait in silence.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("b", WAITING),
            Queued("b"),
            Pause { ms: 4500 },
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Granted("b"),
            Release { call: "b", on: 3 },
            Released { call: "b", on: 3 },
        ],
    },
];
