//! Leader election with the blocking client.

use std::ops::Deref;
use std::sync::Arc;

use wire::Holder;

use super::runtime::SharedRuntime;
use crate::{Error, ReleaseOutcome};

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
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(leadership: Leadership) -> Result<(), Error> {
    /// let mut scheduler = std::process::Command::new("scheduler").spawn()?;
    /// leadership.lost()?;
    /// scheduler.kill()?;
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> Result<(), Error> {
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
