//! How the official clients keep a lock while its work runs, and tell the work before they let go.
//!
//! The protocol only recommends this, so these cases run on request. A call's acquire must have the
//! lease of its block.

use super::case::Answer::{Grant, WaitOver};
use super::case::Outcome::{Granted, Lost, Released, TimedOut};
use super::case::Role::Single;
use super::case::Server::Old;
use super::case::Step::{
    Answer, AnswerHeld, Block, Campaign, GrantedWithin, Hold, Mark, NotBefore, Release, Resign,
    Runs,
};
use super::case::{BlockOptions, Case, Op};
use super::level2::words::{acquire, asked, pause, releasing, renewing, says};

const NO_OPTIONS: BlockOptions = BlockOptions {
    lease_s: None,
    renew: false,
    work_budget_s: None,
};

const fn lease(seconds: u8) -> BlockOptions {
    BlockOptions {
        lease_s: Some(seconds),
        ..NO_OPTIONS
    }
}

const fn renewed(seconds: u8, work_budget_s: Option<u8>) -> BlockOptions {
    BlockOptions {
        renew: true,
        work_budget_s,
        ..lease(seconds)
    }
}

pub(super) const CASES: &[Case] = &[
    Case {
        name: "3/block-renews",
        duty: "A block without options has a lease of 30 s, and renews it.",
        nodes: &[Single],
        steps: &[
            Block("a", NO_OPTIONS),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            renewing("a", 1),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "3/block-with-a-lease",
        duty: "A block that is given only a lease renews that lease, and so outlasts it.",
        nodes: &[Single],
        steps: &[
            Block("a", lease(6)),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            renewing("a", 1),
            pause(6000),
            Release("a"),
            says("a", &[Released]),
        ],
    },
    Case {
        name: "3/block-at-level-1",
        duty: "A block that does not ask for renewal gets a plain lease from a server that cannot \
               renew.",
        nodes: &[Single],
        steps: &[
            Runs(1, Old),
            Block("a", NO_OPTIONS),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Release("a"),
            says("a", &[Released]),
            Block("b", lease(60)),
            asked("b", 1),
            Answer(&[Grant("b", 8)]),
            says("b", &[Granted]),
            Release("b"),
            says("b", &[Released]),
        ],
    },
    Case {
        name: "3/default-budget",
        duty: "With renewal and no work budget, the lost signal is a third of the lease early.",
        nodes: &[Single],
        steps: &[
            Hold(Op::Renew),
            Mark,
            Block("a", renewed(6, None)),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            says("a", &[Lost]),
            NotBefore { ms: 4000 },
            GrantedWithin {
                call: "a",
                ms: 5500,
            },
        ],
    },
    Case {
        name: "3/budget-of-zero",
        duty: "With an explicit work budget of 0, the lost signal comes at the deadline.",
        nodes: &[Single],
        steps: &[
            // The time that the adapter takes to start would hide an early signal.
            acquire("b", 60, 30),
            asked("b", 1),
            Answer(&[WaitOver("b")]),
            says("b", &[TimedOut]),
            Hold(Op::Renew),
            Mark,
            Block("a", renewed(3, Some(0))),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            says("a", &[Lost]),
            NotBefore { ms: 3000 },
        ],
    },
    Case {
        name: "3/resign",
        duty: "Resigning fires the lost signal of the work, before the release is answered.",
        nodes: &[Single],
        steps: &[
            Campaign("a"),
            asked("a", 1),
            Answer(&[Grant("a", 7)]),
            says("a", &[Granted]),
            Hold(Op::Release),
            Resign("a"),
            says("a", &[Lost]),
            releasing("a", 1),
            AnswerHeld,
            says("a", &[Released]),
        ],
    },
];
