//! The cases for sticky locks and runs, which need level 3.

use wire::{Cause, Cause::Ended, Cause::HeldByName, Cause::StickyLimit};

use super::case::Answer::{Grant, Refuse};
use super::case::Outcome::{
    Busy, Cancelled, Failed, Forbidden, Granted, Lost, NotCurrent, NotRecorded, OldServer, Ran,
    Released, Skipped, Working,
};
use super::case::Role::{Dead, Follows, Leads, Single};
use super::case::Server::Level2;
use super::case::Step::{
    Answer, AnswerHeld, Become, Cancel, Elect, Hold, Idle, LeavesRun, Replies, Runs, Sends, Sticky,
};
use super::case::{Case, Op, Step};
use super::level2::words::{asked, pause, releasing, says, withdrawing};
use super::once_options::{BY_ID, OnceOptions};
use super::sticky_words::Frame::{
    Begin, BeginAtMostOnce, ByName, Convert, Finish, LookUp, Unstick,
};
use super::sticky_words::Verdict::{Denied, Holds, NoRecord, Recorded, Unstuck};
use super::sticky_words::{Task, Verdict, WAIT_S};

const TWO_HOURS: Task = Task::Acquire {
    lease_s: Some(7200),
};

const ONCE: Task = once(false, false, false);

pub(super) const fn once(at_most_once: bool, retry_failed: bool, fails: bool) -> Task {
    Task::Once(OnceOptions {
        wait_s: Some(WAIT_S),
        at_most_once,
        retry_failed,
        fails,
        ..BY_ID
    })
}

pub(super) const fn holds(token: u64) -> Verdict {
    Holds {
        token,
        left_ms: Some(7_200_000),
    }
}

const fn grant() -> Step {
    Answer(&[Grant("a", 7)])
}

pub(super) const CASES: &[Case] = &[
    Case {
        name: "3/sticky-convert",
        duty: "A short grant is converted before the call returns. The lease counts from the `s`.",
        nodes: &[Single],
        steps: &[
            Sticky("a", TWO_HOURS),
            Sends("a", ByName, 1),
            Replies("a", Denied(Ended)),
            asked("a", 1),
            grant(),
            Sends("a", Convert, 1),
            pause(500),
            Idle("a"),
            Replies("a", holds(7)),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "3/sticky-repeated",
        duty: "A name that holds the key gets its token at once, also without an end.",
        nodes: &[Single],
        steps: &[
            Sticky("a", Task::Acquire { lease_s: None }),
            Sends("a", ByName, 1),
            Replies(
                "a",
                Holds {
                    token: 7,
                    left_ms: None,
                },
            ),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "3/sticky-starts-over",
        duty: "The call starts over after `b held_by_name`, and after `b ended` for its convert.",
        nodes: &[Single],
        steps: &[
            Sticky("a", TWO_HOURS),
            Sends("a", ByName, 1),
            Replies("a", Denied(Ended)),
            asked("a", 1),
            Answer(&[Refuse("a", HeldByName)]),
            Sends("a", ByName, 1),
            Replies("a", Denied(Ended)),
            asked("a", 1),
            grant(),
            Sends("a", Convert, 1),
            Replies("a", Denied(Ended)),
            Sends("a", ByName, 1),
            Replies("a", holds(9)),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "3/sticky-convert-refused",
        duty: "If the convert is refused, the short grant is withdrawn.",
        nodes: &[Single],
        steps: &[
            Sticky("a", TWO_HOURS),
            Sends("a", ByName, 1),
            Replies("a", Denied(Ended)),
            asked("a", 1),
            grant(),
            Sends("a", Convert, 1),
            Replies("a", Denied(StickyLimit)),
            releasing("a", 1),
            says("a", &[Busy]),
        ],
    },
    Case {
        name: "3/sticky-cancelled",
        duty: "A cancelled call is withdrawn, and a grant that crosses the `w` is not converted.",
        nodes: &[Single],
        steps: &[
            Hold(Op::Withdraw),
            Sticky("a", TWO_HOURS),
            Sends("a", ByName, 1),
            Replies("a", Denied(Ended)),
            asked("a", 1),
            Cancel("a"),
            withdrawing("a", 1),
            grant(),
            AnswerHeld,
            says("a", &[Cancelled]),
            pause(300),
            Idle("a"),
        ],
    },
    Case {
        name: "3/sticky-after-a-failover",
        duty: "A convert without an answer is repeated on the next leader.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            Sticky("a", TWO_HOURS),
            Sends("a", ByName, 1),
            Replies("a", Denied(Ended)),
            asked("a", 1),
            grant(),
            Sends("a", Convert, 1),
            Become(1, Dead),
            Elect(2),
            Sends("a", Convert, 2),
            Replies("a", holds(7)),
            says("a", &[Granted]),
        ],
    },
    Case {
        name: "3/sticky-renewal-and-release",
        duty: "A renewal and a release go by name, and a renewal never acquires.",
        nodes: &[Single],
        steps: &[
            Sticky(
                "a",
                Task::Renew {
                    lease_s: Some(7200),
                },
            ),
            Sends("a", ByName, 1),
            Replies("a", holds(7)),
            says("a", &[Granted]),
            Sticky("b", Task::Renew { lease_s: None }),
            Sends("b", ByName, 1),
            Replies("b", Denied(Ended)),
            says("b", &[Lost]),
            Sticky("c", Task::Release { token: None }),
            Sends("c", LookUp, 1),
            Replies("c", holds(7)),
            Sends("c", Unstick, 1),
            Replies("c", Unstuck(true)),
            says("c", &[Released]),
            Sticky("d", Task::Release { token: Some(7) }),
            Sends("d", LookUp, 1),
            Replies("d", holds(7)),
            Sends("d", Unstick, 1),
            Replies("d", Unstuck(false)),
            says("d", &[NotCurrent]),
        ],
    },
    Case {
        name: "3/sticky-release-finds-nothing",
        duty: "A release by name leaves alone a grant with another token, or of another identity.",
        nodes: &[Single],
        steps: &[
            Sticky("a", Task::Release { token: None }),
            Sends("a", LookUp, 1),
            Replies("a", Denied(Ended)),
            says("a", &[NotCurrent]),
            Sticky("b", Task::Release { token: Some(7) }),
            Sends("b", LookUp, 1),
            Replies("b", holds(9)),
            says("b", &[NotCurrent]),
            Sticky("c", Task::Release { token: None }),
            Sends("c", LookUp, 1),
            Replies("c", Denied(HeldByName)),
            says("c", &[NotCurrent]),
        ],
    },
    Case {
        name: "3/sticky-release-forbidden",
        duty: "A release by name that gets `b forbidden` fails as forbidden.",
        nodes: &[Single],
        steps: &[
            Sticky("a", Task::Release { token: Some(7) }),
            Sends("a", LookUp, 1),
            Replies("a", holds(7)),
            Sends("a", Unstick, 1),
            Replies("a", Denied(Cause::Forbidden)),
            says("a", &[Forbidden]),
        ],
    },
    Case {
        name: "3/sticky-below-level-3",
        duty: "At level 2 a sticky call or a run fails, and nothing is sent.",
        nodes: &[Single],
        steps: &[
            Runs(1, Level2),
            Sticky("a", TWO_HOURS),
            says("a", &[OldServer]),
            Sticky("b", ONCE),
            says("b", &[OldServer]),
        ],
    },
    Case {
        name: "3/once-runs",
        duty: "The work waits for the answer to the begin, and the call for that to the finish.",
        nodes: &[Single],
        steps: &[
            Sticky("a", ONCE),
            asked("a", 1),
            grant(),
            Sends("a", Begin, 1),
            pause(500),
            Idle("a"),
            Replies("a", NoRecord),
            says("a", &[Working]),
            Sends("a", Finish, 1),
            pause(500),
            Idle("a"),
            Step::NotReleased("a"),
            Replies("a", Recorded),
            says("a", &[Ran]),
        ],
    },
    Case {
        name: "3/once-skips",
        duty: "A run that has a record is skipped with its label, and the key is released.",
        nodes: &[Single],
        steps: &[
            Sticky("a", ONCE),
            asked("a", 1),
            grant(),
            Sends("a", Begin, 1),
            Replies("a", Recorded),
            releasing("a", 1),
            says("a", &[Skipped]),
        ],
    },
    Case {
        name: "3/once-begin-refused",
        duty: "If the begin is refused, the work is not done and the key is released.",
        nodes: &[Single],
        steps: &[
            Sticky("a", ONCE),
            asked("a", 1),
            grant(),
            Sends("a", Begin, 1),
            Replies("a", Denied(Cause::Forbidden)),
            releasing("a", 1),
            says("a", &[Forbidden]),
        ],
    },
    Case {
        name: "3/once-after-a-failover",
        duty: "A finish without an answer is repeated on the next leader, and the work is not.",
        nodes: &[Leads, Follows(1), Follows(1)],
        steps: &[
            Sticky("a", once(true, false, false)),
            asked("a", 1),
            grant(),
            Sends("a", BeginAtMostOnce, 1),
            Replies("a", NoRecord),
            says("a", &[Working]),
            Sends("a", Finish, 1),
            Become(1, Dead),
            Elect(2),
            Sends("a", Finish, 2),
            Replies("a", Recorded),
            says("a", &[Ran]),
        ],
    },
    Case {
        name: "3/once-fails",
        duty: "Work that fails is recorded, unless it is to be retried.",
        nodes: &[Single],
        steps: &[
            Sticky("a", once(false, false, true)),
            asked("a", 1),
            grant(),
            Sends("a", Begin, 1),
            Replies("a", NoRecord),
            says("a", &[Working]),
            Sends("a", Finish, 1),
            Replies("a", Recorded),
            says("a", &[Failed]),
            Sticky("b", once(false, true, true)),
            asked("b", 1),
            Answer(&[Grant("b", 8)]),
            Sends("b", Begin, 1),
            Replies("b", NoRecord),
            says("b", &[Working]),
            LeavesRun("b"),
            says("b", &[Failed]),
            Idle("b"),
        ],
    },
    Case {
        name: "3/once-not-recorded",
        duty: "After a refused finish the caller learns that the work was done but not recorded.",
        nodes: &[Single],
        steps: &[
            Sticky("a", ONCE),
            asked("a", 1),
            grant(),
            Sends("a", Begin, 1),
            Replies("a", NoRecord),
            says("a", &[Working]),
            Sends("a", Finish, 1),
            Replies("a", Denied(Ended)),
            says("a", &[NotRecorded]),
        ],
    },
];
