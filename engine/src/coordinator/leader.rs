//! The leader's address, as sessions are told it: by an `L`, and in the refusal of a request.
//!
//! A cluster's node serves no session before it has sent that session an `L`. Clients rely on that
//! to tell it from a single server.

use wire::{Reason, Reply};

use super::event::{Effect, SessionId};
use super::sessions::Sessions;
use crate::feed::Leadership;

/// The leader's address, and what sessions know of it. `serves` is true while this process serves.
#[derive(Clone, Debug)]
pub(super) struct LeaderAddress {
    /// This node's client address; `None` in single mode, where no `L` and no `M` is ever said.
    own: Option<String>,
    /// From the newest status.
    pub(super) leadership: Leadership,
    /// The address that all sessions were told last, if it still holds.
    announced: Option<String>,
}

impl LeaderAddress {
    /// Unknown, to a node whose own client address is `own`.
    pub(super) fn unknown(own: Option<String>) -> Self {
        Self {
            own,
            leadership: Leadership::Unknown,
            announced: None,
        }
    }

    /// Returns false in single mode.
    pub(super) fn is_cluster(&self) -> bool {
        self.own.is_some()
    }

    /// Tells a new session who leads, if that is known.
    pub(super) fn tell(&self, serves: bool, id: SessionId, effects: &mut Vec<Effect>) {
        if let Some(address) = self.known(serves) {
            effects.push(Effect::Reply(id, Reply::Leader(address.to_owned()).into()));
        }
    }

    /// Tells every session who leads now, if that is known and is news.
    pub(super) fn announce(
        &mut self,
        serves: bool,
        sessions: &Sessions,
        effects: &mut Vec<Effect>,
    ) {
        let known = self.known(serves);
        if known == self.announced.as_deref() {
            return;
        }
        let known = known.map(str::to_owned);
        if let Some(address) = &known {
            let push = |id| Effect::Reply(id, Reply::Leader(address.clone()).into());
            effects.extend(sessions.open_ids().map(push));
        }
        self.announced = known;
    }

    /// Returns the reply to a request that is not even tried.
    pub(super) fn refusal(&self, serves: bool, stopping: bool) -> Reply {
        match &self.leadership {
            // This process serves, but the session was refused before.
            _ if serves => Reply::Error(Reason::NotActive),
            Leadership::Other(address) => Reply::Moved(address.clone()),
            Leadership::Unknown if !stopping => Reply::Error(Reason::NoLeader),
            Leadership::Unknown | Leadership::Own => Reply::Error(Reason::NotActive),
        }
    }

    /// The leader's client address. This node names itself only while it serves.
    fn known(&self, serves: bool) -> Option<&str> {
        let own = self.own.as_deref()?;
        match &self.leadership {
            _ if serves => Some(own),
            Leadership::Other(address) => Some(address),
            Leadership::Unknown | Leadership::Own => None,
        }
    }
}
