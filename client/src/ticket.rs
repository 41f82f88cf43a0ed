//! A lock that is held.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use wire::{Key, Token};

use crate::Error;
use crate::call::{Grant, RELEASE_TIMEOUT, ReleaseOutcome};
use crate::clock::{LeaseValidity, sleep_until};
use crate::handles::DispatcherHandle;

/// The interval at which [`Ticket::lease_over`] reads the clock. Its timer stops while the machine
/// sleeps, the clock does not.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A lock that this client holds until [`Ticket::remaining`] is zero. If it is dropped without
/// [`Ticket::release`], it is released in the background and the outcome is not told.
#[must_use = "dropping a ticket releases the lock"]
pub struct Ticket {
    grant: Grant,
    /// Keeps the connections open for the release.
    dispatcher: DispatcherHandle,
}

impl Ticket {
    pub(crate) fn new(grant: Grant, dispatcher: DispatcherHandle) -> Self {
        Self { grant, dispatcher }
    }

    /// Returns the lock's name.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// println!("holding {}", ticket.key());
    /// # Ok(()) }
    /// ```
    pub fn key(&self) -> &Key {
        &self.grant.key
    }

    /// Returns the fencing token. Pass it with each write to what the lock protects. The receiver
    /// must refuse a token that is less than one it has seen (see [`fencing`](crate::fencing)).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// let fence: u64 = ticket.token().get();
    /// # Ok(()) }
    /// ```
    pub fn token(&self) -> Token {
        self.grant.token
    }

    /// Returns the time for which the lock is surely still held. It is counted from before the
    /// server granted the lock, on a clock that goes on while the machine sleeps.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// while ticket.remaining() > Duration::from_secs(2) {
    ///     // One step of the work, which takes less than 2 s.
    /// }
    /// # Ok(()) }
    /// ```
    pub fn remaining(&self) -> Duration {
        self.grant.validity.remaining()
    }

    /// Returns the time until which the lock is surely held, as far as is known now. Do not keep
    /// it, but call this again: an [`Instant`](std::time::Instant) stops while the machine sleeps,
    /// and the lease does not.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// # let query = async {};
    /// let answer = tokio::time::timeout_at(ticket.valid_until().into(), query).await;
    /// # Ok(()) }
    /// ```
    pub fn valid_until(&self) -> std::time::Instant {
        std::time::Instant::now() + self.remaining()
    }

    /// Returns a future that ends when the lease is over by the client's own clock, so that work
    /// can be cancelled in time.
    ///
    /// After a sleep of the machine the end is noticed within a second of waking. The future does
    /// not borrow the ticket, and a release does not end it. It ends at once if no timer is left:
    /// that is so outside of tokio when the client's runtime has ended.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// # let work = async {};
    /// tokio::select! {
    ///     biased;
    ///     () = ticket.lease_over() => eprintln!("the work is cancelled"),
    ///     () = work => {}
    /// }
    /// # Ok(()) }
    /// ```
    pub fn lease_over(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease_down_to(Duration::ZERO)
    }

    /// Returns a future that ends when no more than `rest` is left of the lease.
    pub(crate) fn lease_down_to(&self, rest: Duration) -> impl Future<Output = ()> + Send + use<> {
        let validity = self.grant.validity;
        let home = self.dispatcher.settings.runtime.clone();
        async move { wait_until_left(rest, validity, &home).await }
    }

    /// Releases the lock. The release is tried for 5 s, over new connections if necessary. If the
    /// future is dropped, it is tried in the background.
    ///
    /// # Errors
    ///
    /// After each of them the lock ends with its lease at the latest.
    /// - [`Error::Indeterminate`]: there was no answer.
    /// - [`Error::NotConnected`], [`Error::NoLeader`], [`Error::Auth`], [`Error::Protocol`],
    ///   [`Error::UnknownReason`]: the release was not sent.
    /// - [`Error::Closed`]: the client was closed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// if ticket.release().await? == ReleaseOutcome::NotCurrent {
    ///     eprintln!("the lock was lost before its release");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn release(self) -> Result<ReleaseOutcome, Error> {
        let Self {
            mut grant,
            dispatcher,
        } = self;
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        // Until there is a place for the release, a drop of this future drops the grant, which is
        // released in the background then. If no place becomes free, the same happens, and the
        // outcome of that is not known here.
        let permit = dispatcher.limits.admit_release(deadline).await;
        let permit = permit.map_err(|error| match error {
            Error::ClientCapacity => Error::Indeterminate,
            error => error,
        })?;
        grant.disarm();
        let (key, token) = (grant.key.clone(), grant.token);
        dispatcher.release(key, token, deadline, permit).await
    }

    /// Leaves the lock held and returns its token. The lock ends when the token is released
    /// ([`Client::release`](crate::Client::release)), or with its lease.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// println!("ticketing release order-1 {}", ticket.detach());
    /// # Ok(()) }
    /// ```
    pub fn detach(mut self) -> Token {
        self.grant.disarm();
        self.grant.token
    }
}

async fn wait_until_left(rest: Duration, validity: LeaseValidity, home: &Handle) {
    loop {
        let remaining = validity.remaining().saturating_sub(rest);
        if remaining.is_zero() {
            return;
        }
        let next = Instant::now() + remaining.min(LEASE_CHECK_INTERVAL);
        if sleep_until(home, next).await.is_err() {
            return;
        }
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("key", &self.grant.key)
            .field("token", &self.grant.token)
            .field("remaining", &self.remaining())
            .finish()
    }
}
