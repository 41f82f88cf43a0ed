//! The command line of Ticketing, as a library for tests and benchmarks. The server's modules are
//! re-exported under the paths that they had in this crate.

pub mod cli;

pub use conformance;
pub use ticketing_server::{
    admin, config, driver, identities, reload, sessions as server, start as node,
};
use ticketing_server::{escape, input, logging};

/// The version, with the commit and the target of the build.
pub const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (",
    env!("TICKETING_BUILD"),
    ")"
);
