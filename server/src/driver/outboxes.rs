//! The outboxes of all sessions, and which sessions are to be woken.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::coordinator::SessionId;
use wire::{Envelope, Key, Reason, Reply, Token};

use super::outbox::Outbox;
use super::stalls::{self, CHECK_AFTER_BYTES, Stall, UnsentList, reply_bytes};

/// The outboxes of all sessions that are not closed.
#[derive(Default)]
pub(super) struct Outboxes {
    sessions: BTreeMap<SessionId, SessionOutbox>,
    /// Sessions whose outbox has changed since they were last woken, each once.
    to_wake: Vec<SessionId>,
    /// The bytes of all replies since stalled sessions were last checked.
    unchecked_bytes: usize,
}

struct SessionOutbox {
    outbox: Arc<Outbox>,
    /// True if the session is in [`Outboxes::to_wake`].
    is_to_wake: bool,
    /// True once the session was told to close: the coordinator does not know it any more.
    ended: bool,
    /// True if the newest reply was [`NOT_ACTIVE`].
    refused: bool,
    /// The value that the session was last woken with.
    waiters: usize,
    /// The coordinator gives a session one long list at a time.
    list: Option<UnsentList>,
    /// The number of checks in a row that found it stalled.
    stalled_checks: usize,
}

/// The last reply to every session when the process stops. It is definitive: an acquire that the
/// client sent meanwhile, and that will not be read, was not granted, so the client may ask another
/// node. Without this reply the client could not know that.
const NOT_ACTIVE: Reply = Reply::Error(Reason::NotActive);

impl Outboxes {
    /// Adds a session.
    pub(super) fn open(&mut self, session: SessionId, outbox: Arc<Outbox>) {
        let opened = SessionOutbox {
            outbox,
            is_to_wake: false,
            ended: false,
            refused: false,
            waiters: 0,
            list: None,
            stalled_checks: 0,
        };
        self.sessions.insert(session, opened);
    }

    /// Removes a session.
    pub(super) fn remove(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    /// Returns true if the session is there and was not told to close.
    pub(super) fn is_served(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|s| !s.ended)
    }

    /// Notes that the requests of one read were taken in, and how many waiters the session has now.
    pub(super) fn taken_in(&mut self, session: SessionId, waiters: usize) {
        let known = self.sessions.get(&session);
        if known.is_some_and(|s| s.outbox.remove_read_ahead() || s.waiters != waiters) {
            self.changed(session);
        }
    }

    /// Queues `reply`. If that is not possible any more and it is a grant, returns the grant.
    pub(super) fn reply(
        &mut self,
        session: SessionId,
        reply: Envelope<Reply>,
    ) -> Option<(Key, Token)> {
        let list = match &reply.message {
            Reply::Holders { holders, .. } => UnsentList::of(holders),
            _ => None,
        };
        self.unchecked_bytes += reply_bytes(&reply) + list.map_or(0, |list| list.bytes);
        let undelivered = match self.changed(session) {
            Some(known) => {
                known.list = list.or(known.list);
                known.refused = reply.message == NOT_ACTIVE;
                known.outbox.push(reply).err()?
            }
            None => reply.message,
        };
        let (key, token) = undelivered.grant()?;
        Some((key.clone(), token))
    }

    /// Notes that the session has written its long list, which also shows that its client reads.
    pub(super) fn list_written(&mut self, session: SessionId) {
        if let Some(known) = self.sessions.get_mut(&session) {
            (known.list, known.stalled_checks) = (None, 0);
        }
    }

    /// Cuts sessions if too much memory waits behind stalled sockets; see [`stalls`].
    pub(super) fn cut_stalled(&mut self) {
        if self.unchecked_bytes < CHECK_AFTER_BYTES {
            return;
        }
        self.unchecked_bytes = 0;
        let stalls = self.sessions.iter_mut().filter_map(|(session, known)| {
            let bytes = known.outbox.stalled_bytes();
            known.stalled_checks = bytes.map_or(0, |_| known.stalled_checks + 1);
            Some(Stall {
                session: *session,
                bytes: bytes?,
                list: known.list,
                checks: known.stalled_checks,
            })
        });
        for session in stalls::to_cut(stalls.collect()) {
            if let Some(known) = self.changed(session) {
                known.outbox.cut();
            }
        }
    }

    /// Has the session write the replies that it has, then `last`, and close.
    pub(super) fn end(&mut self, session: SessionId, last: Option<Reply>) {
        if let Some(known) = self.changed(session) {
            known.outbox.finish(last);
            known.ended = true;
        }
    }

    /// Has the session write the replies that it has, then [`NOT_ACTIVE`], and close. One that was
    /// told to close before is left as it is: its acquire may still be granted, so `NOT_ACTIVE`
    /// could be false.
    pub(super) fn refuse(&mut self, session: SessionId) {
        let refused = self.sessions.get(&session).is_some_and(|s| s.refused);
        self.end(session, (!refused).then_some(NOT_ACTIVE));
    }

    /// [Refuses](Self::refuse) all sessions.
    pub(super) fn refuse_all(&mut self) {
        let sessions: Vec<SessionId> = self.sessions.keys().copied().collect();
        for session in sessions {
            self.refuse(session);
        }
    }

    /// Wakes the sessions whose outbox has changed, and tells each how many waiters it has. That
    /// changes only with a request or a reply, so the other sessions need no check.
    pub(super) fn wake_changed(&mut self, waiters: impl Fn(SessionId) -> usize) {
        for session in self.to_wake.drain(..) {
            if let Some(known) = self.sessions.get_mut(&session) {
                known.is_to_wake = false;
                known.waiters = waiters(session);
                known.outbox.wake(known.waiters);
            }
        }
    }

    /// Marks the session to be woken, and returns it.
    fn changed(&mut self, session: SessionId) -> Option<&mut SessionOutbox> {
        let known = self.sessions.get_mut(&session)?;
        if !std::mem::replace(&mut known.is_to_wake, true) {
            self.to_wake.push(session);
        }
        Some(known)
    }
}
