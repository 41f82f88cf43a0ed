//! The driver's side of all outboxes, and the list of sessions that it must wake.
//!
//! An outbox is one session's queue of unwritten replies. Adding to it does not wake the session.
//! The driver first handles all pending events, and then wakes each affected session once.
//!
//! A session is *stalled* while its socket is full, because its client is not reading. If stalled
//! sessions hold too much memory, the driver *cuts* some: it has them close without writing their
//! remaining replies.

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
    /// The total size of the replies queued since the last check for stalled sessions.
    unchecked_bytes: usize,
}

struct SessionOutbox {
    outbox: Arc<Outbox>,
    /// True if the session is in [`Outboxes::to_wake`].
    is_to_wake: bool,
    /// True once the session has been told to close. The coordinator no longer serves it.
    ended: bool,
    /// True if the newest reply was [`NOT_ACTIVE`], so that `refuse` need not send it again.
    refused: bool,
    /// The number of waiters that the session was last told of.
    waiters: usize,
    /// The version and size of the session's unwritten *long list*, which is a watch's reply that
    /// names many holders. The coordinator sends a session only one long list at a time.
    list: Option<UnsentList>,
    /// The number of consecutive checks that found the session stalled.
    stalled_checks: usize,
}

/// The last reply to every session when the process stops. It tells the client that any acquire
/// that is still unanswered was not granted, even one that the server never read. So the client can
/// safely retry on another node.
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

    /// Returns true if the session exists and has not been told to close.
    pub(super) fn is_served(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|s| !s.ended)
    }

    /// Records that the driver has handled the requests from one read of the session's socket.
    /// `waiters` is the number of the session's queued acquires. Marks the session to be woken if
    /// that number has changed, or if the session had stopped reading until the driver caught up.
    pub(super) fn taken_in(&mut self, session: SessionId, waiters: usize) {
        let known = self.sessions.get(&session);
        if known.is_some_and(|s| s.outbox.remove_read_ahead() || s.waiters != waiters) {
            self.changed(session);
        }
    }

    /// Queues `reply`. If `reply` is a grant that the session can no longer receive, returns its
    /// key and token, and the caller must release it.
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
                // `?` returns `None` if the reply was queued. A rejected reply comes back in `Err`.
                known.outbox.push(reply).err()?
            }
            None => reply.message,
        };
        let (key, token) = undelivered.grant()?;
        Some((key.clone(), token))
    }

    /// Records that the session has written its long list, which also shows that its client is
    /// reading.
    pub(super) fn list_written(&mut self, session: SessionId) {
        if let Some(known) = self.sessions.get_mut(&session) {
            (known.list, known.stalled_checks) = (None, 0);
        }
    }

    /// Cuts sessions if the replies behind stalled sockets use too much memory; see [`stalls`].
    pub(super) fn cut_stalled(&mut self) {
        // The check visits every session, so run it only after enough new replies.
        if self.unchecked_bytes < CHECK_AFTER_BYTES {
            return;
        }
        self.unchecked_bytes = 0;
        let stalls = self.sessions.iter_mut().filter_map(|(session, known)| {
            let bytes = known.outbox.stalled_bytes();
            // `bytes` is `None` unless the session is stalled. That resets its count, and leaves it
            // out of the list.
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

    /// Tells the session to write its queued replies, then `last`, and then to close.
    pub(super) fn end(&mut self, session: SessionId, last: Option<Reply>) {
        if let Some(known) = self.changed(session) {
            known.outbox.finish(last);
            known.ended = true;
        }
    }

    /// Tells the session to write its queued replies, then [`NOT_ACTIVE`], and then to close.
    ///
    /// If the session was already told to close, its outbox drops the `NOT_ACTIVE`. That matters
    /// for a session that was closed because an acquire's outcome is unknown. Another leader may
    /// still grant that acquire, so the client must not be told that it was refused.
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
    /// number changes only with a request or a reply, so the other sessions need no check.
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
