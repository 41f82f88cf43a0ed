//! Following the holders of a key with the blocking client.

use std::sync::Arc;

use wire::Holder;

use super::runtime::SharedRuntime;
use crate::Error;

/// See [`crate::Watch`]. [`Client::close`](super::Client::close) in another thread ends a wait.
#[derive(Debug)]
#[must_use = "nothing is sent before `next` is called"]
pub struct Watch {
    pub(super) watch: crate::Watch,
    pub(super) runtime: Arc<SharedRuntime>,
}

impl Watch {
    /// See [`crate::Watch::on_contact`].
    pub fn on_contact(mut self, listener: impl FnMut(bool) + Send + Sync + 'static) -> Self {
        self.watch = self.watch.on_contact(listener);
        self
    }

    /// See [`crate::Watch::next`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    #[allow(
        clippy::should_implement_trait,
        reason = "it never ends, and an error is no item"
    )]
    pub fn next(&mut self) -> Result<Vec<Holder>, Error> {
        self.runtime.run(self.watch.next())
    }
}
