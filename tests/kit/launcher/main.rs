//! The `ticketing` binary as an example, which `cargo ticketing` runs.
//!
//! Cargo builds an example with the features of the tests, so the two share every crate. A binary
//! gets fewer features, and with them a second build of the whole server.

use std::process::ExitCode;

fn main() -> ExitCode {
    ExitCode::from(ticketing::cli::command_line::run())
}
