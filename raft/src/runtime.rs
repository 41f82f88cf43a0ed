//! The runtime for openraft's tasks: tokio's, with detection of panics.
//!
//! The state machine, the log and the network run in tasks of openraft, which watches its core task
//! only. After a panic in another one the node would go on without that task: no entry would be
//! applied any more, or one follower would get none. [`panicked`] tells the owner of the thread,
//! which stops the node.

use std::thread;
use std::time::Duration;

use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, OptionalSend};
use support::task::boxed;
use tokio::sync::watch;

thread_local! {
    /// True once a task of openraft has panicked on this thread. A node has a thread of its own.
    static PANICKED: watch::Sender<bool> = watch::Sender::new(false);
}

/// Waits until a task of openraft has panicked on this thread.
pub(crate) async fn panicked() {
    let mut panicked = PANICKED.with(watch::Sender::subscribe);
    // An error means that the thread ends, and with it the caller.
    let _ = panicked.wait_for(|panicked| *panicked).await;
}

/// tokio's runtime with detection of panics; see the [module](self).
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

/// Belongs to a task. When the task panics, it is dropped and reports that.
struct PanicGuard;

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            // An error means that the thread is ending.
            let _ = PANICKED.try_with(|panicked| panicked.send_replace(true));
        }
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(boxed(async move {
            let _guard = PanicGuard;
            future.await
        }))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
