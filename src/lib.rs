//! The command line of Ticketing, as a library for the binary and for `cargo ticketing`.

pub mod cli;
