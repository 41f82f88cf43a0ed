//! Sends the leader's address to sessions. The protocol has two frames for that. `L` is a
//! notification, which a session gets when it opens and whenever the address changes. `M` ("moved")
//! refuses a request, and redirects the client to the leader.
//!
//! A node of a cluster always sends a session an `L` before it serves that session. Clients rely on
//! this to tell a cluster from a single server.

use wire::{Reason, Reply};

use super::event::{Effect, SessionId};
use super::sessions::Sessions;
use crate::feed::Leadership;

/// The leader's address, and the one that was last announced.
///
/// In the methods, `serves` is true while this process has a leader epoch. That is stricter than
/// leading in Raft: a leader does not serve before it has applied its first entry, or after its
/// leadership has come into doubt.
#[derive(Clone, Debug)]
pub(super) struct LeaderAddress {
    /// This node's client address. `None` in single mode, which never sends `L` or `M`.
    own: Option<String>,
    /// The leader according to the latest status from consensus.
    pub(super) leadership: Leadership,
    /// The address that was last sent to all sessions. `None` while no leader is known.
    announced: Option<String>,
}

impl LeaderAddress {
    /// Starts without a known leader. `own` is this node's client address.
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

    /// Sends the leader's address to a new session, if it is known.
    pub(super) fn tell(&self, serves: bool, id: SessionId, effects: &mut Vec<Effect>) {
        if let Some(address) = self.known(serves) {
            effects.push(Effect::Reply(id, Reply::Leader(address.to_owned()).into()));
        }
    }

    /// Sends the leader's address to every session, if it is known and has changed.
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

    /// Returns the reply to a request that this node does not serve. `stopping` is true if the
    /// process is shutting down.
    pub(super) fn refusal(&self, serves: bool, stopping: bool) -> Reply {
        match &self.leadership {
            // This process serves, so the request is from a session that was refused earlier. Such
            // a session stays refused: it was promised that none of its unanswered acquires is
            // granted.
            _ if serves => Reply::Error(Reason::NotActive),
            Leadership::Other(address) => Reply::Moved(address.clone()),
            Leadership::Unknown if !stopping => Reply::Error(Reason::NoLeader),
            // This node is stopping, or it leads but has no leader epoch.
            Leadership::Unknown | Leadership::Own => Reply::Error(Reason::NotActive),
        }
    }

    /// Returns the leader's client address. This node names itself only while it serves, since it
    /// would otherwise refuse the clients that it attracts.
    fn known(&self, serves: bool) -> Option<&str> {
        let own = self.own.as_deref()?;
        match &self.leadership {
            _ if serves => Some(own),
            Leadership::Other(address) => Some(address),
            Leadership::Unknown | Leadership::Own => None,
        }
    }
}
