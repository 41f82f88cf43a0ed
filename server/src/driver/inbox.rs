//! The messages of sessions to the driver.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::coordinator::SessionId;
use support::clock::Clock;
use tokio::sync::{Semaphore, mpsc, watch};
use wire::{Envelope, Key, Level, Reason, Request, Token};

use super::outbox::Outbox;
use super::requesters::ProvenClient;

/// A message of a session.
#[derive(Debug)]
pub(crate) enum SessionMessage {
    /// The client has authenticated. The session's first message.
    Opened {
        /// The session.
        session: SessionId,
        /// Takes the session's replies.
        outbox: Arc<Outbox>,
        /// Its client.
        client: ProvenClient,
    },
    /// The requests of one read, in order. Each release has taken its permit of the release lane.
    Requests {
        /// The session.
        session: SessionId,
        /// When they were read: monotonic nanoseconds.
        arrived: u64,
        /// At least one.
        requests: Vec<Envelope<Request>>,
    },
    /// No more requests will come; see [`Event::InputEnded`](engine::coordinator::Event).
    InputEnded {
        /// The session.
        session: SessionId,
        /// The error to send last.
        last: Option<Reason>,
    },
    /// The client has sent a ping once, and now nothing for too long: its queued acquires are
    /// dropped.
    Silent {
        /// The session.
        session: SessionId,
    },
    /// A [long list](engine::coordinator::is_long_list) is written, so the next may come.
    ListWritten {
        /// The session.
        session: SessionId,
    },
    /// A grant that was passed on surely did not reach its caller.
    Undelivered {
        /// The lock's name.
        key: Key,
        /// The grant.
        token: Token,
    },
    /// The connection is closed. The session's last message.
    Closed {
        /// The session.
        session: SessionId,
        /// Grants that surely did not reach the client.
        undelivered: Vec<(Key, Token)>,
    },
}

/// A session's access to the driver. The driver ends when the last inbox is dropped.
#[derive(Clone)]
pub(crate) struct Inbox {
    /// Takes messages.
    pub(crate) messages: mpsc::Sender<SessionMessage>,
    /// A session takes a permit for each release and forgets it; the driver puts it back when the
    /// release is settled.
    pub(crate) release_lane: Arc<Semaphore>,
    /// Tells when requests arrived.
    pub(crate) clock: Arc<dyn Clock>,
    /// Set by the driver after each round.
    pub(super) has_waiting_requests: Arc<AtomicBool>,
    pub(super) level: watch::Receiver<Level>,
}

/// The driver has ended, so no request is answered any more.
#[derive(Debug)]
pub(crate) struct DriverGone;

impl Inbox {
    /// Returns true if this node has queued acquires or unanswered watches, of any session.
    pub(crate) fn has_waiting_requests(&self) -> bool {
        self.has_waiting_requests.load(Ordering::Relaxed)
    }

    /// Sends a message. Waits while too many are on their way.
    pub(crate) async fn send(&self, message: SessionMessage) -> Result<(), DriverGone> {
        self.messages.send(message).await.map_err(|_| DriverGone)
    }
}
