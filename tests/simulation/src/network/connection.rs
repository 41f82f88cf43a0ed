//! One connection between two processes.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Waker};

use crate::context::HostId;

/// Bytes that one direction holds until they are read. A writer waits then.
const WINDOW_BYTES: usize = 256 * 1024;

/// The part of a connection that one host has.
#[derive(Debug)]
pub(super) struct End {
    pub(super) host: HostId,
    pub(super) address: SocketAddr,
    /// A process has this end. Without one, the host answers packets with a reset.
    pub(super) is_open: bool,
    /// The process has said that it sends no more.
    pub(super) has_shut_down: bool,
    /// A close discards the packets that have not arrived, as with a linger time of 0.
    pub(super) resets_on_close: bool,
    /// Packets that the other end has not got yet, with the times at which they are due.
    pub(super) sent: VecDeque<(u64, Packet)>,
    /// The pause before the first of them is sent once more.
    pub(super) retry_ms: u64,
    /// Bytes that have arrived and were not read.
    pub(super) received: VecDeque<u8>,
    /// The other end sends no more.
    pub(super) is_over: bool,
    /// The connection has broken.
    pub(super) error: Option<io::ErrorKind>,
    /// Since when the other host does not answer.
    pub(super) silent_since: Option<u64>,
    /// For how long that may last, in milliseconds, if the process has set a limit.
    pub(super) silent_ms_max: Option<u64>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// A packet that an end sends.
#[derive(Debug)]
pub(super) enum Packet {
    Bytes(Vec<u8>),
    /// Nothing more comes.
    End,
    /// There is no such connection.
    Reset,
}

impl End {
    pub(super) fn new(host: HostId, address: SocketAddr) -> Self {
        Self {
            host,
            address,
            is_open: true,
            has_shut_down: false,
            resets_on_close: false,
            sent: VecDeque::new(),
            retry_ms: 0,
            received: VecDeque::new(),
            is_over: false,
            error: None,
            silent_since: None,
            silent_ms_max: None,
            reader: None,
            writer: None,
        }
    }

    /// Returns how many bytes are on their way to the other end.
    fn sent_bytes(&self) -> usize {
        let bytes = self.sent.iter().map(|(_, packet)| match packet {
            Packet::Bytes(bytes) => bytes.len(),
            Packet::End | Packet::Reset => 0,
        });
        bytes.sum()
    }

    /// Returns true if the other end, `to`, takes no more bytes now.
    pub(super) fn is_full(&self, to: &End) -> bool {
        self.sent_bytes() + to.received.len() >= WINDOW_BYTES
    }

    /// Breaks the connection for the process at this end.
    pub(super) fn fail(&mut self, error: io::ErrorKind) {
        self.error.get_or_insert(error);
        self.sent.clear();
        self.wake_reader();
        self.wake_writer();
    }

    pub(super) fn wait_to_read(&mut self, cx: &Context<'_>) {
        self.reader = Some(cx.waker().clone());
    }

    pub(super) fn wait_to_write(&mut self, cx: &Context<'_>) {
        self.writer = Some(cx.waker().clone());
    }

    pub(super) fn wake_reader(&mut self) {
        if let Some(waker) = self.reader.take() {
            waker.wake();
        }
    }

    pub(super) fn wake_writer(&mut self) {
        if let Some(waker) = self.writer.take() {
            waker.wake();
        }
    }
}

/// A connection: the end that dialled, and the one that was dialled.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) ends: [End; 2],
    /// No packet of it gets through.
    pub(super) is_silent: bool,
}

impl Connection {
    /// Returns this end and the other one.
    pub(super) fn split(&mut self, end: usize) -> (&mut End, &mut End) {
        let [first, second] = &mut self.ends;
        if end == 0 {
            (first, second)
        } else {
            (second, first)
        }
    }

    /// Returns true if neither a process nor a packet is left.
    pub(super) fn is_gone(&self) -> bool {
        let mut ends = self.ends.iter();
        ends.all(|end| !end.is_open && end.sent.is_empty())
    }
}
