//! The behaviour of one connection that depends on whether its server is at level 1.
//!
//! Handles: a long wait that uses up the lease. A grant of level 1 does not report how long its
//! request waited, so its lease counts from the latest moment that is surely before it. The server
//! decides in the order in which it replies, so a release that is answered before the grant was
//! also sent before it. While an acquire waits and no release is in flight anyway, a probe is sent
//! every [`PROBE_INTERVAL`]: a release of token 0, which changes nothing.

use std::time::Duration;

use tokio::time::Instant;
use wire::{ClaimedAcquire, HELLO_KEY, Level, Request};

use super::negotiation::{Negotiation, NegotiationPhase, Verdict};
use crate::clock::ClockReading;

/// The interval at which a connection with waiting acquires sends a release.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The key in probes. Any would do: token 0 never holds a key.
const PROBE_KEY: &str = "probe";

/// The settings of a client that matter only at level 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LegacySettings {
    /// False if no probes are sent, and leases count from the sending of their acquires.
    pub(crate) probing: bool,
}

impl Default for LegacySettings {
    fn default() -> Self {
        Self { probing: true }
    }
}

/// The fate of a request, given what is known of the server's level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    Send,
    /// It waits for the negotiation.
    Hold,
    Unsupported,
}

/// The level of one connection, and its probes.
///
/// The hello and the probes are releases of token 0. A parameter `ask` queues one for the given
/// key and returns its number.
pub(crate) struct Adapter {
    settings: LegacySettings,
    negotiation: Negotiation,
    /// The time at which the newest answered release was sent.
    answered: Option<ClockReading>,
    /// The time from which the next probe is counted.
    quiet_since: Instant,
}

impl Adapter {
    pub(crate) fn new(settings: LegacySettings, now: Instant) -> Self {
        Self {
            settings,
            negotiation: Negotiation::default(),
            answered: None,
            quiet_since: now,
        }
    }

    #[cfg(test)]
    pub(crate) fn settle(&mut self, level: Level) {
        self.offered(level);
        self.declined();
    }

    /// Sends the hello.
    pub(crate) fn greet(&mut self, ask: impl FnOnce(&str) -> u64) {
        self.negotiation.phase = NegotiationPhase::Asked(ask(HELLO_KEY));
    }

    /// Returns whether the hello has no answer.
    pub(crate) fn is_greeting(&self) -> bool {
        matches!(self.negotiation.phase, NegotiationPhase::Asked(_))
    }

    /// Returns the number of the release whose answer the negotiation waits for.
    pub(crate) fn awaited(&self) -> Option<u64> {
        self.negotiation.awaited()
    }

    /// Takes an `H`.
    pub(crate) fn offered(&mut self, level: Level) {
        self.negotiation.offered(level);
    }

    /// Takes an `N` for the [awaited](Self::awaited) release: the leader offers nothing more.
    pub(crate) fn declined(&mut self) {
        self.negotiation.phase = NegotiationPhase::Settled;
    }

    /// Decides about a request, and starts the negotiation that it has to wait for.
    pub(crate) fn place(&mut self, needed: Level, ask: impl FnOnce(&str) -> u64) -> Placement {
        match self.negotiation.verdict(needed) {
            Verdict::Send => return Placement::Send,
            Verdict::Unsupported => return Placement::Unsupported,
            Verdict::Hold => {}
            Verdict::HoldAndGreet => self.greet(ask),
            Verdict::HoldAndProbe => {
                self.negotiation.phase = NegotiationPhase::Confirming(ask(PROBE_KEY))
            }
        }
        Placement::Hold
    }

    /// Returns whether the server accepts attributes.
    pub(crate) fn has_attributes(&self) -> bool {
        self.negotiation.level >= Level::Four
    }

    /// Returns whether the next acquire keeps its claim.
    pub(crate) fn sends_claims(&self) -> bool {
        self.negotiation.level >= Level::Two
    }

    /// Returns the frame of an acquire.
    pub(crate) fn request(&self, acquire: ClaimedAcquire) -> Request {
        if self.sends_claims() {
            return Request::Claim(acquire);
        }
        Request::Acquire(wire::Acquire {
            wait: acquire.wait,
            lease: acquire.lease,
            owner: acquire.owner,
            key: acquire.key,
        })
    }

    /// Restarts the time until the next probe: a release was sent, or a first acquire has come.
    pub(crate) fn restart_timer(&mut self, now: Instant) {
        self.quiet_since = now;
    }

    /// Returns the time of the next probe, given that acquires wait and no release is in flight.
    /// `has_unclaimed` is true if one of them was sent before the level rose.
    pub(crate) fn next_tick(&self, has_unclaimed: bool) -> Option<Instant> {
        let is_needed = self.settings.probing && (has_unclaimed || !self.sends_claims());
        is_needed.then(|| self.quiet_since + PROBE_INTERVAL)
    }

    /// Sends the probe that is due.
    pub(crate) fn tick(&self, ask: impl FnOnce(&str) -> u64) {
        ask(PROBE_KEY);
    }

    /// Takes the `R` or `N` for a release that was sent at `sent`.
    pub(crate) fn release_answered(&mut self, sent: ClockReading) {
        self.answered = self.answered.max(Some(sent));
    }

    /// Returns the start of the lease of an unclaimed acquire that was sent at `sent`, and is
    /// granted now.
    pub(crate) fn lease_start(&self, sent: ClockReading) -> ClockReading {
        let answered = self.answered.filter(|_| self.settings.probing);
        answered.map_or(sent, |at| at.max(sent))
    }
}
