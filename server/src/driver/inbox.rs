//! The messages that sessions send to the driver.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::coordinator::SessionId;
use support::clock::Clock;
use tokio::sync::{Semaphore, mpsc, watch};
use wire::{Envelope, Key, Level, Reason, Request, Token};

use super::outbox::Outbox;
use super::requesters::ProvenClient;

/// A message from a session to the driver.
#[derive(Debug)]
pub(crate) enum SessionMessage {
    /// The client has authenticated. The session's first message.
    Opened {
        /// The session.
        session: SessionId,
        /// The queue for the session's replies.
        outbox: Arc<Outbox>,
        /// The client's address and auth token.
        client: ProvenClient,
    },
    /// The requests that the session decoded from one read of its socket, in order. Each that needs
    /// a permit of the [release lane](Inbox::release_lane) already has one.
    Requests {
        /// The session.
        session: SessionId,
        /// When they were read, in monotonic nanoseconds.
        arrived: u64,
        /// Never empty.
        requests: Vec<Envelope<Request>>,
    },
    /// No more requests will come from the session. It still writes its outstanding replies.
    InputEnded {
        /// The session.
        session: SessionId,
        /// The error to send to the client after all other replies.
        last: Option<Reason>,
    },
    /// A client that sends pings has been silent for too long, so its queued acquires are dropped.
    Silent {
        /// The session.
        session: SessionId,
    },
    /// The session has written a [long list](engine::coordinator::is_long_list), which is a watch's
    /// reply that names many holders. To limit memory, a session gets only one long list at a time.
    /// This message allows the driver to send the next.
    ListWritten {
        /// The session.
        session: SessionId,
    },
    /// A grant certainly did not reach its caller, and should be released.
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
        /// Grants that certainly did not reach the client.
        undelivered: Vec<(Key, Token)>,
    },
}

/// A session's handle to the driver. The driver stops when the last handle is dropped.
#[derive(Clone)]
pub(crate) struct Inbox {
    /// The channel to the driver.
    pub(crate) messages: mpsc::Sender<SessionMessage>,
    /// The permits of the lane. They limit how many releases, renewals and similar requests the
    /// coordinator handles at once.
    ///
    /// A session acquires one permit for each such request. After sending the request, the session
    /// calls `forget` on the permit, so that the permit stays taken. The driver adds it back when
    /// the coordinator has finished with the request.
    pub(crate) release_lane: Arc<Semaphore>,
    /// The clock that timestamps arriving requests.
    pub(crate) clock: Arc<dyn Clock>,
    /// True while the coordinator has queued acquires or unanswered watches. The driver updates it
    /// each time it has handled its pending events.
    pub(super) has_waiting_requests: Arc<AtomicBool>,
    /// The highest level of the client protocol that this node offers. It rises when the cluster
    /// switches to a newer format version.
    pub(super) level: watch::Receiver<Level>,
}

/// The driver has stopped, so no more requests are answered.
#[derive(Debug)]
pub(crate) struct DriverGone;

impl Inbox {
    /// Returns true if this node has queued acquires or unanswered watches, of any session.
    pub(crate) fn has_waiting_requests(&self) -> bool {
        self.has_waiting_requests.load(Ordering::Relaxed)
    }

    /// Sends a message. Waits if the channel is full.
    pub(crate) async fn send(&self, message: SessionMessage) -> Result<(), DriverGone> {
        self.messages.send(message).await.map_err(|_| DriverGone)
    }
}
