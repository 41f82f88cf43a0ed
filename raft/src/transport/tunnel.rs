//! Tunnels: two-way connections on which a follower relays HTTP requests to the leader.
//!
//! The transport authenticates a tunnel and sets up its encryption, and then hands it to its
//! *owner*, the HTTP relay of the `server` crate. Messages are read, written and encrypted on the
//! owner's thread, and share no socket with Raft. So no amount of relayed traffic can delay a
//! heartbeat. Tunnels exist from format version 2 on.
//!
//! A peer may disappear without closing the connection. So each end sends an empty frame, a
//! *keep-alive*, every [`KEEPALIVE_PERIOD`], and gives up after [`SILENT_PERIODS_MAX`] periods
//! without receiving any frame. It counts periods instead of measuring time, so a process that was
//! paused does not blame its peer.

use std::convert::Infallible;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::connection::Connection;
use super::error::Error;

const KEEPALIVE_PERIOD: Duration = Duration::from_millis(500);

/// The number of keep-alive periods without a frame after which a tunnel gives up. Six make three
/// seconds.
///
/// When a tunnel closes, the leader drops the waiters that came through it. It drops any other
/// silent waiter after the same time. An older release sends a keep-alive only once a second, and
/// such a peer can still pause for a second without losing the tunnel.
const SILENT_PERIODS_MAX: u32 = 6;

/// With more unwritten bytes than this, a tunnel [has no room](Tunnel::has_room).
const QUEUED_BYTES_MAX: usize = 256 * 1024;

/// One end of a tunnel. Dropping it closes the connection.
#[derive(Debug)]
pub struct Tunnel {
    connection: Box<Connection>,
    next_keepalive: Instant,
    /// The number of keep-alive periods that have ended since the last frame arrived.
    silent_periods: u32,
    /// Set on the side that accepted the connection. The peer server counts the connection against
    /// its limit until this sender is dropped. Nothing is sent on it.
    _open: Option<oneshot::Sender<Infallible>>,
}

impl Tunnel {
    pub(super) fn new(
        connection: Box<Connection>,
        open: Option<oneshot::Sender<Infallible>>,
    ) -> Self {
        Self {
            connection,
            next_keepalive: Instant::now() + KEEPALIVE_PERIOD,
            silent_periods: 0,
            _open: open,
        }
    }

    /// Returns false while the owner should queue nothing, because the peer reads too slowly.
    pub fn has_room(&self) -> bool {
        self.connection.queued_bytes() <= QUEUED_BYTES_MAX
    }

    /// Queues a message, which must not be empty. [`receive`](Self::receive) writes it.
    pub fn queue(&mut self, message: &[u8]) -> Result<(), Error> {
        self.connection.queue(|out| {
            out.extend_from_slice(message);
            Ok(())
        })
    }

    /// Writes all queued messages.
    pub async fn flush(&mut self) -> Result<(), Error> {
        poll_fn(|cx| self.connection.poll_flush(cx)).await
    }

    /// Writes the queued messages, and waits for one from the peer. The owner must call this in a
    /// loop, because it also sends the keep-alives. It is cancel-safe.
    ///
    /// Returns `None` if there is no message but the owner should call again: a keep-alive was sent
    /// or received, or the tunnel [has room](Self::has_room) again.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, Error> {
        let (had_room, keepalive) = (self.has_room(), self.next_keepalive);
        if Instant::now() < keepalive {
            tokio::select! {
                biased;
                received = poll_fn(|cx| self.poll_receive(cx, had_room)) => return received,
                () = sleep_until(keepalive) => {}
            }
        }
        // A period has ended. Count it, and send a keep-alive. Any frame that arrives resets the
        // count.
        self.silent_periods += 1;
        if self.silent_periods > SILENT_PERIODS_MAX {
            return Err(Error::Timeout(KEEPALIVE_PERIOD * SILENT_PERIODS_MAX));
        }
        self.next_keepalive = Instant::now() + KEEPALIVE_PERIOD;
        self.queue(&[]).map(|()| None)
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        had_room: bool,
    ) -> Poll<Result<Option<Bytes>, Error>> {
        // Read first, so that replies that arrived before the peer closed the connection are not
        // lost.
        if let Poll::Ready(frame) = self.connection.poll_frame(cx)? {
            let frame = frame.ok_or_else(|| Error::unexpected_end("the tunnel is closed"))?;
            self.silent_periods = 0;
            return Poll::Ready(Ok((!frame.is_empty()).then_some(frame)));
        }
        // Only an error matters. If the socket is full, the task is woken when it can write the
        // rest.
        let _flushed = self.connection.poll_flush(cx)?;
        // If the write has made room, return, so that the owner can queue more.
        match !had_room && self.has_room() {
            true => Poll::Ready(Ok(None)),
            false => Poll::Pending,
        }
    }
}
