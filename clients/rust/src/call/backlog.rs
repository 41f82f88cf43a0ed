//! The releases and withdrawals of calls with `retry` that got no reply in their first 5 s.
//!
//! Handles: a key that stays locked for the rest of its lease, because its holder finished during
//! an outage. The request is repeated until a leader replies. It names the call's claim, so however
//! late it arrives, it cannot end another call's grant.
//!
//! Sticky locks and runs do not use the backlog: a late release could overtake a run's finish, and
//! the run would then have no record. Closing does not wait for the backlog, and its requests do
//! not count against the limits of other calls.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use wire::{Claim, Key, Token};

/// The time for which a request continues. It is well above the longest lease, because leases do
/// not count the time without a leader.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(600);

/// The maximum number of waiting requests: as many as the locks that a cluster can hold.
const BACKLOG_MAX: usize = 65_536;

/// The maximum number in flight. The server processes 512 releases, renewals and withdrawals at a
/// time, and the backlog must leave room for the renewals.
const IN_FLIGHT_MAX: usize = 64;

/// The claim that a release or withdrawal names, and the backlog in which that request continues if
/// it gets no reply.
pub(crate) struct EndingClaim {
    pub(crate) secret: Claim,
    pub(crate) backlog: Option<Arc<Backlog>>,
}

impl EndingClaim {
    /// Moves a failed release to the backlog, or a failed withdrawal if `token` is `None`. If the
    /// call has no backlog, or the backlog is full, the grant ends with its lease.
    pub(crate) fn move_to_backlog(&self, key: &Key, token: Option<Token>) {
        let Some(backlog) = &self.backlog else { return };
        let mut waiting = backlog.waiting();
        if waiting.len() < BACKLOG_MAX {
            waiting.push_back(Unanswered {
                key: key.clone(),
                token,
                claim: self.secret,
                deadline: Instant::now() + BACKLOG_TIMEOUT,
            });
            backlog.added.notify_one();
        }
    }
}

/// A request in the backlog: a release, or a withdrawal if it has no token.
#[derive(Debug)]
pub(crate) struct Unanswered {
    pub(crate) key: Key,
    pub(crate) token: Option<Token>,
    pub(crate) claim: Claim,
    pub(crate) deadline: Instant,
}

#[derive(Debug)]
pub(crate) struct Backlog {
    /// The requests that are not in flight yet, oldest first.
    waiting: Mutex<VecDeque<Unanswered>>,
    /// Wakes [`Self::drain`].
    added: Notify,
    /// Has [`IN_FLIGHT_MAX`] permits, and each request in flight holds one.
    places: Arc<Semaphore>,
}

impl Backlog {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            added: Notify::new(),
            places: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
        })
    }

    /// Passes each request to `send`, oldest first, with a permit that it must hold while it is in
    /// flight. A request whose deadline has passed is dropped.
    pub(crate) async fn drain(&self, send: impl Fn(Unanswered, OwnedSemaphorePermit)) -> ! {
        loop {
            let Some(request) = self.waiting().pop_front() else {
                self.added.notified().await;
                continue;
            };
            let place = Arc::clone(&self.places).acquire_owned().await;
            if Instant::now() < request.deadline {
                send(request, place.expect("the semaphore is never closed"));
            }
        }
    }

    pub(crate) fn has_requests_in_flight(&self) -> bool {
        self.places.available_permits() < IN_FLIGHT_MAX
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Unanswered>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_backlog_takes_no_more() {
        let (backlog, key) = (Backlog::new(), "k".parse().unwrap());
        let claim = EndingClaim {
            secret: Claim::new([1; 16]).unwrap(),
            backlog: Some(Arc::clone(&backlog)),
        };
        (0..=BACKLOG_MAX).for_each(|_| claim.move_to_backlog(&key, None));
        assert_eq!(backlog.waiting().len(), BACKLOG_MAX);
    }
}
