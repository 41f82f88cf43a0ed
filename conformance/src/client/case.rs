//! The words in which a case is written.
//!
//! A call is one acquire and what follows it. Cases name calls by letters and nodes by numbers from
//! 1 on. A call's lock has the name of the call unless the case says otherwise.

use serde::Deserialize;
use serde_json::{Value, json};
use wire::{Cause, Level};

use super::sticky_words::{Frame, Task, Verdict, WAIT_S, with_fields};
use crate::frames::Pairs;

/// The address of a leader that no client is given. The name never resolves.
pub(super) const UNLISTED_LEADER: &str = "leader.invalid:5225";

/// The lease of a [`Step::Campaign`], and of a [`Step::Block`] that is given none.
pub(super) const DEFAULT_LEASE_S: u8 = 30;

/// One situation, and the steps that bring it about.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The name by which a user picks the case.
    pub name: &'static str,
    /// The client's duty, in one sentence.
    pub duty: &'static str,
    /// The role of each node at the start.
    pub(super) nodes: &'static [Role],
    pub(super) steps: &'static [Step],
}

impl Case {
    /// Returns the level that the client needs.
    pub(super) fn level(&self) -> Level {
        crate::result::level_of(self.name)
    }

    /// Returns true if the adapter gets an instruction with this `do`.
    pub fn uses(&self, instruction: &str) -> bool {
        let mut instructions = self.steps.iter().filter_map(Step::instruction);
        instructions.any(|sent| sent["do"] == instruction)
    }
}

/// How a node answers a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Server {
    /// Like any other release: it predates level 2.
    Old,
    /// With `H` and level 1: its cluster has not switched to the new formats.
    Upgrading,
    /// With `H` and level 2.
    Level2,
    /// With `H` and level 3.
    Level3,
    /// With `H` and level 4.
    Level4,
    /// With `H` and level 5.
    Future,
}

/// A sign of life that a client gives repeatedly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    /// A new connection to any node.
    Dial,
    /// Any frame, `p` included.
    Request,
    Ping,
}

/// A kind of request, for steps that change how it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Op {
    Hello,
    Acquire,
    /// `R`, or `w` with a token.
    Release,
    Renew,
    /// `w` with token 0.
    Withdraw,
    Watch,
}

/// The options of an acquire.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    /// True if the call is to last until the wait in its frame has expired.
    pub(super) await_answer: bool,
    pub(super) label: &'static str,
    pub(super) limit: u16,
    pub(super) retry: bool,
    /// True for automatic renewal.
    pub(super) renew: bool,
    pub(super) max_hold_s: Option<u8>,
}

/// The options of an acquire that names none.
pub(super) const PLAIN: Options = Options {
    await_answer: false,
    label: "",
    limit: 1,
    retry: false,
    renew: false,
    max_hold_s: None,
};

impl Options {
    /// Returns true if an `A` cannot stand in for the acquire.
    pub(super) fn needs_level_2(&self) -> bool {
        self.renew || self.limit > 1
    }
}

/// The options of a scoped form. Only those that are set are sent to the adapter.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockOptions {
    pub(super) lease_s: Option<u8>,
    pub(super) renew: bool,
    pub(super) work_budget_s: Option<u8>,
}

/// The behaviour of a node.
///
/// A node that serves leaves acquires to the steps, and answers all other requests by itself. Every
/// other node refuses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It serves and never speaks of leaders.
    Single,
    /// It serves and announces itself.
    Leads,
    /// It announces this node, and refuses with `M`.
    Follows(usize),
    /// The same, for a leader at [`UNLISTED_LEADER`].
    FollowsUnlisted,
    /// It refuses with `E no_leader`.
    Leaderless,
    /// It refuses with `E not_active`.
    Inactive,
    /// It sends `E not_active` behind its challenge, and closes.
    Stopping,
    /// It takes connections and says nothing.
    Silent,
    /// It accepts another auth token than the client's.
    OtherToken,
    /// It closes every connection.
    Dead,
}

impl Role {
    /// Returns whether acquires are answered by steps.
    pub(super) fn serves(self) -> bool {
        matches!(self, Self::Single | Self::Leads)
    }
}

/// One step of a case. Those that await something end when it has happened.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// The client is told to acquire a lock.
    Acquire {
        call: &'static str,
        key: &'static str,
        /// `None` waits without end.
        wait_s: Option<u16>,
        lease_s: u8,
        options: Options,
    },
    /// The client is told to acquire several locks. Each key also names a call of its own, for the
    /// steps about frames.
    AcquireAll {
        call: &'static str,
        keys: &'static [&'static str],
        lease_s: u8,
    },
    /// The client is told to enter a scoped form, and to stay there until a release or a loss.
    Block(&'static str, BlockOptions),
    /// The client is told to win an election.
    Campaign(&'static str),
    /// The client is told to resign, from outside the leader's work.
    Resign(&'static str),
    /// The client is told to watch the key that has the name of the call.
    Watch(&'static str),
    /// The client is told to renew the call's grant once.
    Renew(&'static str),
    /// The client is asked how much is left of the call's lease.
    AskRemaining(&'static str),
    /// The client is told to release a token under this key, without a ticket.
    ReleaseToken {
        call: &'static str,
        key: &'static str,
    },
    /// The adapter's input ends, so it closes the client while the case continues.
    Close,
    /// The adapter is told to close the client, and keeps reporting.
    CloseClient,
    /// The client is told to withdraw a call.
    Cancel(&'static str),
    /// The client is told to release the call's grant.
    Release(&'static str),
    /// Awaits the call's acquire at this node.
    Asked { call: &'static str, node: usize },
    /// The same, but the client need not send it: then the case has passed after this time.
    MayAsk {
        call: &'static str,
        node: usize,
        ms: u64,
    },
    /// The same, but the call may fail with `old_server` instead: then the case has passed.
    AskedUnlessOld { call: &'static str, node: usize },
    /// Awaits a hello at any node.
    Greeted,
    /// No node has refused more hellos than this.
    HellosRefusedAtMost(usize),
    /// Awaits a withdrawal of the call's claim at this node.
    Withdrawing { call: &'static str, node: usize },
    /// Awaits the next renewal of the call's grant at this node.
    Renewing { call: &'static str, node: usize },
    /// The call's grant is no older than this.
    GrantedWithin { call: &'static str, ms: u64 },
    /// Awaits a watch at this node that waits for the next change of the call's key.
    Watching { call: &'static str, node: usize },
    /// The same, but the client need not send it: then the case has passed after this time.
    MayWatch {
        call: &'static str,
        node: usize,
        ms: u64,
    },
    /// Awaits that the call reports the current holders of its key.
    Shows(&'static str),
    /// The newest acquire of the call asked for no longer wait than this.
    WaitLeft { call: &'static str, seconds_max: u8 },
    /// The newest acquire of a run asked for a lease of this many seconds.
    LeaseIs(&'static str, u8),
    /// Awaits a release of the call's grant at this node.
    Releasing { call: &'static str, node: usize },
    /// Awaits one of these outcomes of the call.
    Says {
        call: &'static str,
        any_of: &'static [Outcome],
    },
    /// The outcome before this step gave a reason with these words.
    Reason(&'static str),
    /// The outcome before this step reported at least this much of the lease.
    RemainingAtLeast { ms: u64 },
    /// Awaits that the call's grant is released or withdrawn. At level 1 the client may close its
    /// connection instead.
    GivenBack(&'static str),
    /// Awaits a release (a probe will do) on the connection of an acquire that is this old.
    Probed { call: &'static str, after_s: u64 },
    /// Sends answers, in one write for each connection.
    Answer(&'static [Answer]),
    /// The same, with a pause after each byte.
    AnswerInPieces(&'static [Answer]),
    /// These requests are executed, and their answers are kept back. A withdrawal then finds its
    /// acquire already being granted.
    Hold(Op),
    /// Sends the answers that were kept back, and keeps none back any more.
    AnswerHeld,
    /// From now on these requests get `b` with this cause.
    Deny(Op, Cause),
    /// The identity's maximum hold ends the call's grant this long after it was sent.
    MaxHold { call: &'static str, ms: u64 },
    /// From now on watches see these holders of a key, whatever was granted: `count` of them, with
    /// tokens from `first_token` on.
    Holders {
        key: &'static str,
        first_token: u64,
        count: u16,
    },
    /// The waits of all watches expire.
    ExpireWatches,
    /// A node becomes another kind of server, and announces a higher level where it got a hello.
    Runs(usize, Server),
    /// The current connections to a node stay open, but it neither reads nor answers on them. Only
    /// the answers of steps still get through.
    Freeze(usize),
    /// The call's grant ends, as if its lease were over or another client had released it.
    EndGrant(&'static str),
    /// The node leads from now on, and all others that are alive follow it.
    Elect(usize),
    /// The role of a node changes. One that dies is not done before the client has closed its
    /// connections.
    Become(usize, Role),
    /// Lets time pass, but only until the client ends its side of the call's connection. An answer
    /// in the next step still reaches a client that keeps reading, like one that was in flight.
    InFlight { call: &'static str, ms: u64 },
    /// Lets time pass until the wait in the call's frame has only this much left.
    UntilWaitEnds { call: &'static str, ms_before: u64 },
    /// Lets time pass until the wall clock is this far into a second.
    UntilWallClock { ms: u32 },
    /// Starts the time that the next four steps judge.
    Mark,
    /// The mark is at least this old.
    NotBefore { ms: u64 },
    /// The mark is no older than this.
    Within { ms: u64 },
    /// Since the mark, no more than so many milliseconds have passed without this sign.
    Every(Sign, u64),
    /// No `p` has come since the mark.
    NoPing,
    /// No release of the call's grant has come.
    NotReleased(&'static str),
    /// The client is told to make a sticky call or a run.
    Sticky(&'static str, Task),
    /// Awaits the call's next `s`, `x` or `u`. It must be this one, at this node.
    Sends(&'static str, Frame, usize),
    /// Awaits that a run is left to the next caller: by a release, or by a finish with `retry`,
    /// which is answered.
    LeavesRun(&'static str),
    /// Answers the request that was awaited.
    Replies(&'static str, Verdict),
    /// The call has sent no `s`, `x` or `u`, and reported nothing, that no step has awaited.
    Idle(&'static str),
    /// From now on, the reply to a request with attributes has these.
    Attach(Pairs),
    /// The newest `u` had at least these attributes.
    Carried(Pairs),
    /// The newest `u` had a `tick`, and a `now` from the time of this call.
    CarriedClock(&'static str),
    /// The outcome before this step reported this slot.
    Slot(Option<u16>),
    /// Lets time pass.
    Pause { ms: u64 },
}

impl Step {
    /// Returns the line for the adapter, if this step is an instruction.
    pub(super) fn instruction(&self) -> Option<Value> {
        let simple = |call: &str, what: &str| json!({ "call": call, "do": what });
        let instruction = match *self {
            Self::Acquire {
                call,
                key,
                wait_s,
                lease_s,
                options,
            } => {
                let mut acquire = json!({
                    "call": call, "do": "acquire", "key": key, "wait_s": wait_s, "lease_s": lease_s,
                });
                let fields = [
                    ("await_answer", options.await_answer, json!(true)),
                    ("label", !options.label.is_empty(), json!(options.label)),
                    ("limit", options.limit != 1, json!(options.limit)),
                    ("retry", options.retry, json!(true)),
                    ("renew", options.renew, json!(true)),
                    (
                        "max_hold_s",
                        options.max_hold_s.is_some(),
                        json!(options.max_hold_s),
                    ),
                ];
                for (name, _, value) in fields.into_iter().filter(|(_, is_set, _)| *is_set) {
                    acquire[name] = value;
                }
                acquire
            }
            Self::AcquireAll {
                call,
                keys,
                lease_s,
            } => json!({
                "call": call, "do": "acquire_all", "keys": keys,
                "wait_s": WAIT_S, "lease_s": lease_s,
            }),
            Self::Block(call, options) => with_fields(
                json!({ "call": call, "do": "block", "key": call, "wait_s": WAIT_S }),
                &json!({
                    "lease_s": options.lease_s, "renew": options.renew,
                    "work_budget_s": options.work_budget_s,
                }),
            ),
            Self::Campaign(call) => {
                json!({ "call": call, "do": "elect", "key": call, "lease_s": DEFAULT_LEASE_S })
            }
            Self::Resign(call) => simple(call, "resign"),
            Self::CloseClient => simple("close", "close"),
            Self::ReleaseToken { call, key } => {
                json!({ "call": call, "do": "release_token", "key": key, "token": "7" })
            }
            Self::Watch(call) => json!({ "call": call, "do": "watch", "key": call }),
            Self::Sticky(call, task) => task.instruction(call),
            Self::Cancel(call) => simple(call, "cancel"),
            Self::Release(call) => simple(call, "release"),
            Self::Renew(call) => simple(call, "renew"),
            Self::AskRemaining(call) => simple(call, "remaining"),
            _ => return None,
        };
        Some(instruction)
    }
}

/// Something that a node sends on the connection of a call.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    /// `A` or `g` with this token.
    Grant(&'static str, u64),
    /// `g` with a `waited_ms` of 0: it was decided at once, and was in flight until now.
    DelayedGrant(&'static str, u64),
    /// `g` for the attempt before the newest one, on the connection of that attempt.
    OlderGrant(&'static str, u64),
    /// `T`.
    WaitOver(&'static str),
    /// `B`, or `b` for a limit.
    Busy(&'static str),
    /// `b` with this cause.
    Refuse(&'static str, Cause),
    /// `L` with the address of this node.
    News(&'static str, usize),
    /// `E` with this reason; then the node closes the connection.
    Error(&'static str, &'static str),
    /// These bytes, whatever they are.
    Raw(&'static str, &'static [u8]),
}

/// An outcome of a call, as the client reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// The lock is held.
    Granted,
    /// Others held the lock until the wait was over.
    TimedOut,
    /// The server is at a limit.
    Busy,
    /// The lock was not acquired, for any other reason.
    Refused,
    /// It is unknown whether the request was executed.
    Indeterminate,
    /// The call was withdrawn.
    Cancelled,
    /// The release ended the grant.
    Released,
    /// The grant had ended before the release.
    NotCurrent,
    /// The lease is over, and the lock was not released before.
    Lost,
    /// The identity may not make this request.
    Forbidden,
    /// The call needs a level that the leader lacks.
    OldServer,
    /// A manual renewal extended the lease.
    Renewed,
    /// A manual renewal failed.
    NotRenewed,
    /// This much is left of the lease.
    Remaining,
    /// A watch delivered a list of holders.
    Holders,
    /// The work of a run has started.
    Working,
    /// The work succeeded, and the run is recorded.
    Ran,
    /// The work's own error was passed on.
    Failed,
    /// The run had a record.
    Skipped,
    /// The work was done, and the finish failed.
    NotRecorded,
    /// The client can't do what it was told.
    Unsupported,
}
