//! How the official clients deal with a single server among several addresses.
//!
//! Such servers share no locks, so two of them would each grant the same key. The protocol only
//! recommends the refusal, so these cases run on request. Every other case with one node checks
//! that a single server is accepted as the only address.

use super::case::Answer::{Grant, WaitOver};
use super::case::Case;
use super::case::Outcome::{Granted, Refused};
use super::case::Role::{Dead, Leaderless, Single};
use super::case::Server::Old;
use super::case::Step::{Answer, Elect, Reason, Runs};
use super::level2::words::{acquire, asked, releasing, retry_for, says};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "3/single-server-grants",
        duty: "With several addresses, a grant without an `L` is released, and the call fails.",
        nodes: &[Single, Dead],
        steps: &[
            retry_for("a", Some(60)),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Refused]),
            Reason("single server"),
            releasing("a", 1),
        ],
    },
    Case {
        name: "3/single-server-at-level-1",
        duty: "With several addresses, an `A` without an `L` is released, and the call fails.",
        nodes: &[Single, Dead],
        steps: &[
            Runs(1, Old),
            acquire("a", 60, 30),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Refused]),
            Reason("single server"),
            releasing("a", 1),
        ],
    },
    Case {
        name: "3/single-server-times-out",
        duty: "With several addresses, a `T` without an `L` is no timeout, and ends the retries.",
        nodes: &[Single, Dead],
        steps: &[
            retry_for("a", None),
            asked("a", 1),
            Answer(&[WaitOver("a")]),
            says("a", &[Refused]),
            Reason("single server"),
        ],
    },
    Case {
        name: "3/election-is-no-single-server",
        duty: "Nodes that announce no leader during an election are not taken for single servers.",
        nodes: &[Leaderless, Leaderless],
        steps: &[
            acquire("a", 60, 30),
            // This shows that the adapter has started, and has had time to see the nodes.
            acquire("b", 1, 30),
            says("b", &[Refused]),
            Elect(2),
            asked("a", 2),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
        ],
    },
];
