//! Leader election with the blocking client.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use wire::Holder;

use super::runtime::SharedRuntime;
use crate::{Error, Loss, ReleaseOutcome};

/// A request to lead, see [`crate::Elect`].
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before `acquire` is called"]
pub struct Elect {
    pub(super) request: crate::Elect,
    pub(super) runtime: Arc<SharedRuntime>,
}

impl Elect {
    /// See [`crate::Elect::lease`].
    pub fn lease(mut self, lease: Duration) -> Self {
        self.request = self.request.lease(lease);
        self
    }

    /// See [`crate::Elect::work_budget`].
    pub fn work_budget(mut self, budget: Duration) -> Self {
        self.request = self.request.work_budget(budget);
        self
    }

    /// Waits until this process leads. [`Client::close`](super::Client::close) in another thread
    /// ends the wait.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Elect`].
    pub fn acquire(self) -> Result<Leadership, Error> {
        Ok(Leadership {
            leadership: self.runtime.run(self.request.into_future())?,
            runtime: self.runtime,
        })
    }
}

/// The right to lead. It has the functions of [`crate::Leadership`], too.
#[derive(Debug)]
#[must_use = "dropping it resigns"]
pub struct Leadership {
    pub(crate) leadership: crate::Leadership,
    pub(crate) runtime: Arc<SharedRuntime>,
}

impl Leadership {
    /// Blocks until the leader must stop, see [`crate::Leadership::lost`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::blocking::*;
    /// # fn example(leadership: Leadership) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut scheduler = std::process::Command::new("scheduler").spawn()?;
    /// leadership.lost()?;
    /// scheduler.kill()?;
    /// scheduler.wait()?; // The drop of the leadership lets the successor in, so it comes last.
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> Result<Loss, Error> {
        self.runtime.wait(self.leadership.lost())
    }

    /// See [`crate::Leadership::resign`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn resign(self) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.leadership.resign())
    }
}

impl Deref for Leadership {
    type Target = crate::Leadership;

    fn deref(&self) -> &crate::Leadership {
        &self.leadership
    }
}

/// See [`crate::Leaders`]. [`Client::close`](super::Client::close) in another thread ends a wait.
#[derive(Debug)]
#[must_use = "nothing is sent before `next` is called"]
pub struct Leaders {
    pub(super) leaders: crate::Leaders,
    pub(super) runtime: Arc<SharedRuntime>,
}

impl Leaders {
    /// See [`crate::Watch::on_contact`].
    pub fn on_contact(mut self, listener: impl FnMut(bool) + Send + Sync + 'static) -> Self {
        self.leaders = self.leaders.on_contact(listener);
        self
    }

    /// See [`crate::Leaders::next`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    #[allow(
        clippy::should_implement_trait,
        reason = "it never ends, and an error is no item"
    )]
    pub fn next(&mut self) -> Result<Option<Holder>, Error> {
        self.runtime.run(self.leaders.next())
    }
}
