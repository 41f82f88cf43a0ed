//! The command line. The subcommands are grouped by subject in `locks`, `cluster`, `data` and
//! `tools`, with a file or folder for each. The other modules are shared between the groups.
//!
//! `command_line` parses and dispatches, and prints the `error` of a subcommand; `exit` has all
//! exit codes. Subcommands that use locks reach the servers through `connect`, those for operators
//! through `admin_client`.

// Some shared parts are used by `lock` alone.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

#[macro_use]
mod output;

mod admin_client;
mod admin_tls;
mod answering_nodes;
mod change;
pub mod cluster;
pub mod command_line;
pub mod connect;
pub mod data;
mod destination;
mod diagnosis;
mod dial;
mod environment;
pub mod error;
pub mod exit;
mod format;
mod help;
pub mod locks;
mod own_binary;
mod runtime;
mod server_settings;
mod signals;
mod slips;
mod text_table;
pub mod tools;
mod unit;
