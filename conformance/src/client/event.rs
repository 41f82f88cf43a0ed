//! The events that the engine is told, the actions that it asks for, and the failure of a case.

use std::fmt::Display;
use std::time::Duration;

/// The length at which a line of the record is cut. A list of holders can have 140 KB.
const LINE_CHARS_MAX: usize = 1000;

/// The number of a connection; no two of a case have the same.
pub(super) type SessionId = u64;

/// Something that the client or its process did.
#[derive(Debug)]
pub(super) enum Event {
    /// A connection to a node was made.
    Connected { session: SessionId, node: usize },
    /// Bytes came on a connection.
    Received { session: SessionId, bytes: Vec<u8> },
    /// The client closed a connection.
    Disconnected(SessionId),
    /// The client wrote a line to its standard output.
    Said(String),
    /// The client's process has ended.
    Exited { success: bool, status: String },
}

/// Something that is to be done to the client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Write these pieces to a connection, with a pause between them.
    Write {
        session: SessionId,
        pieces: Vec<Vec<u8>>,
    },
    /// Close the server's side of a connection when all is written.
    Close(SessionId),
    /// Write a line to the client's standard input.
    Tell(String),
    /// Close the client's standard input.
    CloseInput,
}

/// The reason why a case did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) why: String,
    /// True if a machine that stood still for a while explains it as well.
    pub(super) may_be_late: bool,
}

impl Failure {
    /// Makes a failure that an overloaded machine can also cause.
    pub(super) fn late(why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            may_be_late: true,
        }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self {
            why,
            may_be_late: false,
        }
    }
}

impl From<&str> for Failure {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

/// The time, the actions that are to be done, and the record of all that happened.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// Since the begin of the case.
    pub(super) now: Duration,
    /// The Unix time at which the case began.
    pub(super) epoch: Duration,
    pub(super) actions: Vec<Action>,
    pub(super) seen: Vec<String>,
}

impl Output {
    /// Adds a line to the record.
    pub(super) fn saw(&mut self, what: impl Display) {
        let mut line = format!("{:8.3} s  {what}", self.now.as_secs_f64());
        if let Some((end, _)) = line.char_indices().nth(LINE_CHARS_MAX) {
            line.replace_range(end.., "…");
        }
        self.seen.push(line);
    }

    /// Sends `bytes` in one write.
    pub(super) fn write(&mut self, session: SessionId, bytes: Vec<u8>) {
        let pieces = vec![bytes];
        self.actions.push(Action::Write { session, pieces });
    }
}
