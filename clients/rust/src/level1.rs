//! Acquires at protocol level 1, which the client speaks to a server below level 4.
//!
//! The rest of the client makes every acquire under a claim, which a frame of level 1 cannot carry.
//! Such an *unclaimed* acquire cannot be replaced or withdrawn, and its grant cannot be renewed.
//!
//! Handles: a long wait that uses up the lease. A grant of level 1 does not report how long its
//! request waited, so its lease counts from the latest moment that is surely before the grant. The
//! server decides in the order in which it replies. So if a release's reply arrives before the
//! grant, that release was sent before the grant was made. While an acquire waits and no release is
//! in flight anyway, a probe is sent every [`PROBE_INTERVAL`]: a release of token 0, which changes
//! nothing. After a wait of 25 s, a lease of 30 s then has about 29 s left, and not 5 s.

use std::time::Duration;

use tokio::time::Instant;
use wire::{Acquire, ClaimedAcquire, Request};

use crate::clock::ClockReading;

/// The interval at which a connection with waiting acquires sends a release.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The key in probes. Any would do: token 0 never holds a key.
pub(crate) const PROBE_KEY: &str = "probe";

/// Returns the frame of an acquire without its claim.
pub(crate) fn unclaimed(acquire: ClaimedAcquire) -> Request {
    Request::Acquire(Acquire {
        wait: acquire.wait,
        lease: acquire.lease,
        owner: acquire.owner,
        key: acquire.key,
    })
}

/// The probes of one connection.
pub(crate) struct Probes {
    /// False if the user has turned probes off, so that leases count from the sending of their
    /// acquires.
    is_on: bool,
    /// The time at which the newest release that got a reply was sent.
    answered: Option<ClockReading>,
    /// The time from which the next probe is counted.
    quiet_since: Instant,
}

impl Probes {
    pub(crate) fn new(is_on: bool, now: Instant) -> Self {
        Self {
            is_on,
            answered: None,
            quiet_since: now,
        }
    }

    /// Restarts the time until the next probe: a release was sent, or a first acquire has come.
    pub(crate) fn restart_timer(&mut self, now: Instant) {
        self.quiet_since = now;
    }

    /// Returns the time of the next probe, given that one is needed.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.is_on.then(|| self.quiet_since + PROBE_INTERVAL)
    }

    /// Records the reply to a release or probe that was sent at `sent`.
    pub(crate) fn release_answered(&mut self, sent: ClockReading) {
        self.answered = self.answered.max(Some(sent));
    }

    /// Returns the start of the lease of an unclaimed acquire that was sent at `sent`, and is
    /// granted now.
    pub(crate) fn lease_start(&self, sent: ClockReading) -> ClockReading {
        let answered = self.answered.filter(|_| self.is_on);
        answered.map_or(sent, |at| at.max(sent))
    }
}
