//! Waiting for a condition, in place of a sleep that is either too long or too short.

use std::fmt::Display;
use std::time::Duration;

/// Shortest and longest pause between two checks in a thread.
const THREAD_POLL_MIN: Duration = Duration::from_millis(5);
const THREAD_POLL_MAX: Duration = Duration::from_millis(500);

/// Pause between two checks in a task.
const TASK_POLL: Duration = Duration::from_millis(2);

/// Blocks until `check` returns a value, and returns it. Panics with `what` after `within`.
#[track_caller]
pub fn eventually<T>(what: &str, within: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let start = std::time::Instant::now();
    loop {
        let checked = std::time::Instant::now();
        if let Some(value) = check() {
            return value;
        }
        // From before the check, so that one more follows a stall of the machine.
        assert!(checked - start < within, "not within {within:?}: {what}");
        // A check that starts a process must not take the CPU from the servers that it waits for.
        std::thread::sleep((4 * checked.elapsed()).clamp(THREAD_POLL_MIN, THREAD_POLL_MAX));
    }
}

/// Like [`eventually`], on tokio's clock. `what` is formatted only on failure, so it can show the
/// state at that time.
pub async fn until<T>(
    what: impl Display,
    within: Duration,
    mut check: impl FnMut() -> Option<T>,
) -> T {
    let start = tokio::time::Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(start.elapsed() < within, "not within {within:?}: {what}");
        tokio::time::sleep(TASK_POLL).await;
    }
}
