//! Follows the holders of a key, with one long poll after another. A user's watch has a poller, and
//! so does an exclusive ticket that watches for a release by force.
//!
//! Each poll names the version of the holders that the last one returned. The server replies when
//! its version differs, or after 30 s. Versions are the same on every node, so a poll that is
//! repeated on a new leader misses no change of the newest state.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{Holder, Holders, Key, Version};

use crate::Error;
use crate::call::carrier::Carrier as _;
use crate::call::limits::Permit;
use crate::call::request::{RELEASE_TIMEOUT, Repeatable};
use crate::connection::contact::Contact;
use crate::connection::dispatcher::Dispatcher;

/// The time for which the server holds a poll if nothing changes.
const POLL_WAIT: Duration = Duration::from_secs(30);

/// The pause after a poll that failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

type PollAnswer = oneshot::Receiver<Result<Arc<Holders>, Error>>;

/// The polls of one key.
pub(crate) struct KeyPoller {
    pub(crate) key: Key,
    /// The version of the holders that [`Self::next`] returned last.
    seen: Version,
    /// `Some` for a ticket's own watch, which keeps its permit between polls. A user's watch takes
    /// one for each poll.
    ticket_permit: Option<Arc<Permit>>,
    /// The current poll and its deadline. A poll cannot be cancelled on the server, so it is kept
    /// here, and the next call resumes it if the caller has dropped its future.
    in_flight: Option<(PollAnswer, Instant)>,
}

impl KeyPoller {
    pub(crate) fn new(key: Key) -> Self {
        Self {
            key,
            seen: Version::NONE,
            ticket_permit: None,
            in_flight: None,
        }
    }

    /// Makes the poller of a ticket. It gives up when the server is at a limit.
    pub(crate) fn of_ticket(key: Key, permit: Permit) -> Self {
        Self {
            key,
            seen: Version::NONE,
            ticket_permit: Some(Arc::new(permit)),
            in_flight: None,
        }
    }

    /// Returns the holders once they differ from those that it returned last. A user's watch passes
    /// its `contact`, which records whether the leader is reachable, and this keeps it up to date.
    pub(crate) async fn next(
        &mut self,
        dispatcher: &Dispatcher,
        mut contact: Option<&mut Contact>,
    ) -> Result<Vec<Holder>, Error> {
        loop {
            let state = match &mut contact {
                Some(contact) => self.poll_with_contact(dispatcher, contact).await,
                None => self.poll(dispatcher, self.seen).await,
            };
            match state {
                // Nothing has changed, so poll again.
                Ok(state) if state.version() == self.seen => {}
                Ok(state) => {
                    self.seen = state.version();
                    return Ok(state.to_vec());
                }
                Err(Error::Busy) if self.ticket_permit.is_some() => return Err(Error::Busy),
                Err(error) if is_transient(&error, dispatcher) => {
                    dispatcher.pause_until(Instant::now() + RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Polls for a user's watch, and updates `contact` according to the result.
    async fn poll_with_contact(
        &mut self,
        dispatcher: &Dispatcher,
        contact: &mut Contact,
    ) -> Result<Arc<Holders>, Error> {
        loop {
            // A poll without a version gets its reply at once, which shows that contact is back.
            let after = if contact.is_lost() {
                Version::NONE
            } else {
                self.seen
            };
            let state = tokio::select! {
                biased;
                state = self.poll(dispatcher, after) => state,
                () = contact.timed_out(dispatcher) => {
                    // Replace the long poll by one that gets a reply as soon as there is a leader.
                    self.in_flight = None;
                    contact.set(false, &self.key);
                    continue;
                }
            };
            match &state {
                Ok(_) => contact.set(true, &self.key),
                // A limit was reached, which is no outage.
                Err(Error::Busy | Error::ClientCapacity) => {}
                Err(error) if is_transient(error, dispatcher) => contact.set(false, &self.key),
                Err(_) => {}
            }
            return state;
        }
    }

    /// Awaits the poll in flight. If there is none, first submits one for a change after version
    /// `after`.
    async fn poll(
        &mut self,
        dispatcher: &Dispatcher,
        after: Version,
    ) -> Result<Arc<Holders>, Error> {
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
                let (key, needs_contact) = (self.key.clone(), self.ticket_permit.is_none());
                let answer = submit(dispatcher, key, after, needs_contact, deadline, permit);
                self.in_flight.insert((answer, deadline))
            }
        };
        let state = dispatcher.receive(answer, *deadline).await;
        self.in_flight = None;
        state
    }
}

/// Returns whether a watch continues after `error`. A refusal of the credentials is transient if
/// they have worked before, because a rotation is then likely.
fn is_transient(error: &Error, dispatcher: &Dispatcher) -> bool {
    error.is_temporary()
        || matches!(error, Error::Auth | Error::Protocol) && dispatcher.expects_new_credentials()
}

/// Returns the current holders of `key`.
pub(crate) async fn holders(dispatcher: &Dispatcher, key: Key) -> Result<Vec<Holder>, Error> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    // Take a permit for releases, because closing waits for those. This future holds it, not the
    // request, so a look-up whose caller is gone does not delay closing.
    let _place = dispatcher.limits.admit_release(deadline).await?;
    let permit = Arc::new(dispatcher.limits.admit_look_up(deadline).await?);
    let answer = submit(dispatcher, key, Version::NONE, false, deadline, permit);
    let state = dispatcher.receive(answer, deadline).await?;
    Ok(state.to_vec())
}

/// Submits one poll, and returns the channel for its result.
fn submit(
    dispatcher: &Dispatcher,
    key: Key,
    after: Version,
    needs_contact: bool,
    deadline: Instant,
    permit: Arc<Permit>,
) -> PollAnswer {
    let (reply, answer) = oneshot::channel();
    let request = Repeatable::Watch {
        after,
        needs_contact,
        reply,
    };
    dispatcher.submit_repeatable(key, request, deadline, permit);
    answer
}
