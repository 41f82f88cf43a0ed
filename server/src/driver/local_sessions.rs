//! Sessions inside the process, one for each request. The HTTP API uses them.
//!
//! The coordinator treats them like connections, so their requests share its queues, limits and
//! quotas. Dropping a [call](LocalSessions::call) closes its session. That removes the request's
//! waiter, and releases a grant that the caller has not received. It affects nothing else: a later
//! attempt under the same claim keeps its place or its grant.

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
        let permit = match uses_release_lane(&request.message) {
            true => self.inbox.release_lane.acquire().await.ok(),
            false => None,
        };
        // Reserve room for both messages first, so that a cancelled call sends both or neither. If
        // the driver has stopped, nothing was sent, and the refusal is definitive.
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
    fn poll_reply(&self, cx: &mut Context<'_>) -> Poll<Option<Envelope<Reply>>> {
        loop {
            let mut next = None;
            let contents = self.outbox.take(cx, 1, |reply| next = Some(reply));
            match next {
                // Skip announcements, which do not answer the request.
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
        for reply in self.outbox.close() {
            self.sessions.give_back(&reply);
        }
        self.sessions.send_soon(SessionMessage::Closed {
            session: self.id,
            undelivered: Vec::new(),
        });
    }
}
