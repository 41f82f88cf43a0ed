//! The runtime of a blocking client. Its one worker thread runs the client's tasks, and each
//! blocking call waits for the asynchronous one with `block_on`.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Waker};

use tokio::runtime::{self, Runtime};
use tokio::task::consume_budget;

use crate::Error;
use crate::connection::dispatcher::Dispatcher;

/// The runtime that the client's clones and its tickets share. Each of them declares it as its last
/// field, so that a ticket's release has begun when this is dropped.
pub(crate) struct SharedRuntime {
    /// `None` only during the drop.
    runtime: Option<Runtime>,
    dispatcher: Arc<Dispatcher>,
}

impl SharedRuntime {
    pub(super) fn new(runtime: Runtime, dispatcher: Arc<Dispatcher>) -> Self {
        Self {
            runtime: Some(runtime),
            dispatcher,
        }
    }

    /// Blocks until `future` ends. Fails if the caller is asynchronous code, which must not block.
    pub(crate) fn run<T>(
        &self,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let runtime = self
            .runtime
            .as_ref()
            .expect("only its drop takes the runtime");
        if is_asynchronous() {
            return Err(Error::InvalidInput(
                "the blocking client is called by asynchronous code".into(),
            ));
        }
        runtime.block_on(future)
    }

    /// Calls [`Self::run`] for a future whose output is not a `Result` with the crate's [`Error`].
    pub(super) fn wait<T>(&self, future: impl Future<Output = T>) -> Result<T, Error> {
        self.run(async { Ok(future.await) })
    }
}

/// Returns whether the caller is asynchronous code of tokio.
///
/// A thread that may block can have a current runtime, too. But only asynchronous code has a budget
/// (<https://docs.rs/tokio/latest/tokio/task/coop>): after a number of operations in one go, tokio
/// makes it yield. So this uses the budget up. A refused caller loses nothing else by it.
fn is_asynchronous() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    let mut has_to_yield = || pin!(consume_budget()).poll(&mut context).is_pending();
    // tokio counts the budget in a byte.
    runtime::Handle::try_current().is_ok() && (0..=u8::MAX).any(|_| has_to_yield())
}

impl Drop for SharedRuntime {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else {
            return;
        };
        if self.dispatcher.limits.is_idle() {
            return runtime.shutdown_background();
        }
        // Releases are still in flight, so let the client finish closing first. This uses a task
        // and a channel, because `block_on` panics inside a runtime, and in the destructor of a
        // thread-local.
        let (dispatcher, (ended, end)) = (Arc::clone(&self.dispatcher), mpsc::channel());
        runtime.handle().clone().spawn(async move {
            dispatcher.until_close_completes().await;
            runtime.shutdown_background();
            let _ = ended.send(());
        });
        // A wait inside a runtime would stop its other tasks.
        if runtime::Handle::try_current().is_err() {
            let _ = end.recv();
        }
    }
}

impl fmt::Debug for SharedRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedRuntime(..)")
    }
}
