//! The pings with which a connection shows that its waiters are alive.
//!
//! Handles: a frozen process, or a dead host behind a proxy, whose queued acquires would each be
//! granted and block the key for a lease. After the first ping the server drops the queued acquires
//! of a connection that goes silent. That is always safe, and costs a live caller only its place.

use tokio::time::Instant;
use wire::{PING_INTERVAL, Request, encode_request};

/// The pings of one connection.
#[derive(Default)]
pub(super) struct Heartbeat {
    /// The time of the last write, from the first ping on. Any frame shows life.
    last_write: Option<Instant>,
}

impl Heartbeat {
    /// Appends the first ping, which goes before the first acquire at level 4.
    pub(super) fn start(&mut self, out: &mut Vec<u8>, now: Instant) {
        if self.last_write.is_none() {
            encode_request(&Request::Ping, out);
            self.last_write = Some(now);
        }
    }

    /// Returns the time of the next ping, given that an acquire has no answer.
    pub(super) fn next_ping(&self) -> Option<Instant> {
        self.last_write.map(|written| written + PING_INTERVAL)
    }

    /// Completes a write: one that is empty becomes a ping if `is_due`.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>, is_due: bool, now: Instant) {
        if out.is_empty() && is_due {
            encode_request(&Request::Ping, out);
        }
        if !out.is_empty() {
            self.last_write = self.last_write.and(Some(now));
        }
    }
}
