//! Hides the types of futures, to shorten the build.
//!
//! tokio's code for a task is compiled again for each type of future that is spawned. And an
//! `async fn` is compiled in each crate that awaits it, with all the generic code that it calls.
//! A box prevents both, for one allocation.

use std::pin::Pin;

/// A future that can be spawned, and whose type depends only on its output.
pub type BoxedTask<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Hides the type of `task`.
pub fn boxed<T>(task: impl Future<Output = T> + Send + 'static) -> BoxedTask<T> {
    Box::pin(task)
}
