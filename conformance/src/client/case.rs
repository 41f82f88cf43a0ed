//! The words in which a case is written.
//!
//! A call is one acquire and what follows it. Cases name calls by letters and nodes by numbers from
//! 1 on. A call's lock has the name of the call unless the case says otherwise.

use serde::Deserialize;

/// The address of a leader that no client is given. The name never resolves.
pub(super) const UNLISTED_LEADER: &str = "leader.invalid:5225";

/// One situation, and the steps that bring it about.
#[derive(Debug)]
pub struct Case {
    /// The name by which a user picks the case.
    pub name: &'static str,
    /// The client's duty, in one sentence.
    pub duty: &'static str,
    /// The role of each node at the start.
    pub(super) nodes: &'static [Role],
    pub(super) steps: &'static [Step],
}

/// The behaviour of a node.
///
/// Every node answers releases, and the probes among them, by itself. An acquire is answered by a
/// step if the node serves; every other node refuses it.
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
        wait_s: u8,
        lease_s: u8,
        /// True if the call is to last until the wait in its frame has expired.
        await_answer: bool,
    },
    /// The client is told to release a token under this key, without a ticket.
    ReleaseToken {
        call: &'static str,
        key: &'static str,
    },
    /// The adapter's input ends, so it closes the client while the case continues.
    Close,
    /// The client is told to withdraw a call.
    Cancel(&'static str),
    /// The client is told to release the call's grant.
    Release(&'static str),
    /// Awaits the call's acquire at this node.
    Asked { call: &'static str, node: usize },
    /// The newest acquire of the call asked for no longer wait than this.
    WaitLeft { call: &'static str, seconds_max: u8 },
    /// Awaits a release of the call's grant at this node.
    Releasing { call: &'static str, node: usize },
    /// Awaits one of these outcomes of the call.
    Says {
        call: &'static str,
        any_of: &'static [Outcome],
    },
    /// The outcome before this step gave a reason with these words.
    Reason(&'static str),
    /// Awaits that the call's grant is released, or that the client closes its connection.
    GivenBack(&'static str),
    /// Awaits a release (a probe will do) on the connection of an acquire that is this old.
    Probed { call: &'static str, after_s: u64 },
    /// Sends answers, in one write for each connection.
    Answer(&'static [Answer]),
    /// The same, with a pause after each byte.
    AnswerInPieces(&'static [Answer]),
    /// Releases are executed, and their answers are kept back.
    HoldReleases,
    /// Sends the answers that were kept back, and keeps none back any more.
    AnswerReleases,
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
    /// Lets time pass.
    Pause { ms: u64 },
}

/// Something that a node sends on the connection of a call.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    /// `A` with this token.
    Grant(&'static str, u64),
    /// `T`.
    WaitOver(&'static str),
    /// `B`.
    Busy(&'static str),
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
    /// The client can't do what it was told.
    Unsupported,
}
