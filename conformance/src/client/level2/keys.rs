//! Cases about a call for several keys.

use super::words::{asked, pause, releasing, renewing, says, withdrawing};
use crate::client::case::Answer::{Grant, WaitOver};
use crate::client::case::Case;
use crate::client::case::Outcome::{Cancelled, Granted, Lost, Released, TimedOut};
use crate::client::case::Role::Single;
use crate::client::case::Step::{
    AcquireAll, Answer, Cancel, EndGrant, Release, RemainingAtLeast, WaitLeft,
};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "2/several-keys",
        duty: "Keys are acquired once each, in the order of their bytes, and released together.",
        nodes: &[Single],
        steps: &[
            // In UTF-16 the key outside the first plane would come before the tilde.
            AcquireAll {
                call: "all",
                keys: &["🔑", "a", "～", "Z", "a"],
                lease_s: 30,
            },
            asked("Z", 1),
            Answer(&[Grant("Z", 7)]),
            asked("a", 1),
            Answer(&[Grant("a", 8)]),
            asked("～", 1),
            Answer(&[Grant("～", 9)]),
            asked("🔑", 1),
            Answer(&[Grant("🔑", 10)]),
            says("all", &[Granted]),
            Release("all"),
            says("all", &[Released]),
        ],
    },
    Case {
        name: "2/several-keys-failure",
        duty: "All keys share one deadline, and a failure releases those that are held.",
        nodes: &[Single],
        steps: &[
            AcquireAll {
                call: "all",
                keys: &["y", "x"],
                lease_s: 30,
            },
            asked("x", 1),
            pause(1200),
            Answer(&[Grant("x", 7)]),
            asked("y", 1),
            WaitLeft {
                call: "y",
                seconds_max: 59,
            },
            Answer(&[WaitOver("y")]),
            says("all", &[TimedOut]),
            releasing("x", 1),
        ],
    },
    Case {
        name: "2/several-keys-cancelled",
        duty: "A cancelled call releases the keys that it holds, and withdraws the next.",
        nodes: &[Single],
        steps: &[
            AcquireAll {
                call: "all",
                keys: &["y", "x"],
                lease_s: 30,
            },
            asked("x", 1),
            Answer(&[Grant("x", 7)]),
            asked("y", 1),
            Cancel("all"),
            says("all", &[Cancelled]),
            releasing("x", 1),
            withdrawing("y", 1),
        ],
    },
    Case {
        name: "2/several-keys-renewed",
        duty: "Earlier keys are renewed during the wait for a later one.",
        nodes: &[Single],
        steps: &[
            AcquireAll {
                call: "all",
                keys: &["y", "x"],
                lease_s: 3,
            },
            asked("x", 1),
            Answer(&[Grant("x", 7)]),
            asked("y", 1),
            renewing("x", 1),
            pause(2500),
            Answer(&[Grant("y", 8)]),
            says("all", &[Granted]),
            RemainingAtLeast { ms: 1 },
            EndGrant("x"),
            // At the end of the lease, or at the next renewal.
            says("all", &[Lost]),
        ],
    },
];
