//! The Ticketing server and its command line, as a library for tests and benchmarks. `node` is the
//! one module that names every part.

pub mod admin;
pub mod cli;
pub mod config;
pub mod conformance;
pub mod driver;
mod escape;
pub mod identities;
mod input;
mod logging;
pub mod node;
pub mod reload;
pub mod server;
mod warnings;

/// The version, with the commit and the target of the build.
pub const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (",
    env!("TICKETING_BUILD"),
    ")"
);
