//! The blocking calls for sticky locks and runs.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use super::{Acquire, Client, Ticket};
use crate::api::acquire::check_key;
use crate::{
    AcquireError, Error, Key, Label, Once, OnceOutcome, ReleaseOutcome, StickyGrant, Token,
};

impl Client {
    /// Returns a request for a sticky lock, see [`crate::Client::acquire_sticky`].
    pub fn acquire_sticky(
        &self,
        key: impl TryInto<Key, Error: Display>,
        holder: &str,
        lease: Duration,
    ) -> Acquire<StickyGrant> {
        Acquire {
            request: self.client.acquire_sticky(key, holder, lease),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// Extends the sticky lock of `holder`.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Client::renew_sticky`].
    pub fn renew_sticky(
        &self,
        key: impl TryInto<Key, Error: Display>,
        holder: &str,
        lease: Option<Duration>,
    ) -> Result<StickyGrant, Error> {
        self.runtime
            .run(self.client.renew_sticky(key, holder, lease))
    }

    /// Releases the sticky lock of `holder`.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Client::release_sticky`].
    pub fn release_sticky(
        &self,
        key: impl TryInto<Key, Error: Display>,
        holder: &str,
        token: Option<Token>,
    ) -> Result<ReleaseOutcome, Error> {
        self.runtime
            .run(self.client.release_sticky(key, holder, token))
    }

    /// Does `work` unless this run has a record. The work cannot be cancelled, so it should check
    /// [`is_lost`](crate::Ticket::is_lost).
    ///
    /// # Errors
    ///
    /// Those of [`crate::Client::once`].
    pub fn once<T, E: From<Error>>(
        &self,
        key: impl TryInto<Key, Error: Display>,
        once: Once,
        work: impl FnOnce(&Ticket) -> Result<T, E>,
    ) -> Result<OnceOutcome<T>, E> {
        let (retry_failed, runtime) = (once.retry_failed, Arc::clone(&self.runtime));
        let (held, warning) = match runtime.run(self.client.begin_once(check_key(key), once))? {
            OnceOutcome::Ran((ticket, warning)) => (Ticket { ticket, runtime }, warning),
            OnceOutcome::Skipped(record) => return Ok(OnceOutcome::Skipped(record)),
        };
        let done = work(&held);
        self.runtime
            .run(held.ticket.end_once(done.is_ok(), retry_failed, warning))?;
        done.map(OnceOutcome::Ran)
    }
}

impl Acquire<StickyGrant> {
    /// Sends the request and waits for the sticky lock.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
    pub fn acquire(self) -> Result<StickyGrant, Error> {
        Ok(self.detailed()?)
    }

    /// Does the same as [`acquire`](Self::acquire), but an error comes with its causes.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
    pub fn detailed(self) -> Result<StickyGrant, AcquireError> {
        self.runtime.wait(self.request.detailed())?
    }
}

impl Ticket {
    /// Begins a run, and returns the label of its record if it has one.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Ticket::begin_run`].
    pub fn begin_run(&mut self, once: Once) -> Result<Option<Label>, Error> {
        self.runtime.run(self.ticket.begin_run(once))
    }

    /// Records the run and releases the lock.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Ticket::finish_run`].
    pub fn finish_run(self, outcome: &str) -> Result<(), Error> {
        self.runtime.run(self.ticket.finish_run(outcome))
    }

    /// Reports a failure, leaves the run to the next caller, and releases the lock.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Ticket::fail_run`].
    pub fn fail_run(self, outcome: &str) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.ticket.fail_run(outcome))
    }
}
