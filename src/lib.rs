//! The command line of Ticketing, as a library for tests and benchmarks. The server's modules are
//! re-exported under the paths that they had in this crate.

pub mod cli;

pub use conformance;
pub use ticketing_server::{
    VERSION, admin, config, driver, identities, reload, schedule, sessions as server, start as node,
};
use ticketing_server::{escape, input, logging};
