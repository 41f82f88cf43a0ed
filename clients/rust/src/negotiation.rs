//! The level of one connection's server, and its effect on a call. The client speaks levels 1 and
//! 4, and treats any offer below 4 as level 1.
//!
//! Fault answered: a call that fails as unsupported although the leader supports it. Any node
//! answers a hello, and a follower that lags may still offer a lower level. So a call that needs
//! more than the offer waits for the answer to a probe, which only a leader gives.

use wire::{HELLO_KEY, Level};

use crate::level1::PROBE_KEY;

/// The state of the negotiation.
///
/// The hello and the probes are releases of token 0. A parameter `ask` queues one for the given
/// key and returns its number.
#[derive(Default)]
pub(crate) struct Negotiation {
    /// True once the server has offered level 4. A level never falls.
    has_level_4: bool,
    phase: Phase,
}

/// A number is that of the release whose answer is awaited.
#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    Unasked,
    Asked(u64),
    /// The node has offered its level, and may not be the leader.
    Offered,
    Confirming(u64),
    Confirmed,
}

/// The fate of a request, given what is known of the server's level.
pub(crate) enum Placement {
    Send,
    /// It waits for the negotiation.
    Hold,
    Unsupported,
}

impl Negotiation {
    /// Sends the hello.
    pub(crate) fn greet(&mut self, ask: impl FnOnce(&str) -> u64) {
        self.phase = Phase::Asked(ask(HELLO_KEY));
    }

    /// Returns whether the hello has no answer.
    pub(crate) fn is_greeting(&self) -> bool {
        matches!(self.phase, Phase::Asked(_))
    }

    /// Decides about a request, and starts the negotiation that it has to wait for.
    pub(crate) fn place(
        &mut self,
        needs_level_4: bool,
        ask: impl FnOnce(&str) -> u64,
    ) -> Placement {
        match self.phase {
            Phase::Unasked => self.greet(ask),
            Phase::Asked(_) => {}
            _ if self.has_level_4 || !needs_level_4 => return Placement::Send,
            Phase::Offered => self.phase = Phase::Confirming(ask(PROBE_KEY)),
            Phase::Confirming(_) => {}
            Phase::Confirmed => return Placement::Unsupported,
        }
        Placement::Hold
    }

    /// Returns the number of the release whose answer is awaited.
    pub(crate) fn awaited(&self) -> Option<u64> {
        match self.phase {
            Phase::Asked(number) | Phase::Confirming(number) => Some(number),
            _ => None,
        }
    }

    /// Takes an `H`.
    pub(crate) fn offered(&mut self, level: Level) {
        self.has_level_4 |= level >= Level::Four;
        if let Phase::Unasked | Phase::Asked(_) = self.phase {
            self.phase = Phase::Offered;
        }
    }

    /// Takes an `N` for the [awaited](Self::awaited) release: the leader offers nothing more.
    pub(crate) fn declined(&mut self) {
        self.phase = Phase::Confirmed;
    }

    pub(crate) fn has_level_4(&self) -> bool {
        self.has_level_4
    }
}
