//! The cases for a server of level 2. Connection 1 acquires, 2 waits, 3 releases, and 4 watches.

use wire::Cause;

use super::case::Step::{
    Claim, ClaimAndWithdraw, Denied, Follower, Granted, Hello, Holders, Malformed, Moved,
    NotCurrent, Pause, Queued, Refused, Release, Released, Ungreeted, WaitOver, Waited, Watch,
};
use super::case::{Ask, Case, Step};
use super::cases::{LONGEST_KEY, acquire};

/// As long as a label can be: 128 bytes.
const LONGEST_LABEL: &str = "012345678901234567890123456789012345678901234567890123456789\
    012345678901234567890123456789012345678901234567890123456789abc 🔑";

/// Valid fields for malformed frames. A number serves as an owner, a token or a version.
const NUMBER: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 1];
const CLAIM: &[u8] = &[1; 16];
const ATTEMPT: &[u8] = &[0, 0, 0, 1];

/// An exclusive acquire that does not wait.
pub(super) const NOW: Ask = Ask {
    on: 1,
    key: "k",
    wait_s: 0,
    lease_s: 30,
    limit: 1,
    label: "",
    repeats: None,
    holder: None,
};

/// An exclusive acquire whose wait outlasts the case.
pub(super) const WAITING: Ask = Ask {
    on: 2,
    wait_s: 60,
    ..NOW
};

/// A shared acquire that does not wait.
const READER: Ask = Ask { limit: 1024, ..NOW };

pub(super) const fn withdraw(
    call: &'static str,
    token_of: Option<&'static str>,
    released: bool,
) -> Step {
    Step::Withdraw {
        call,
        token_of,
        released,
    }
}

pub(super) const fn renewed(call: &'static str, lease_s: u8) -> Step {
    Step::Renew {
        call,
        claim_of: call,
        lease_s,
        is_current: true,
    }
}

pub(super) const fn not_renewed(call: &'static str, claim_of: &'static str) -> Step {
    Step::Renew {
        call,
        claim_of,
        lease_s: 30,
        is_current: false,
    }
}

// Formatting would give each field of an acquire a line of its own.
#[rustfmt::skip]
pub(super) const CASES: &[Case] = &[
    Case {
        name: "2/hello",
        duty: "A hello may come at any time and be repeated, and level 1 keeps working.",
        steps: &[
            Ungreeted { on: 1 },
            acquire("a", 1, "k", 0, 30),
            Granted("a"),
            Hello { on: 1 },
            Claim("b", NOW),
            WaitOver("b"),
            Hello { on: 1 },
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Claim("c", NOW),
            Granted("c"),
            acquire("d", 1, "k", 0, 30),
            WaitOver("d"),
            Release { call: "c", on: 3 },
            Released { call: "c", on: 3 },
        ],
    },
    Case {
        name: "2/op-before-hello",
        duty: "An op of level 2 is unknown until that level is offered.",
        steps: &[
            Ungreeted { on: 1 },
            Claim("a", NOW),
            Refused { on: 1, reason: "bad_op" },
        ],
    },
    Case {
        name: "2/higher-attempt",
        duty: "A higher attempt replaces its claim's grant in one step, under a new token.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("b", WAITING),
            Queued("b"),
            Claim("a2", Ask { on: 4, repeats: Some(("a", 2)), ..NOW }),
            Granted("a2"),
            Release { call: "a", on: 3 },
            NotCurrent { call: "a", on: 3 },
            Queued("b"),
            Release { call: "a2", on: 3 },
            Released { call: "a2", on: 3 },
            Granted("b"),
            Release { call: "b", on: 3 },
            Released { call: "b", on: 3 },
        ],
    },
    Case {
        name: "2/stale-attempt",
        duty: "The same or a lower attempt is refused, and changes nothing.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("a3", Ask { repeats: Some(("a", u32::MAX)), ..NOW }),
            Granted("a3"),
            Claim("same", Ask { repeats: Some(("a", u32::MAX)), ..NOW }),
            Denied("same", Cause::Repeated),
            Claim("lower", Ask { repeats: Some(("a", 2)), ..NOW }),
            Denied("lower", Cause::Repeated),
            Release { call: "a3", on: 3 },
            Released { call: "a3", on: 3 },
        ],
    },
    Case {
        name: "2/attempt-keeps-its-place",
        duty: "A higher attempt takes the place of a waiting one, also from another connection.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("b", WAITING),
            Queued("b"),
            Claim("c", WAITING),
            Queued("c"),
            Claim("b2", Ask { on: 4, repeats: Some(("b", 2)), ..WAITING }),
            Denied("b", Cause::Superseded),
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            // A withdrawal reports at once who was granted.
            withdraw("c", None, false),
            Denied("c", Cause::Superseded),
            Granted("b2"),
            Release { call: "b2", on: 3 },
            Released { call: "b2", on: 3 },
        ],
    },
    Case {
        name: "2/waited",
        duty: "`waited_ms` is the time in the queue, and the lease starts after it.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("b", Ask { lease_s: 1, ..WAITING }),
            Queued("b"),
            Pause { ms: 1000 },
            Claim("c", WAITING),
            Queued("c"),
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Granted("b"),
            Waited { call: "b", ms_min: 800 },
            Granted("c"),
            Release { call: "c", on: 3 },
            Released { call: "c", on: 3 },
        ],
    },
    Case {
        name: "2/withdrawal",
        duty: "A withdrawal releases the grant of its claim once, and the next waiter is served.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("b", WAITING),
            Queued("b"),
            withdraw("a", None, true),
            Granted("b"),
            withdraw("a", None, false),
            Release { call: "b", on: 3 },
            Released { call: "b", on: 3 },
        ],
    },
    Case {
        name: "2/withdrawal-of-a-waiter",
        duty: "A withdrawal removes a waiting request, and leaves the holder alone.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("b", WAITING),
            Queued("b"),
            withdraw("b", None, false),
            Denied("b", Cause::Superseded),
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Claim("c", NOW),
            Granted("c"),
            Release { call: "c", on: 3 },
            Released { call: "c", on: 3 },
        ],
    },
    Case {
        name: "2/withdrawal-by-token",
        duty: "A withdrawal with a token ends only that grant of its claim, and no waiter.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("a2", Ask { repeats: Some(("a", 2)), ..NOW }),
            Granted("a2"),
            Claim("b", WAITING),
            Queued("b"),
            withdraw("a2", Some("a"), false),
            withdraw("b", Some("a2"), false),
            withdraw("a2", Some("a2"), true),
            Granted("b"),
            Release { call: "b", on: 3 },
            Released { call: "b", on: 3 },
        ],
    },
    Case {
        name: "2/withdrawal-behind-its-acquire",
        duty: "A withdrawal does not overtake the acquire that was sent before it.",
        steps: &[
            ClaimAndWithdraw("a", NOW),
            ClaimAndWithdraw("b", WAITING),
            Claim("c", NOW),
            Granted("c"),
            Release { call: "c", on: 3 },
            Released { call: "c", on: 3 },
        ],
    },
    Case {
        name: "2/renewal",
        duty: "A renewal extends a lease under the same token, and the lease still expires.",
        steps: &[
            Claim("a", Ask { lease_s: 2, ..NOW }),
            Granted("a"),
            renewed("a", 3),
            Claim("b", WAITING),
            Granted("b"),
            not_renewed("a", "a"),
            Release { call: "b", on: 3 },
            Released { call: "b", on: 3 },
        ],
    },
    Case {
        name: "2/renewal-never-shortens",
        duty: "A renewal for less than is left changes nothing.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            renewed("a", 1),
            Claim("b", Ask { wait_s: 2, ..WAITING }),
            WaitOver("b"),
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
        ],
    },
    Case {
        name: "2/renewal-refused",
        duty: "A renewal needs the token and the claim of a current grant.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Claim("b", NOW),
            WaitOver("b"),
            not_renewed("a", "b"),
            Claim("a2", Ask { repeats: Some(("a", 2)), ..NOW }),
            Granted("a2"),
            not_renewed("a", "a2"),
            renewed("a2", 30),
            Release { call: "a2", on: 3 },
            Released { call: "a2", on: 3 },
            not_renewed("a2", "a2"),
            Claim("c", NOW),
            Granted("c"),
            Release { call: "c", on: 3 },
            Released { call: "c", on: 3 },
        ],
    },
    Case {
        name: "2/permits",
        duty: "A grant must be within its own limit and that of every holder.",
        steps: &[
            Claim("a", Ask { limit: 2, ..NOW }),
            Granted("a"),
            acquire("b", 1, "k", 0, 30),
            WaitOver("b"),
            Claim("c", READER),
            Granted("c"),
            Claim("d", READER),
            WaitOver("d"),
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Claim("e", READER),
            Granted("e"),
            Claim("f", Ask { limit: 2, ..NOW }),
            WaitOver("f"),
            Release { call: "c", on: 3 },
            Released { call: "c", on: 3 },
            Release { call: "e", on: 3 },
            Released { call: "e", on: 3 },
        ],
    },
    Case {
        name: "2/readers-and-writers",
        duty: "The queue is first in, first out, and readers at its head are granted together.",
        steps: &[
            Claim("r1", READER),
            Granted("r1"),
            Claim("w", WAITING),
            Queued("w"),
            Claim("try", READER),
            WaitOver("try"),
            Claim("r2", Ask { limit: 1024, ..WAITING }),
            Claim("r3", Ask { limit: 1024, ..WAITING }),
            Queued("r3"),
            Release { call: "r1", on: 3 },
            Released { call: "r1", on: 3 },
            Granted("w"),
            Queued("r2"),
            Release { call: "w", on: 3 },
            Released { call: "w", on: 3 },
            Granted("r2"),
            Granted("r3"),
            Release { call: "r2", on: 3 },
            Released { call: "r2", on: 3 },
            Release { call: "r3", on: 3 },
            Released { call: "r3", on: 3 },
        ],
    },
    Case {
        name: "2/writer-withdrawn",
        duty: "When the head of the queue leaves, those behind it are granted if they fit.",
        steps: &[
            Claim("r1", READER),
            Granted("r1"),
            Claim("w", WAITING),
            Queued("w"),
            Claim("r2", Ask { limit: 1024, ..WAITING }),
            Queued("r2"),
            withdraw("w", None, false),
            Denied("w", Cause::Superseded),
            Granted("r2"),
            Release { call: "r1", on: 3 },
            Released { call: "r1", on: 3 },
            Release { call: "r2", on: 3 },
            Released { call: "r2", on: 3 },
        ],
    },
    Case {
        name: "2/watch",
        duty: "A watch reports each change of the holders, with their labels and in order.",
        steps: &[
            Watch { on: 4, wait_s: 60 },
            Holders(&[]),
            Watch { on: 4, wait_s: 60 },
            Claim("a", Ask { limit: 2, label: " a 🔑 b ", ..NOW }),
            Granted("a"),
            Holders(&["a"]),
            Claim("b", Ask { limit: 2, ..NOW }),
            Granted("b"),
            Watch { on: 4, wait_s: 60 },
            Holders(&["a", "b"]),
            Watch { on: 4, wait_s: 60 },
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
            Holders(&["b"]),
            Watch { on: 4, wait_s: 60 },
            withdraw("b", None, true),
            Holders(&[]),
            Watch { on: 4, wait_s: 60 },
            acquire("c", 1, "k", 0, 30),
            Granted("c"),
            Holders(&["c"]),
            Release { call: "c", on: 3 },
            Released { call: "c", on: 3 },
        ],
    },
    Case {
        name: "2/watch-without-a-change",
        duty: "A watch of unchanged holders lasts for its wait. A renewal is no change.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Watch { on: 4, wait_s: 60 },
            Holders(&["a"]),
            Watch { on: 5, wait_s: 1 },
            renewed("a", 60),
            Holders(&["a"]),
            Watch { on: 4, wait_s: 0 },
            Holders(&["a"]),
            Release { call: "a", on: 3 },
            Released { call: "a", on: 3 },
        ],
    },
    Case {
        name: "2/longest-frame",
        duty: "A key and a label may both have 128 bytes.",
        steps: &[
            Claim("a", Ask { key: LONGEST_KEY, label: LONGEST_LABEL, ..NOW }),
            Granted("a"),
            renewed("a", 250),
            withdraw("a", None, true),
        ],
    },
    Case {
        name: "2/bad-limit",
        duty: "A limit of 0, or above 1,024, is refused.",
        steps: &[
            Malformed(&[b"a\x00\x1e", NUMBER, b"\x00\x00", CLAIM, ATTEMPT, b"k\n"], "bad_limit"),
            Malformed(&[b"a\x00\x1e", NUMBER, b"\x04\x01", CLAIM, ATTEMPT, b"k\n"], "bad_limit"),
        ],
    },
    Case {
        name: "2/bad-claim",
        duty: "A claim of zeros is refused.",
        steps: &[
            Malformed(&[b"a\x00\x1e", NUMBER, b"\x00\x01", &[0; 16], ATTEMPT, b"k\n"], "bad_claim"),
            Malformed(&[b"r\x1e", NUMBER, NUMBER, &[0; 16], b"k\n"], "bad_claim"),
            Malformed(&[b"w", NUMBER, NUMBER, &[0; 16], b"k\n"], "bad_claim"),
        ],
    },
    Case {
        name: "2/bad-label",
        duty: "A label that is too long or not UTF-8 is refused.",
        steps: &[
            Malformed(
                &[b"a\x00\x1e", NUMBER, b"\x00\x01", CLAIM, ATTEMPT, b"k ", &[b'x'; 129], b"\n"],
                "bad_label",
            ),
            Malformed(
                &[b"a\x00\x1e", NUMBER, b"\x00\x01", CLAIM, ATTEMPT, b"k \xff\n"],
                "bad_label",
            ),
        ],
    },
    Case {
        name: "2/bad-fields",
        duty: "Leases, keys and lengths are checked as at level 1, in the order of the fields.",
        steps: &[
            Malformed(&[b"a\x00\x00", NUMBER, b"\x00\x00", CLAIM, ATTEMPT, b"k\n"], "bad_lease"),
            Malformed(&[b"a\x00\x1e", NUMBER, b"\x00\x00", &[0; 16], ATTEMPT, b"k\n"], "bad_limit"),
            Malformed(&[b"a\x00\x1e", NUMBER, b"\x00\x01", CLAIM, ATTEMPT, b" \xff\n"], "bad_key"),
            Malformed(&[b"r\xfb", NUMBER, NUMBER, CLAIM, b"k\n"], "bad_lease"),
            Malformed(&[b"r\x1e", NUMBER, NUMBER, CLAIM, b"a key\n"], "bad_key"),
            Malformed(&[b"w", NUMBER, NUMBER, CLAIM, b"\n"], "bad_key"),
            Malformed(&[b"o\x00", NUMBER, NUMBER, b"a key\n"], "bad_key"),
            Malformed(
                &[b"a\x00\x1e", NUMBER, b"\x00\x01", CLAIM, ATTEMPT, &[b'k'; 480], b"\n"],
                "line_too_long",
            ),
        ],
    },
    Case {
        name: "2/follower",
        duty: "A follower offers level 2 itself, and names the leader for requests.",
        steps: &[
            Follower,
            Hello { on: 1 },
            Claim("a", NOW),
            Moved { on: 1 },
            Watch { on: 4, wait_s: 60 },
            Moved { on: 4 },
        ],
    },
];
