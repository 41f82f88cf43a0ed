//! The subcommands that test a server or a client, and those that document this program.

pub mod bench;
pub mod conformance;
pub mod reference;
