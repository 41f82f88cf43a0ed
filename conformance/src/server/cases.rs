//! The cases for a server. Those for malformed frames are the table of errors in
//! docs/reference/PROTOCOL.md.

use super::case::Case;
use super::case::Step::{
    Acquire, Collect, EndInput, Flush, FlushInPieces, Follower, Granted, HangUp, Moved, NotCurrent,
    Raw, Refused, Release, Released, WaitOver, WrongProof,
};

/// With the prefix of its case a key of 128 bytes.
pub(super) const LONGEST_KEY: &str = "🔑-01234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789";

pub(super) const fn acquire(
    call: &'static str,
    on: usize,
    key: &'static str,
    wait_s: u8,
    lease_s: u8,
) -> super::case::Step {
    Acquire {
        call,
        on,
        key,
        wait_s,
        lease_s,
    }
}

/// The cases of level 1, the simple ones first.
pub(super) const CASES: &[Case] = &[
    Case {
        name: "grant",
        duty: "A free lock is granted, and released once.",
        steps: &[
            acquire("a", 1, "k", 0, 30),
            Granted("a"),
            Release { call: "a", on: 1 },
            Released { call: "a", on: 1 },
            Release { call: "a", on: 1 },
            NotCurrent { call: "a", on: 1 },
        ],
    },
    Case {
        name: "held",
        duty: "A wait of 0 s for a lock that others hold ends at once.",
        steps: &[
            acquire("a", 1, "k", 0, 30),
            Granted("a"),
            acquire("b", 2, "k", 0, 30),
            WaitOver("b"),
            acquire("c", 2, "another", 0, 30),
            Granted("c"),
            Release { call: "a", on: 1 },
            Released { call: "a", on: 1 },
            Release { call: "c", on: 1 },
            Released { call: "c", on: 1 },
        ],
    },
    Case {
        name: "wait-over",
        duty: "A wait times out, but not early, and leaves nothing in the queue.",
        steps: &[
            acquire("a", 1, "k", 0, 30),
            Granted("a"),
            acquire("b", 2, "k", 2, 30),
            WaitOver("b"),
            Release { call: "a", on: 1 },
            Released { call: "a", on: 1 },
            acquire("c", 1, "k", 0, 30),
            Granted("c"),
            Release { call: "c", on: 1 },
            Released { call: "c", on: 1 },
        ],
    },
    Case {
        name: "hand-over",
        duty: "A release grants the lock to a waiter, under a greater token.",
        steps: &[
            acquire("a", 1, "k", 0, 30),
            Granted("a"),
            acquire("b", 2, "k", 60, 30),
            Release { call: "a", on: 1 },
            Released { call: "a", on: 1 },
            Granted("b"),
            Release { call: "b", on: 1 },
            Released { call: "b", on: 1 },
        ],
    },
    Case {
        name: "lease-over",
        duty: "A lease expires, but not early, and the lock goes to a waiter.",
        steps: &[
            acquire("a", 1, "k", 0, 2),
            Granted("a"),
            acquire("b", 2, "k", 60, 30),
            Granted("b"),
            Release { call: "a", on: 1 },
            NotCurrent { call: "a", on: 1 },
            Release { call: "b", on: 1 },
            Released { call: "b", on: 1 },
        ],
    },
    Case {
        name: "grant-outlives-connection",
        duty: "A grant outlives its connection, and any connection can release it.",
        steps: &[
            acquire("a", 1, "k", 0, 60),
            Granted("a"),
            HangUp { on: 1 },
            acquire("b", 2, "k", 1, 30),
            WaitOver("b"),
            Release { call: "a", on: 2 },
            Released { call: "a", on: 2 },
        ],
    },
    Case {
        name: "requests-in-pieces",
        duty: "Requests may arrive byte by byte, and binary fields may contain newlines.",
        steps: &[
            Collect,
            // Wait and lease are newlines.
            acquire("a", 1, "k", 10, 10),
            FlushInPieces,
            Granted("a"),
            Collect,
            Release { call: "a", on: 1 },
            FlushInPieces,
            Released { call: "a", on: 1 },
        ],
    },
    Case {
        name: "requests-at-once",
        duty: "Many requests and keep-alives may arrive together.",
        steps: &[
            Collect,
            Raw {
                on: 1,
                bytes: b"\n\n",
            },
            acquire("a", 1, "k", 0, 30),
            Raw {
                on: 1,
                bytes: b"\n",
            },
            acquire("b", 1, "l", 0, 30),
            Flush,
            Granted("a"),
            Granted("b"),
            Collect,
            Release { call: "a", on: 1 },
            Release { call: "b", on: 1 },
            Flush,
            Released { call: "a", on: 1 },
            Released { call: "b", on: 1 },
        ],
    },
    Case {
        name: "longest-key",
        duty: "A key has up to 128 bytes of UTF-8.",
        steps: &[
            acquire("a", 1, LONGEST_KEY, 0, 30),
            Granted("a"),
            Release { call: "a", on: 1 },
            Released { call: "a", on: 1 },
        ],
    },
    Case {
        name: "wrong-proof",
        duty: "A wrong proof of the auth token is refused.",
        steps: &[
            WrongProof { on: 1 },
            Refused {
                on: 1,
                reason: "auth_failed",
            },
        ],
    },
    Case {
        name: "bad-op",
        duty: "An unknown op is refused, after the answer to what came before it.",
        steps: &[
            Collect,
            acquire("a", 1, "k", 0, 30),
            Raw {
                on: 1,
                bytes: b"Zebra\n",
            },
            Flush,
            Granted("a"),
            Refused {
                on: 1,
                reason: "bad_op",
            },
            Release { call: "a", on: 2 },
            Released { call: "a", on: 2 },
        ],
    },
    Case {
        name: "bad-lease",
        duty: "A lease of 0 s, or of more than 250 s, is refused.",
        steps: &[
            Raw {
                on: 1,
                bytes: b"A\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01k\n",
            },
            Refused {
                on: 1,
                reason: "bad_lease",
            },
            Raw {
                on: 2,
                bytes: b"A\x00\xfb\x00\x00\x00\x00\x00\x00\x00\x01k\n",
            },
            Refused {
                on: 2,
                reason: "bad_lease",
            },
        ],
    },
    Case {
        name: "bad-key",
        duty: "A key that is empty or has a space is refused.",
        steps: &[
            Raw {
                on: 1,
                bytes: b"R\x00\x00\x00\x00\x00\x00\x00\x01\n",
            },
            Refused {
                on: 1,
                reason: "bad_key",
            },
            Raw {
                on: 2,
                bytes: b"R\x00\x00\x00\x00\x00\x00\x00\x01a key\n",
            },
            Refused {
                on: 2,
                reason: "bad_key",
            },
        ],
    },
    Case {
        name: "line-too-long",
        duty: "A frame without an end is refused.",
        steps: &[
            Raw {
                on: 1,
                bytes: &[b'R'; 300],
            },
            Refused {
                on: 1,
                reason: "line_too_long",
            },
        ],
    },
    Case {
        name: "bad-request",
        duty: "An input that ends inside a frame is refused.",
        steps: &[
            Raw {
                on: 1,
                bytes: b"R\x00\x00",
            },
            EndInput { on: 1 },
            Refused {
                on: 1,
                reason: "bad_request",
            },
        ],
    },
    Case {
        name: "follower",
        duty: "A node that follows names the leader, for every request.",
        steps: &[
            Follower,
            acquire("a", 1, "k", 60, 30),
            Moved { on: 1 },
            acquire("b", 1, "k", 0, 30),
            Moved { on: 1 },
        ],
    },
];
