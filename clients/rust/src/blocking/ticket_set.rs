//! Several locks that the blocking client holds together.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use wire::{Key, Token};

use super::runtime::SharedRuntime;
use super::ticket::unless_lost;
use crate::{Error, Loss, ReleaseOutcome};

/// Several locks that this client holds. It has the functions of [`crate::TicketSet`], too.
#[derive(Debug)]
#[must_use = "dropping the tickets releases the locks"]
pub struct TicketSet {
    pub(super) tickets: crate::TicketSet,
    pub(super) runtime: Arc<SharedRuntime>,
}

impl TicketSet {
    /// Blocks until a lock is lost, see [`crate::TicketSet::lost`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    pub fn lost(&self) -> Result<Loss, Error> {
        self.runtime.wait(self.tickets.lost())
    }

    /// See [`crate::TicketSet::renew`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn renew(&self) -> Result<Duration, Error> {
        self.runtime.run(self.tickets.renew())
    }

    /// Blocks until the next renewal, see [`crate::TicketSet::renewed`].
    ///
    /// # Errors
    ///
    /// [`Error::LockLost`] if a lock is lost first, and [`Error::InvalidInput`] if this is called
    /// by asynchronous code.
    pub fn renewed(&self) -> Result<(), Error> {
        self.runtime
            .run(unless_lost(self.tickets.renewed(), self.tickets.lost()))
    }

    /// See [`crate::TicketSet::release`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn release(self) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.tickets.release())
    }

    /// See [`crate::TicketSet::detach`].
    pub fn detach(self) -> Vec<(Key, Token)> {
        self.tickets.detach()
    }
}

impl Deref for TicketSet {
    type Target = crate::TicketSet;

    fn deref(&self) -> &crate::TicketSet {
        &self.tickets
    }
}

impl<'a> IntoIterator for &'a TicketSet {
    type Item = &'a crate::Ticket;
    type IntoIter = std::slice::Iter<'a, crate::Ticket>;

    fn into_iter(self) -> Self::IntoIter {
        (&self.tickets).into_iter()
    }
}
