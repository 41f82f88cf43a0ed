//! Helpers for the tests of several crates. It is only a dev-dependency, and fails by panicking.
//!
//! It cannot depend on `raft` or the server, whose unit tests use it. `client` and `wire` cannot
//! use it, because their tests are published with them.

pub mod certificates;
pub mod open_files;
pub mod ports;
pub mod wait;
