//! The workloads of protocol level 3, all with the official client.
//!
//! - `sticky`: callers that share names, race and cancel, beside ordinary lockers.
//! - `once`: hosts with different wall clocks that run the same two jobs every period.

pub mod once;
pub(crate) mod sticky;
