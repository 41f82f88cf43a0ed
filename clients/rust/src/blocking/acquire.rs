//! A blocking request for a lock.

use std::sync::Arc;
use std::time::Duration;

use super::runtime::SharedRuntime;
use super::{Ticket, TicketSet};
use crate::api::acquire::{release_after_work, release_all_after_work};
use crate::{AcquireError, Error};

/// A request for a lock, see [`crate::Acquire`].
#[derive(Debug)]
#[must_use = "nothing is sent before `acquire` or `run` is called"]
pub struct Acquire<Held = crate::Ticket> {
    pub(crate) request: crate::Acquire<Held>,
    pub(crate) runtime: Arc<SharedRuntime>,
}

// Not derived, which would require `Held: Clone`.
impl<Held> Clone for Acquire<Held> {
    fn clone(&self) -> Self {
        Self {
            request: self.request.clone(),
            runtime: Arc::clone(&self.runtime),
        }
    }
}

impl<Held> Acquire<Held> {
    /// See [`crate::Acquire::wait`].
    pub fn wait(mut self, wait: Duration) -> Self {
        self.request = self.request.wait(wait);
        self
    }

    /// See [`crate::Acquire::lease`].
    pub fn lease(mut self, lease: Duration) -> Self {
        self.request = self.request.lease(lease);
        self
    }

    /// See [`crate::Acquire::await_answer`].
    pub fn await_answer(mut self) -> Self {
        self.request = self.request.await_answer();
        self
    }

    /// See [`crate::Acquire::retry`].
    pub fn retry(mut self) -> Self {
        self.request = self.request.retry();
        self
    }

    /// See [`crate::Acquire::on_retry`].
    pub fn on_retry(mut self, listener: impl Fn(&AcquireError) + Send + Sync + 'static) -> Self {
        self.request = self.request.on_retry(listener);
        self
    }

    /// See [`crate::Acquire::notice`].
    pub fn notice(mut self, notice: Duration) -> Self {
        self.request = self.request.notice(notice);
        self
    }

    /// See [`crate::Acquire::renew_until_refused`].
    pub fn renew_until_refused(mut self) -> Self {
        self.request = self.request.renew_until_refused();
        self
    }

    /// See [`crate::Acquire::wait_forever`].
    pub fn wait_forever(mut self) -> Self {
        self.request = self.request.wait_forever();
        self
    }

    /// See [`crate::Acquire::label`].
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.request = self.request.label(label);
        self
    }

    /// See [`crate::Acquire::renew`].
    pub fn renew(mut self) -> Self {
        self.request = self.request.renew();
        self
    }

    /// See [`crate::Acquire::max_hold`].
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.request = self.request.max_hold(max_hold);
        self
    }

    /// See [`crate::Acquire::shared`].
    pub fn shared(mut self) -> Self {
        self.request = self.request.shared();
        self
    }

    /// See [`crate::Acquire::permits`].
    pub fn permits(mut self, permits: usize) -> Self {
        self.request = self.request.permits(permits);
        self
    }

    /// See [`crate::Acquire::urgent`].
    pub fn urgent(mut self) -> Self {
        self.request = self.request.urgent();
        self
    }

    fn scoped(mut self) -> Self {
        self.request = self.request.scoped();
        self
    }
}

impl Acquire {
    /// Does the same as [`acquire`](Self::acquire), but an error comes with its causes.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
    pub fn detailed(self) -> Result<Ticket, AcquireError> {
        Ok(Ticket {
            ticket: self.runtime.wait(self.request.detailed())??,
            runtime: self.runtime,
        })
    }

    /// Sends the request and waits for the lock.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
    pub fn acquire(self) -> Result<Ticket, Error> {
        Ok(Ticket {
            ticket: self.runtime.run(self.request.into_future())?,
            runtime: self.runtime,
        })
    }

    /// Asks for the lock, does `work` under it, and releases it. The client's own thread renews the
    /// lock for as long as the work takes, whatever its lease.
    ///
    /// A thread cannot be cancelled, so long work must check [`is_lost`](crate::Ticket::is_lost)
    /// before each step. A step that begins after that check has the work budget to finish. If the
    /// lock was lost, the call fails with [`Error::LockLost`] when the work has returned.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire::run`], except [`Error::LeaseOver`].
    pub fn run<T>(self, work: impl FnOnce(&Ticket) -> T) -> Result<T, Error> {
        let held = self.scoped().acquire()?;
        let done = work(&held);
        held.runtime.run(release_after_work(held.ticket))?;
        Ok(done)
    }
}

impl Acquire<crate::TicketSet> {
    /// Does the same as [`acquire`](Self::acquire), but an error comes with its causes.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
    pub fn detailed(self) -> Result<TicketSet, AcquireError> {
        Ok(TicketSet {
            tickets: self.runtime.wait(self.request.detailed())??,
            runtime: self.runtime,
        })
    }

    /// Sends the request and waits for all locks.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
    pub fn acquire(self) -> Result<TicketSet, Error> {
        Ok(TicketSet {
            tickets: self.runtime.run(self.request.into_future())?,
            runtime: self.runtime,
        })
    }

    /// Asks for all locks, does `work` under them, and releases them.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire::run`].
    pub fn run<T>(self, work: impl FnOnce(&TicketSet) -> T) -> Result<T, Error> {
        let held = self.scoped().acquire()?;
        let done = work(&held);
        held.runtime.run(release_all_after_work(held.tickets))?;
        Ok(done)
    }
}
