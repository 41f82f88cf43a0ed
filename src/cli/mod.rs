//! The command line: one file a subcommand, and the parts that several of them share.
//!
//! `command_line` parses and dispatches, and prints the `error` of a subcommand; `exit` has all
//! exit codes. Subcommands that use locks reach the servers through `connect`, those for operators
//! through `admin_client`.

// Some shared parts are used by `lock` alone.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

#[macro_use]
mod output;

pub mod acquire;
mod admin_client;
mod answering_nodes;
pub mod bench;
mod change;
mod claim_file;
pub mod command_line;
pub mod config;
pub mod conformance;
pub mod connect;
pub mod data;
pub mod dev;
mod diagnosis;
mod environment;
pub mod error;
pub mod exit;
mod facts;
mod forced_release;
pub mod health;
mod holder;
pub mod inspect;
pub mod leader;
#[cfg(target_os = "linux")]
pub mod lock;
#[cfg(not(target_os = "linux"))]
#[path = "lock_refusal.rs"]
pub mod lock;
mod lock_request;
pub mod locks;
pub mod members;
mod new_cluster;
pub mod recover;
pub mod reference;
pub mod release;
pub mod renew;
mod runtime;
pub mod serve;
mod server_settings;
mod signals;
pub mod snapshot;
pub mod status;
mod stopped_node;
mod text_table;
pub mod top;
pub mod watch;
