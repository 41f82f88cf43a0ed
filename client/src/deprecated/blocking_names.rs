//! The blocking twins of the [earlier names](super::names).

#![allow(deprecated, reason = "they refer to each other")]

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use super::names::if_unanswered;
use crate::blocking::{Acquire, Client, Leadership, TicketSet};
use crate::{BusyCause, Error, Key};

/// The earlier name of [`TicketSet`].
#[deprecated(note = "use `TicketSet`")]
pub type Tickets = TicketSet;

impl Client {
    /// See [`crate::Client::semaphore`].
    #[deprecated(note = "use `lock(key, budget).permits(n)`")]
    pub fn semaphore(
        &self,
        name: impl TryInto<Key, Error: Display>,
        permits: usize,
        budget: Duration,
    ) -> Acquire {
        Acquire {
            request: self.client.semaphore(name, permits, budget),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::campaign`]. [`Client::close`] in another thread ends the wait.
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    #[deprecated(note = "use `elect`")]
    pub fn campaign(
        &self,
        key: impl TryInto<Key, Error: Display>,
        lease: Duration,
        notice: Duration,
    ) -> Result<Leadership, Error> {
        Ok(Leadership {
            leadership: self.runtime.run(self.client.campaign(key, lease, notice))?,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// See [`crate::Client::busy_cause`].
    #[deprecated(note = "use `Acquire::detailed`, whose error has the cause")]
    pub fn busy_cause(&self) -> Option<BusyCause> {
        self.client.busy_cause()
    }
}

impl<Held> Acquire<Held> {
    /// See [`crate::Acquire::ask_again`].
    #[deprecated(note = "use `retry` or `on_retry`")]
    pub fn ask_again(self, notice: fn()) -> Self {
        self.on_retry(if_unanswered(notice))
    }
}
