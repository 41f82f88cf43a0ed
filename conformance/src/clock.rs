//! How far the clocks of two processes can be trusted to agree.

use std::time::Duration;

/// The part of a duration by which two clocks may differ: time daemons change the speed of some
/// clocks, and not that of others.
const TOLERANCE: u32 = 10;

/// Returns the shortest duration that another clock may show.
pub(super) fn at_least(duration: Duration) -> Duration {
    duration - duration / TOLERANCE
}
