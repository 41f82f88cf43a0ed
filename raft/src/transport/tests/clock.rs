//! Clocks that a stall of the machine does not move, for tests with real sockets.

use std::sync::mpsc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time;

use super::nodes::SOON;

/// One step of the clock in [`without_stalls`].
const STEP: Duration = Duration::from_millis(5);

/// Runs `work` while tokio's clock stands still. Panics if `work` has to wait for a timer.
pub(super) async fn without_timers<T>(work: impl Future<Output = T>) -> T {
    // A paused clock jumps to the next timer when all tasks wait, unless a blocking task runs.
    let (_working, ended) = mpsc::channel::<()>();
    let watchdog = spawn_blocking(move || ended.recv_timeout(SOON));
    time::pause();
    let output = tokio::select! {
        output = work => output,
        _ = watchdog => panic!("not finished within {SOON:?} of real time"),
    };
    time::resume();
    output
}

/// Runs `work` while tokio's clock follows real time in steps. A stall counts as one step.
pub(super) async fn without_stalls<T>(work: impl Future<Output = T>) -> T {
    let ticking = async {
        loop {
            spawn_blocking(|| std::thread::sleep(STEP)).await.unwrap();
            time::advance(STEP).await;
        }
    };
    without_timers(async {
        tokio::select! {
            output = work => output,
            never = ticking => never,
        }
    })
    .await
}
