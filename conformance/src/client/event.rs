//! The events that the engine is told, and the actions that it asks for.

use std::fmt::Display;
use std::time::Duration;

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

/// The time, the actions that are to be done, and the record of all that happened.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// Since the begin of the case.
    pub(super) now: Duration,
    pub(super) actions: Vec<Action>,
    pub(super) seen: Vec<String>,
}

impl Output {
    /// Adds a line to the record.
    pub(super) fn saw(&mut self, what: impl Display) {
        let line = format!("{:8.3} s  {what}", self.now.as_secs_f64());
        self.seen.push(line);
    }

    /// Sends `bytes` in one write.
    pub(super) fn write(&mut self, session: SessionId, bytes: Vec<u8>) {
        let pieces = vec![bytes];
        self.actions.push(Action::Write { session, pieces });
    }
}
