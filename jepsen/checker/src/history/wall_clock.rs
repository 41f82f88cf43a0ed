//! The wall clock that goes with the time of a history.

use super::event::MS;

/// The wall clock at the start of a history: a whole minute in 2001, in milliseconds from 1970.
const WALL_START_MS: u64 = 1_000_000_020_000;

/// How many times faster the wall clock runs, so that a schedule of minutes ticks every 2 s.
const WALL_SPEED: u64 = 30;

/// Returns the wall clock of the workload `jobs` at a time of the history, in milliseconds from
/// 1970. Simulated hosts have the same, and real servers are years ahead of it.
pub fn wall_ms(at: u64) -> u64 {
    WALL_START_MS + at / MS * WALL_SPEED
}
