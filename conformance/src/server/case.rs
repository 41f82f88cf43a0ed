//! The words in which a case for a server is written.
//!
//! A call is one acquire and what follows it. Cases name calls by letters and connections by
//! numbers. A connection is opened by the first step that uses it.

/// One situation, and the steps that bring it about.
#[derive(Debug)]
pub struct Case {
    /// The name by which a user picks the case.
    pub name: &'static str,
    /// The server's duty, in one sentence.
    pub duty: &'static str,
    pub(super) steps: &'static [Step],
}

/// One step of a case. Each that names an answer awaits it as the next one on its connection.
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
}
