//! The level of one connection's server, and its effect on a call.
//!
//! Fault answered: a call that fails as unsupported although the leader supports it. Any node
//! answers a hello, and a follower that lags may still offer level 1. So after `H 1` such a call
//! waits for the answer to a probe, which only a leader gives.

use wire::level3::Level;

/// The state of the negotiation. A number is that of the release whose answer is awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Negotiation {
    Unasked,
    Asked(u64),
    /// The node offers level 1, and may not be the leader.
    Offered,
    Confirming(u64),
    Settled(Level),
}

/// The next step for an acquire, a renewal, a withdrawal or a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Send,
    Hold,
    HoldAndGreet,
    HoldAndProbe,
    Unsupported,
}

impl Negotiation {
    pub(super) fn verdict(self, needs_claim: bool) -> Verdict {
        match (self, needs_claim) {
            (Self::Unasked, _) => Verdict::HoldAndGreet,
            (Self::Asked(_), _) | (Self::Confirming(_), true) => Verdict::Hold,
            (Self::Offered, true) => Verdict::HoldAndProbe,
            (Self::Settled(Level::One), true) => Verdict::Unsupported,
            (Self::Settled(_), true) | (_, false) => Verdict::Send,
        }
    }

    pub(super) fn level(self) -> Level {
        match self {
            Self::Settled(level) => level,
            _ => Level::One,
        }
    }

    /// Returns the number of the release whose answer is awaited.
    pub(super) fn awaited(self) -> Option<u64> {
        match self {
            Self::Asked(number) | Self::Confirming(number) => Some(number),
            _ => None,
        }
    }

    /// Returns the state after an `H`. A level never falls.
    pub(super) fn offered(self, level: Level) -> Self {
        match (self, level) {
            (_, Level::Two | Level::Three) => Self::Settled(level.max(self.level())),
            (Self::Asked(_), Level::One) => Self::Offered,
            (_, Level::One) => self,
        }
    }
}
