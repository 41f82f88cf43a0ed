//! A lock that the blocking client holds.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use wire::Token;

use super::runtime::SharedRuntime;
use crate::{Error, Loss, ReleaseOutcome};

/// A lock that this client holds. It has the functions of [`crate::Ticket`], too.
#[derive(Debug)]
#[must_use = "dropping a ticket releases the lock"]
pub struct Ticket {
    pub(super) ticket: crate::Ticket,
    pub(super) runtime: Arc<SharedRuntime>,
}

impl Ticket {
    /// Blocks until a lock is lost, see [`crate::Ticket::lost`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    pub fn lost(&self) -> Result<Loss, Error> {
        self.runtime.wait(self.ticket.lost())
    }

    /// See [`crate::Ticket::renew`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn renew(&self) -> Result<Duration, Error> {
        self.runtime.run(self.ticket.renew())
    }

    /// Blocks until the next renewal, see [`crate::Ticket::renewed`].
    ///
    /// # Errors
    ///
    /// [`Error::LockLost`] if a lock is lost first, and [`Error::InvalidInput`] if this is called
    /// by asynchronous code.
    pub fn renewed(&self) -> Result<(), Error> {
        self.runtime
            .run(unless_lost(self.ticket.renewed(), self.ticket.lost()))
    }

    /// See [`crate::Ticket::release`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn release(self) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.ticket.release())
    }

    /// See [`crate::Ticket::detach`].
    pub fn detach(self) -> Token {
        self.ticket.detach()
    }
}

impl Deref for Ticket {
    type Target = crate::Ticket;

    fn deref(&self) -> &crate::Ticket {
        &self.ticket
    }
}

/// Awaits a renewal, and fails if the lock is lost first. A thread cannot be cancelled, so it must
/// not wait for a renewal that never comes.
pub(super) async fn unless_lost(
    renewed: impl Future<Output = ()>,
    lost: impl Future<Output = Loss>,
) -> Result<(), Error> {
    tokio::select! {
        biased;
        _ = lost => Err(Error::LockLost),
        () = renewed => Ok(()),
    }
}
