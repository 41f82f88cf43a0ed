//! The workloads of protocol level 3.
//!
//! - `sticky`: callers that share names, race, cancel and change their mode, beside ordinary
//!   lockers. `by_name` makes and records their calls.
//! - `once`: hosts with different wall clocks that run the same two jobs every period.

mod by_name;
pub mod once;
pub(crate) mod sticky;
