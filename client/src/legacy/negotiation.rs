//! The level of one connection's server, and its effect on a call.
//!
//! Fault answered: a call that fails as unsupported although the leader supports it. Any node
//! answers a hello, and a follower that lags may still offer a lower level. So a call that needs
//! more than the offer waits for the answer to a probe, which only a leader gives.

use wire::Level;

/// The state of the negotiation.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Negotiation {
    /// The highest offer so far. A level never falls.
    pub(super) level: Level,
    pub(super) phase: NegotiationPhase,
}

/// A number is that of the release whose answer is awaited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NegotiationPhase {
    #[default]
    Unasked,
    Asked(u64),
    /// The node has offered its level, and may not be the leader.
    Offered,
    Confirming(u64),
    Settled,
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
    pub(super) fn verdict(self, needed: Level) -> Verdict {
        match self.phase {
            NegotiationPhase::Unasked => Verdict::HoldAndGreet,
            NegotiationPhase::Asked(_) => Verdict::Hold,
            _ if self.level >= needed => Verdict::Send,
            NegotiationPhase::Offered => Verdict::HoldAndProbe,
            NegotiationPhase::Confirming(_) => Verdict::Hold,
            NegotiationPhase::Settled => Verdict::Unsupported,
        }
    }

    /// Returns the number of the release whose answer is awaited.
    pub(super) fn awaited(self) -> Option<u64> {
        match self.phase {
            NegotiationPhase::Asked(number) | NegotiationPhase::Confirming(number) => Some(number),
            _ => None,
        }
    }

    /// Takes an `H`.
    pub(super) fn offered(&mut self, level: Level) {
        self.level = self.level.max(level);
        if let NegotiationPhase::Unasked | NegotiationPhase::Asked(_) = self.phase {
            self.phase = NegotiationPhase::Offered;
        }
    }
}
