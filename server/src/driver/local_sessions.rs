//! Sessions inside the process, one for each request. The HTTP API uses them.
//!
//! The coordinator treats them like connections, so their requests share its queues, limits and
//! quotas.
//!
//! Dropping a [call](LocalSessions::call) closes its session. That removes the request's waiter,
//! and releases a grant that the caller has not received. Other requests are unaffected. If the
//! caller has already retried under the same claim, the retry has its own session, and keeps its
//! position in the queue or its grant.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use engine::coordinator::{SessionId, uses_release_lane};
use tokio::sync::mpsc::error::TrySendError;
use wire::{Envelope, Level, Reason, Reply, Request};

use super::inbox::{Inbox, SessionMessage};
use super::outbox::Outbox;
use super::requesters::ProvenClient;

/// The first id of a local session. The ids of connections count up from 0, and never reach it.
const FIRST_ID: u64 = 1 << 63;

/// Access to the driver for requests that have no connection of their own. The driver runs until
/// this is dropped.
#[derive(Clone)]
pub(crate) struct LocalSessions {
    inbox: Inbox,
    next_id: Arc<AtomicU64>,
}

impl LocalSessions {
    pub(crate) fn new(inbox: Inbox) -> Self {
        let next_id = Arc::new(AtomicU64::new(FIRST_ID));
        Self { inbox, next_id }
    }

    /// Returns the level of the protocol that this node offers.
    pub(crate) fn level(&self) -> Level {
        *self.inbox.level.borrow()
    }

    /// Sends one request, of any protocol level, and waits for its reply. Returns `None` if the
    /// outcome is unknown.
    pub(crate) async fn call(
        &self,
        client: ProvenClient,
        request: Envelope<Request>,
    ) -> Option<Envelope<Reply>> {
        let arrived = self.inbox.clock.now();
        // A release, a renewal or a similar request first waits for a permit of the lane, as it
        // would on a connection. `acquire` cannot fail, because the semaphore is never closed.
        let permit = match uses_release_lane(&request.message) {
            true => self.inbox.release_lane.acquire().await.ok(),
            false => None,
        };
        // The call sends two messages: one opens the session, and one has the request. Reserve room
        // in the channel for both first, so that a cancelled call sends both or neither.
        //
        // Reserving fails if the driver has stopped. Nothing was sent then, so return `NotActive`,
        // which tells the caller that the request had no effect.
        let Ok(mut places) = self.inbox.messages.reserve_many(2).await else {
            return Some(Reply::Error(Reason::NotActive).into());
        };
        let session = Session {
            id: SessionId(self.next_id.fetch_add(1, Ordering::Relaxed)),
            outbox: Arc::default(),
            sessions: self,
        };
        let messages = [
            SessionMessage::Opened {
                session: session.id,
                outbox: Arc::clone(&session.outbox),
                client,
            },
            SessionMessage::Requests {
                session: session.id,
                arrived,
                // A session starts at protocol level 1. The hello enables the higher levels.
                requests: vec![Request::Hello.into(), request],
            },
        ];
        for (message, place) in messages.into_iter().zip(&mut places) {
            place.send(message);
        }
        // From here on, the driver is responsible for returning the permit.
        if let Some(permit) = permit {
            permit.forget();
        }
        poll_fn(|cx| session.poll_reply(cx)).await
    }

    /// Releases the grant in `reply`, if there is one. The grant must not have reached any caller.
    pub(crate) fn give_back(&self, reply: &Reply) {
        if let Some((key, token)) = reply.grant() {
            let key = key.clone();
            self.send_soon(SessionMessage::Undelivered { key, token });
        }
    }

    /// Sends a message without waiting, so that `Drop` can use it. If the channel is full, a new
    /// task sends the message.
    fn send_soon(&self, message: SessionMessage) {
        // A closed channel or a missing runtime means that the server is stopping. The message is
        // then dropped, and an unreleased grant expires with its lease.
        if let Err(TrySendError::Full(message)) = self.inbox.messages.try_send(message)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let inbox = self.inbox.clone();
            runtime.spawn(async move { inbox.send(message).await });
        }
    }
}

/// An open session, which is closed when this is dropped.
struct Session<'a> {
    id: SessionId,
    outbox: Arc<Outbox>,
    sessions: &'a LocalSessions,
}

impl Session<'_> {
    /// Polls for the request's reply. Returns `None` if the driver ends the session without one,
    /// which means that the outcome is unknown.
    fn poll_reply(&self, cx: &mut Context<'_>) -> Poll<Option<Envelope<Reply>>> {
        loop {
            let mut next = None;
            let contents = self.outbox.take(cx, 1, |reply| next = Some(reply));
            match next {
                // Skip the announcements of the leader's address and of the protocol level. They do
                // not answer the request.
                Some(news) if matches!(news.message, Reply::Leader(_) | Reply::Level(_)) => {}
                Some(reply) => return Poll::Ready(Some(reply)),
                None if contents.ending => return Poll::Ready(None),
                None => return Poll::Pending,
            }
        }
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        // A reply that is still in the outbox has not reached the caller, so release any grant in
        // it. That leaves no undelivered grants for `Closed` to report.
        for reply in self.outbox.close() {
            self.sessions.give_back(&reply);
        }
        self.sessions.send_soon(SessionMessage::Closed {
            session: self.id,
            undelivered: Vec::new(),
        });
    }
}
