//! [`Step`] is the context that the handlers of one event share. It is unrelated to the steps of a
//! run, which are its begin and its finish.

use std::sync::Arc;

use wire::{Envelope, Key, Reply};

use super::event::{Effect, SessionId};
use super::sessions::Sessions;
use crate::identity::{Denial, Requester, Right};

/// The time of an event, the sessions, and the list that collects the event's effects.
pub(super) struct Step<'a> {
    /// Monotonic time, in nanoseconds.
    pub(super) now: u64,
    pub(super) sessions: &'a mut Sessions,
    /// In the order in which they are to be carried out.
    pub(super) effects: &'a mut Vec<Effect>,
}

impl Step<'_> {
    /// Sends `reply` to a session, which must still exist.
    pub(super) fn reply(&mut self, id: SessionId, reply: impl Into<Envelope<Reply>>) {
        self.effects.push(Effect::Reply(id, reply.into()));
    }

    /// Reports a request that its identity may not make, for the log and the metrics.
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

    /// Finishes and forgets the session, if its input has ended and every request is answered.
    pub(super) fn finish_if_done(&mut self, id: SessionId) {
        let finish = self.sessions.get(id).and_then(|session| session.finish(id));
        if let Some(effect) = finish {
            self.sessions.remove(id);
            self.effects.push(effect);
        }
    }
}
