//! The cases for sticky grants and runs. No lease is above 250 s, so they need no further right.

use wire::{Cause::HeldByName, RunStep::Begin, RunStep::BeginAtMostOnce, RunStep::Finish};

use super::case::Step::{
    Claim, Denied, Granted, Malformed, Pause, Queued, Release, Released, Run, Stick, Unstick,
    WaitOver,
};
use super::case::{Ask, Case, Record, Step, StickAsk};
use super::level2::{NOW, WAITING, not_renewed, withdraw};

/// An `n` that does not wait.
const NAMED: Ask = Ask {
    holder: Some("h"),
    ..NOW
};

pub(super) const fn convert(call: &'static str, holds: Option<&'static str>) -> Step {
    Stick(
        StickAsk {
            holder: "h",
            lease_s: 200,
            converts: Some(call),
        },
        holds,
    )
}

const fn by_name(holder: &'static str, lease_s: u8, holds: Option<&'static str>) -> Step {
    Stick(
        StickAsk {
            holder,
            lease_s,
            converts: None,
        },
        holds,
    )
}

const fn unstick(
    holder: &'static str,
    token_of: Option<&'static str>,
    ends: Option<&'static str>,
) -> Step {
    Unstick {
        holder,
        token_of,
        ends,
    }
}

pub(super) const fn release(call: &'static str) -> Step {
    Release { call, on: 3 }
}

pub(super) const fn released(call: &'static str) -> Step {
    Released { call, on: 3 }
}

pub(super) const CASES: &[Case] = &[
    Case {
        name: "3/convert",
        duty: "A converted grant keeps its token, outlasts its short lease, and has no claim.",
        steps: &[
            Claim(
                "a",
                Ask {
                    lease_s: 3,
                    ..NAMED
                },
            ),
            Granted("a"),
            convert("a", Some("a")),
            convert("a", Some("a")),
            withdraw("a", None, false),
            not_renewed("a", "a"),
            Pause { ms: 3500 },
            Claim("b", NOW),
            WaitOver("b"),
            release("a"),
            released("a"),
            convert("a", None),
        ],
    },
    Case {
        name: "3/by-name",
        duty: "An `s` by name finds only that name's sticky grant, and never shortens it.",
        steps: &[
            Claim("a", NAMED),
            Granted("a"),
            by_name("h", 200, None),
            convert("a", Some("a")),
            by_name("other", 200, None),
            by_name("h", 1, Some("a")),
            Pause { ms: 1500 },
            by_name("h", 250, Some("a")),
            unstick("h", None, Some("a")),
        ],
    },
    Case {
        name: "3/release-by-name",
        duty: "An `x` ends only the grant of its name, and with a token only that one.",
        steps: &[
            Claim("old", NOW),
            Granted("old"),
            release("old"),
            released("old"),
            Claim("a", NAMED),
            Granted("a"),
            convert("a", Some("a")),
            Claim("b", WAITING),
            unstick("other", None, None),
            unstick("h", Some("old"), None),
            unstick("h", Some("a"), Some("a")),
            Granted("b"),
            unstick("h", None, None),
            release("b"),
            released("b"),
        ],
    },
    Case {
        name: "3/held-by-name",
        duty: "An `n` is refused if its name holds the key on arrival, or comes to hold it.",
        steps: &[
            Claim("a", NAMED),
            Granted("a"),
            Claim(
                "b",
                Ask {
                    on: 2,
                    wait_s: 10,
                    ..NAMED
                },
            ),
            Queued("b"),
            convert("a", Some("a")),
            Denied("b", HeldByName),
            Claim("c", NAMED),
            Denied("c", HeldByName),
            unstick("h", None, Some("a")),
        ],
    },
    Case {
        name: "3/one-permit-for-a-name",
        duty: "The convert of a name's second grant releases it, and returns the first token.",
        steps: &[
            Claim("a", Ask { limit: 2, ..NAMED }),
            Granted("a"),
            Claim("b", Ask { limit: 2, ..NAMED }),
            Granted("b"),
            convert("a", Some("a")),
            convert("b", Some("a")),
            Claim("c", Ask { limit: 2, ..NOW }),
            Granted("c"),
            release("c"),
            released("c"),
            unstick("h", None, Some("a")),
        ],
    },
    Case {
        name: "3/run",
        duty: "Only a finish records a run. It releases the key, and may be repeated.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Run("a", Begin, Record::None),
            release("a"),
            released("a"),
            Claim("b", NOW),
            Granted("b"),
            Run("b", Begin, Record::None),
            Run("b", Finish, Record::By("b")),
            Run("b", Finish, Record::By("b")),
            Claim("c", NOW),
            Granted("c"),
            Run("c", Begin, Record::By("b")),
            release("c"),
            released("c"),
        ],
    },
    Case {
        name: "3/run-at-most-once",
        duty: "Step 2 records the run at once, for every claim but its own.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Run("a", BeginAtMostOnce, Record::None),
            Run("a", BeginAtMostOnce, Record::None),
            release("a"),
            released("a"),
            Claim("b", NOW),
            Granted("b"),
            Run("b", BeginAtMostOnce, Record::By("a")),
            release("b"),
            released("b"),
        ],
    },
    Case {
        name: "3/run-without-its-grant",
        duty: "A runner that has lost the key cannot record its run.",
        steps: &[
            Claim("a", NOW),
            Granted("a"),
            Run("a", Begin, Record::None),
            release("a"),
            released("a"),
            Claim("b", NOW),
            Granted("b"),
            Run("a", Finish, Record::Unknown),
            Run("b", Begin, Record::None),
            release("b"),
            released("b"),
        ],
    },
    Case {
        name: "3/bad-holder",
        duty: "A name that is missing, too long or not UTF-8 is refused.",
        steps: &[
            Malformed(&[b"x", &[1; 16], b"k\n"], "bad_holder"),
            Malformed(&[b"x", &[1; 16], b"k ", &[b'h'; 65], b"\n"], "bad_holder"),
            Malformed(&[b"x", &[1; 16], b"k \xff\n"], "bad_holder"),
        ],
    },
];
