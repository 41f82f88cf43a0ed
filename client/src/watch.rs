//! Following the holders of a key, with one long poll after another.
//!
//! Each poll names the version that the last one returned. Versions are the same on every node, so
//! a poll that is repeated on a new leader misses no change of the newest state.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::Key;
use wire::level2::{Holder, Holders, Version};

use crate::Error;
use crate::call::{Permit, RELEASE_TIMEOUT, Repeatable};
use crate::dispatcher::Dispatcher;
use crate::handles::DispatcherHandle;

/// The time for which the server holds a poll if nothing changes.
const POLL_WAIT: Duration = Duration::from_secs(30);

/// The pause after a poll that failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

type PollAnswer = oneshot::Receiver<Result<Arc<Holders>, Error>>;

/// The holders of a key as they change, made by [`Client::watch`](crate::Client::watch).
///
/// A watch is advisory. It can lag, for example while a leader is cut off, so never conclude from
/// it that you hold a lock. One client has up to 768 polls in flight; further watches take turns.
#[must_use = "nothing is sent before `next` is called"]
pub struct Watch {
    dispatcher: DispatcherHandle,
    /// The poller, or the reason why the caller's key is invalid.
    poller: Result<KeyPoller, String>,
}

impl Watch {
    pub(crate) fn new(dispatcher: DispatcherHandle, key: Result<Key, String>) -> Self {
        let poller = key.map(|key| KeyPoller {
            key,
            seen: Version::NONE,
            ticket_permit: None,
            in_flight: None,
        });
        Self { dispatcher, poller }
    }

    /// Returns the current holders at the first call, and afterwards waits until they have
    /// changed. They are in order of token. Quick changes may be coalesced, but the newest state
    /// always arrives. The wait outlasts failovers and outages, and dropping it loses nothing.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`], [`Error::Unsupported`], [`Error::Forbidden`], [`Error::Auth`],
    /// [`Error::Protocol`], [`Error::Closed`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(mut watch: Watch) -> Result<(), Error> {
    /// while !watch.next().await?.is_empty() {}
    /// println!("the key is free");
    /// # Ok(()) }
    /// ```
    pub async fn next(&mut self) -> Result<Vec<Holder>, Error> {
        match &mut self.poller {
            Ok(poller) => poller.next(&self.dispatcher).await,
            Err(fault) => Err(Error::InvalidInput(fault.clone())),
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.poller.as_ref().map(|poller| &poller.key);
        f.debug_struct("Watch").field("key", &key).finish()
    }
}

/// The polls of one key.
pub(crate) struct KeyPoller {
    key: Key,
    seen: Version,
    /// The place of a ticket's own watch, which it keeps between polls.
    ticket_permit: Option<Arc<Permit>>,
    /// Kept here and not in a future, because the server cannot cancel a poll.
    in_flight: Option<(PollAnswer, Instant)>,
}

impl KeyPoller {
    /// Makes the poller of a ticket. It gives up when the server is at a limit.
    pub(crate) fn of_ticket(key: Key, permit: Permit) -> Self {
        Self {
            key,
            seen: Version::NONE,
            ticket_permit: Some(Arc::new(permit)),
            in_flight: None,
        }
    }

    pub(crate) async fn next(&mut self, dispatcher: &Dispatcher) -> Result<Vec<Holder>, Error> {
        loop {
            match self.poll(dispatcher).await {
                Ok(state) if state.version == self.seen => {}
                Ok(state) => {
                    self.seen = state.version;
                    return Ok(Arc::unwrap_or_clone(state).holders);
                }
                Err(Error::Busy) if self.ticket_permit.is_some() => return Err(Error::Busy),
                Err(error) if error.is_temporary() => {
                    dispatcher.pause_until(Instant::now() + RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn poll(&mut self, dispatcher: &Dispatcher) -> Result<Arc<Holders>, Error> {
        let (answer, deadline) = match &mut self.in_flight {
            Some(in_flight) => in_flight,
            None => {
                let permit = match &self.ticket_permit {
                    Some(permit) => Arc::clone(permit),
                    None => {
                        let admitted = dispatcher.limits.admit_watch(Instant::now() + POLL_WAIT);
                        Arc::new(admitted.await?)
                    }
                };
                let deadline = Instant::now() + POLL_WAIT + RELEASE_TIMEOUT;
                let answer = submit(dispatcher, self.key.clone(), self.seen, deadline, permit);
                self.in_flight.insert((answer, deadline))
            }
        };
        let state = dispatcher.receive(answer, *deadline).await;
        self.in_flight = None;
        state
    }
}

/// Returns the current holders of `key`.
pub(crate) async fn holders(dispatcher: &Dispatcher, key: Key) -> Result<Vec<Holder>, Error> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    // It is answered at once, so it shares the limit of releases and not that of long polls.
    let permit = Arc::new(dispatcher.limits.admit_release(deadline).await?);
    let answer = submit(dispatcher, key, Version::NONE, deadline, permit);
    let state = dispatcher.receive(answer, deadline).await?;
    Ok(Arc::unwrap_or_clone(state).holders)
}

fn submit(
    dispatcher: &Dispatcher,
    key: Key,
    after: Version,
    deadline: Instant,
    permit: Arc<Permit>,
) -> PollAnswer {
    let (reply, answer) = oneshot::channel();
    dispatcher.submit_repeatable(key, Repeatable::Watch { after, reply }, deadline, permit);
    answer
}
