//! The protocol level of one connection's server, and its effect on a call. The client speaks
//! levels 1 and 4, and treats any offer below 4 as level 1. A session asks for the level with a
//! *hello*, and holds its calls until the reply. Only a release without a claim, which is the same
//! at every level, is sent at once.
//!
//! Handles: a call that fails as unsupported although the leader supports it. Any node replies to a
//! hello, and a follower that lags may still offer a lower level. So a call that needs more than
//! the offer waits for the reply to a *probe*. Only a leader gives that reply. A follower refuses
//! the session instead, and the call moves on.

use wire::{HELLO_KEY, Level};

use crate::level1::PROBE_KEY;

/// The state of the negotiation.
///
/// The hello and the probes are releases of token 0, which change nothing. The parameter `ask` of a
/// method queues such a release for the given key, and returns its number in the session.
#[derive(Default)]
pub(crate) struct Negotiation {
    /// True once the server has offered level 4. A level never falls.
    has_level_4: bool,
    phase: Phase,
}

/// The progress of the negotiation.
#[derive(Clone, Copy, Default)]
enum Phase {
    /// No hello was sent.
    #[default]
    Unasked,
    /// The hello, which has this number, is waiting for its reply.
    Asked(u64),
    /// The node has offered its level, and may not be the leader.
    Offered,
    /// The offer is too low for a call. The probe with this number will show whether the node
    /// leads.
    Confirming(u64),
    /// The node leads, so a call that needs more than its offer is unsupported.
    Confirmed,
}

/// The next step of a request, given what is known of the server's level.
pub(crate) enum Placement {
    Send,
    /// The request waits for the negotiation.
    Hold,
    Unsupported,
}

impl Negotiation {
    /// Sends the hello.
    pub(crate) fn greet(&mut self, ask: impl FnOnce(&str) -> u64) {
        self.phase = Phase::Asked(ask(HELLO_KEY));
    }

    /// Returns whether the hello is waiting for its reply.
    pub(crate) fn is_greeting(&self) -> bool {
        matches!(self.phase, Phase::Asked(_))
    }

    /// Returns whether a request is sent, held or failed. Queues the hello or the probe, if the
    /// request must wait for one.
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

    /// Returns the number of the hello or probe whose reply is awaited.
    pub(crate) fn awaited(&self) -> Option<u64> {
        match self.phase {
            Phase::Asked(number) | Phase::Confirming(number) => Some(number),
            _ => None,
        }
    }

    /// Handles the server's offer of a level, which may also arrive unasked.
    pub(crate) fn offered(&mut self, level: Level) {
        self.has_level_4 |= level >= Level::Four;
        if let Phase::Unasked | Phase::Asked(_) = self.phase {
            self.phase = Phase::Offered;
        }
    }

    /// Handles the reply "not current" to the [awaited](Self::awaited) hello or probe. Only a
    /// leader sends that, so no higher level is available.
    pub(crate) fn declined(&mut self) {
        self.phase = Phase::Confirmed;
    }

    pub(crate) fn has_level_4(&self) -> bool {
        self.has_level_4
    }
}
