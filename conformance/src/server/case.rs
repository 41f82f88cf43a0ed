//! The words in which a case for a server is written.
//!
//! A call is one acquire and what follows it. Cases name calls by letters and connections by
//! numbers. A connection is opened by the first step that uses it.

use wire::{Cause, Level, RunStep};

use crate::frames::Pairs;

/// One situation, and the steps that bring it about.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The name by which a user picks the case.
    pub name: &'static str,
    /// The server's duty, in one sentence.
    pub duty: &'static str,
    pub(super) steps: &'static [Step],
}

impl Case {
    /// Returns the level that the server must offer. Above 1, connections start with a hello.
    pub(super) fn level(&self) -> Level {
        crate::result::level_of(self.name)
    }
}

/// The fields of an `a` or an `n`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ask {
    pub(super) on: usize,
    pub(super) key: &'static str,
    pub(super) wait_s: u8,
    pub(super) lease_s: u8,
    pub(super) limit: u16,
    pub(super) label: &'static str,
    /// The earlier call whose claim it repeats, and its attempt. A new claim starts at attempt 1.
    pub(super) repeats: Option<(&'static str, u32)>,
    /// The name, which makes it an `n`.
    pub(super) holder: Option<&'static str>,
}

/// The fields of an `s`.
#[derive(Clone, Copy, Debug)]
pub(super) struct StickAsk {
    pub(super) holder: &'static str,
    pub(super) lease_s: u8,
    /// The call whose token and claim it carries.
    pub(super) converts: Option<&'static str>,
}

/// The record that the answer to a `u` reports.
#[derive(Clone, Copy, Debug)]
pub(super) enum Record {
    None,
    /// The record that this call wrote.
    By(&'static str),
    /// Nothing: the answer is `b ended`.
    Unknown,
}

/// One step of a case. Each that names an answer awaits it on its connection: as the next one at
/// level 1, and by its owner at level 2.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Asks for a lock.
    Acquire {
        call: &'static str,
        on: usize,
        key: &'static str,
        wait_s: u8,
        lease_s: u8,
    },
    /// Releases the call's grant, on any connection.
    Release { call: &'static str, on: usize },
    /// The call's acquire is granted.
    Granted(&'static str),
    /// The call's wait is over: others hold the lock.
    WaitOver(&'static str),
    /// The call's release ended its grant.
    Released { call: &'static str, on: usize },
    /// The call's grant had ended before the release.
    NotCurrent { call: &'static str, on: usize },
    /// Sends the requests of the next steps together, until [`Self::Flush`].
    Collect,
    /// Sends what was collected, in one write for each connection.
    Flush,
    /// The same, byte by byte.
    FlushInPieces,
    /// Sends these bytes.
    Raw { on: usize, bytes: &'static [u8] },
    /// Sends a wrong proof of the auth token on a new connection.
    WrongProof { on: usize },
    /// Ends the input of the server, and goes on reading.
    EndInput { on: usize },
    /// The server gives this reason and closes the connection.
    Refused { on: usize, reason: &'static str },
    /// Closes a connection.
    HangUp { on: usize },
    /// From here on connections lead to a node that follows, if there is one.
    Follower,
    /// The server names the leader instead of an answer.
    Moved { on: usize },
    /// Opens a connection without a hello.
    Ungreeted { on: usize },
    /// Sends a hello, and awaits at least the level of the case.
    Hello { on: usize },
    /// Asks for a lock under a claim. Each attempt is a call of its own.
    Claim(&'static str, Ask),
    /// Repeats the call's request and awaits `b repeated`, which shows that it has been queued.
    Queued(&'static str),
    /// The call's acquire gets `b` with this cause.
    Denied(&'static str, Cause),
    /// The call's grant reported at least this `waited_ms`.
    Waited { call: &'static str, ms_min: u32 },
    /// Renews the grant of one call under the claim of another or the same, and awaits `k` if it
    /// `is_current`, else `b ended`.
    Renew {
        call: &'static str,
        claim_of: &'static str,
        lease_s: u8,
        is_current: bool,
    },
    /// Withdraws the call's claim, with the token of a call or with 0, and awaits `d`.
    Withdraw {
        call: &'static str,
        token_of: Option<&'static str>,
        released: bool,
    },
    /// Sends an acquire and its withdrawal in one write, and awaits both answers in any order.
    ClaimAndWithdraw(&'static str, Ask),
    /// Watches the key `k`, with the version of the last `h` or else 0.
    Watch { on: usize, wait_s: u8 },
    /// The watch is answered with the grants of these calls.
    Holders(&'static [&'static str]),
    /// Sends a frame with these parts on a new connection. It is refused with this reason.
    Malformed(&'static [&'static [u8]], &'static str),
    /// Sends a `p`.
    Ping { on: usize },
    /// The call's acquire gets `b silent`, and not before the server may send that.
    Silenced(&'static str),
    /// Sends an `s`, and awaits `S` with the token of this call, or else `b ended`.
    Stick(StickAsk, Option<&'static str>),
    /// Sends an `x`, and awaits `d 1` if it `ends` the grant of a call, or else `d 0`.
    Unstick {
        holder: &'static str,
        token_of: Option<&'static str>,
        ends: Option<&'static str>,
    },
    /// Sends a `u` under the call's grant, and awaits its answer.
    Run(&'static str, RunStep, Record),
    /// The next request has these attributes.
    With(Pairs),
    /// The answer that was awaited last had at least these attributes.
    Carried(Pairs),
    /// Its `message` had these words.
    Message(&'static str),
    /// Lets time pass.
    Pause { ms: u64 },
}
