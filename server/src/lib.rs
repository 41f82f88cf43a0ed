//! A running node, without a command line or a terminal. [`start`] is the one module that names
//! every part.

pub mod admin;
mod conditions;
pub mod config;
pub mod driver;
pub mod escape;
pub mod history;
pub mod http;
pub mod identities;
pub mod input;
pub mod logging;
pub mod reload;
pub mod schedule;
pub mod sessions;
pub mod start;

/// The version, with the commit and the target of the build.
pub const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (",
    env!("TICKETING_BUILD"),
    ")"
);
