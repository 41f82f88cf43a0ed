//! Histories of what clients of a lock service saw, and the checkers that judge them.
//!
//! It knows neither processes nor sockets, so that all who let clients loose on the service can use
//! it: `jepsen` with real clusters, and tests without any.
//!
//! 1. [`history`]: what is written down of a run. A [`history::Recorder`] writes it, and a
//!    [`history::History`] is what was read of it.
//! 2. `checkers`: one file a promise of the service. [`check`] asks all of them.
//! 3. [`report`]: makes a verdict of what they find, for machines and for people.

// The fields of events are named after what they hold; one that needs a sentence has it.
#![allow(missing_docs)]

mod checkers;
mod error;
pub mod history;
pub mod report;

pub use checkers::{Judged, Violation, check, spares_clients};
pub use error::Error;
