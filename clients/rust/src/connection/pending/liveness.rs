//! The check that a connection with a waiting request still reaches its server.
//!
//! Handles: a connection that died without a reset, as when a firewall has forgotten it. A queued
//! acquire or a watch expects no reply for minutes, and pings get none. So after 3 s without a
//! received byte, the session repeats its hello as a *probe*, and after 5 s more it is closed. A
//! server of level 4 replies to a hello at once, without a commit and whatever the identity's
//! rights. At level 1, the probes of [`crate::level1`] do this job.
//!
//! Handles: a false alarm, which would fail the calls that do not retry. Any received byte counts
//! as a reply, so an overloaded server keeps its connection. And the silence is counted in ticks of
//! 500 ms, not read from a clock, so a pause of this process counts as one tick however long it is.

use std::time::Duration;

use tokio::time::Instant;
use wire::{PING_INTERVAL, Request, encode_request};

use crate::error::DisconnectReason;

/// The length of a tick. It equals the interval of pings, so that a probe takes the place of a
/// ping.
pub(super) const TICK: Duration = PING_INTERVAL;

/// The quiet ticks before a probe: 3 s. Every probe costs the leader a write.
const PROBE_AFTER_TICKS: u32 = 6;

/// The quiet ticks before the first probe after an idle time: 1 s. The connection may have died
/// while it was idle.
const FIRST_PROBE_AFTER_TICKS: u32 = 2;

/// The ticks for which a probe's reply is awaited: 5 s, as long as a release is tried.
pub(super) const ANSWER_TICKS: u32 = 10;

/// The probes of one connection.
#[derive(Default)]
pub(super) struct Liveness {
    /// `None` while no request waits.
    next_tick: Option<Instant>,
    /// The ticks since a byte last arrived.
    quiet_ticks: u32,
    /// True from the tick that asks for a probe until the probe is written, or a byte arrives.
    is_probe_due: bool,
}

impl Liveness {
    /// Starts the ticks, unless they are running, because an acquire or a watch was sent.
    pub(super) fn start(&mut self, now: Instant) {
        if self.next_tick.is_none() {
            self.next_tick = Some(now + TICK);
            // Start the count at 4 of 6, so that the first probe is due after 2 ticks.
            self.quiet_ticks = PROBE_AFTER_TICKS - FIRST_PROBE_AFTER_TICKS;
        }
    }

    /// Notes that bytes have arrived.
    pub(super) fn received(&mut self) {
        (self.quiet_ticks, self.is_probe_due) = (0, false);
    }

    pub(super) fn next_tick(&self) -> Option<Instant> {
        self.next_tick
    }

    /// Counts a tick if one is due. The ticks stop once `is_waiting` reports that no acquire or
    /// watch is left. Returns an error if the connection is dead.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        is_waiting: impl FnOnce() -> bool,
    ) -> Result<(), DisconnectReason> {
        if self.next_tick.take_if(|due| *due <= now).is_none() || !is_waiting() {
            return Ok(());
        }
        self.next_tick = Some(now + TICK);
        self.quiet_ticks += 1;
        self.is_probe_due |= self.quiet_ticks == PROBE_AFTER_TICKS;
        match self.quiet_ticks < PROBE_AFTER_TICKS + ANSWER_TICKS {
            true => Ok(()),
            false => Err(DisconnectReason::Dead),
        }
    }

    pub(super) fn is_probe_due(&self) -> bool {
        self.is_probe_due
    }

    /// Appends the probe if it is due. Its reply needs no bookkeeping, because a server may push
    /// its level at any time anyway.
    pub(super) fn encode(&mut self, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.is_probe_due) {
            encode_request(&Request::Hello, out);
        }
    }
}
