//! The first failure of a store, after which it accepts no more writes.
//!
//! After a failed sync, the kernel may drop the dirty pages and then report success for the next
//! sync. So the content of the disk is unknown from then on, and the store retries nothing. It
//! keeps the first failure and returns it from every later call, and the process must stop. At the
//! next startup, recovery finds out what is on the disk.

use std::sync::Arc;

use tokio::sync::watch;

use crate::error::Error;

/// The first failure of a store, if there was one. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Failure(Arc<watch::Sender<Option<String>>>);

impl Failure {
    pub(crate) fn new() -> Failure {
        Failure(Arc::new(watch::Sender::new(None)))
    }

    /// Records `why` if it is the first failure, and otherwise does nothing. It logs nothing,
    /// because the owner of the store [subscribes](Self::subscribe) to the failure and reports it.
    pub(crate) fn set(&self, why: &str) {
        self.0.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                *failure = Some(why.to_owned());
            }
            first
        });
    }

    /// Records an error as the failure, and returns it.
    pub(crate) fn fail(&self, error: Error) -> Error {
        self.set(&error.to_string());
        error
    }

    /// Returns an error if the store has failed.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match &*self.0.borrow() {
            Some(why) => Err(Error::Poisoned(why.clone())),
            None => Ok(()),
        }
    }

    /// Returns a channel that receives the failure.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.0.subscribe()
    }
}
