//! The handling of one event: its time, the sessions, and its effects.

use std::sync::Arc;

use wire::{Envelope, Key, Reply};

use super::event::{Effect, SessionId};
use super::sessions::Sessions;
use crate::identity::{Denial, Requester, Right};

/// The handling of one event.
pub(super) struct Step<'a> {
    /// Monotonic time, in nanoseconds.
    pub(super) now: u64,
    pub(super) sessions: &'a mut Sessions,
    /// In the order in which they are to be carried out.
    pub(super) effects: &'a mut Vec<Effect>,
}

impl Step<'_> {
    /// Sends `reply` to a session that is there.
    pub(super) fn reply(&mut self, id: SessionId, reply: impl Into<Envelope<Reply>>) {
        self.effects.push(Effect::Reply(id, reply.into()));
    }

    /// Has a request counted and logged that its identity may not make.
    pub(super) fn deny(
        &mut self,
        requester: Arc<Requester>,
        request: Right,
        key: &Key,
        denial: Denial,
    ) {
        self.effects.push(Effect::Denied {
            requester,
            request,
            key: key.clone(),
            denial,
        });
    }

    /// Tells the session to finish, and forgets it, if its input is over and all is decided.
    pub(super) fn finish_if_done(&mut self, id: SessionId) {
        let finish = self.sessions.get(id).and_then(|session| session.finish(id));
        if let Some(effect) = finish {
            self.sessions.remove(id);
            self.effects.push(effect);
        }
    }
}
