//! The polling interval, which converts a count of observations to time.

use std::time::Duration;

use support::condition::Condition;

/// The time between two observations.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns how long a polled condition has lasted, in seconds.
pub(super) fn seconds(condition: &Condition) -> u64 {
    condition.span() * POLL_INTERVAL.as_secs()
}
