//! The pings with which a session shows the server that its waiters are alive. At protocol level 4,
//! while an acquire has no reply, the session writes a ping or another frame every 500 ms. Level 1
//! has no pings.
//!
//! Handles: a frozen process, or a dead host behind a proxy, whose queued acquires would each be
//! granted and block the key for a lease. After the first ping the server drops the queued acquires
//! of a connection that is silent for 3 s. That is always safe, and costs a live caller only its
//! place.

use tokio::time::Instant;
use wire::{PING_INTERVAL, Request, encode_request};

/// The pings of one connection.
#[derive(Default)]
pub(super) struct Heartbeat {
    /// The time of the last write, or `None` before the first ping. Any frame counts as a ping.
    last_write: Option<Instant>,
}

impl Heartbeat {
    /// Appends the first ping, unless that was sent. It precedes the first acquire at level 4.
    pub(super) fn start(&mut self, out: &mut Vec<u8>, now: Instant) {
        if self.last_write.is_none() {
            encode_request(&Request::Ping, out);
            self.last_write = Some(now);
        }
    }

    /// Returns the time of the next ping, assuming that an acquire is still waiting.
    pub(super) fn next_ping(&self) -> Option<Instant> {
        self.last_write.map(|written| written + PING_INTERVAL)
    }

    /// Records the time of the write in `out`. If `out` is empty and a ping `is_due`, adds one
    /// first.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>, is_due: bool, now: Instant) {
        if out.is_empty() && is_due {
            encode_request(&Request::Ping, out);
        }
        if !out.is_empty() {
            self.last_write = self.last_write.and(Some(now));
        }
    }
}
