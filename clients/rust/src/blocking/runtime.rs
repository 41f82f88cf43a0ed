//! The runtime on which blocking calls wait.

use std::pin::pin;
use std::task::{Context, Waker};

use tokio::runtime::{self, Runtime};
use tokio::task::consume_budget;

use crate::Error;

/// The runtime that the client's clones and its tickets share.
#[derive(Debug)]
pub(crate) struct SharedRuntime(pub(super) Option<Runtime>);

impl SharedRuntime {
    pub(crate) fn run<T>(
        &self,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let runtime = self.0.as_ref().expect("only its drop takes the runtime");
        if is_asynchronous() {
            return Err(Error::InvalidInput(
                "the blocking client is called by asynchronous code".into(),
            ));
        }
        runtime.block_on(future)
    }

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
        if let Some(runtime) = self.0.take() {
            // A drop in asynchronous code must not block, so this does not wait for the thread.
            runtime.shutdown_background();
        }
    }
}
