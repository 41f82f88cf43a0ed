//! The `ticketing` command line. It is a library so that the binary and `cargo ticketing` can share
//! it.
//!
//! One binary is the server, a client for shell scripts, and the operator's tool.
//! [`cli::command_line`] parses the arguments and runs one subcommand. The subcommands are in four
//! groups:
//!
//! | module | examples | works through |
//! |---|---|---|
//! | [`cli::locks`] | `lock`, `once`, `acquire`, `release`, `jobs` | the Rust client library, or the admin API for listings and forced releases |
//! | [`cli::cluster`] | `serve`, `dev`, `init`, `status`, `members` | the `server` crate to run a node, and the admin API to inspect or change a cluster |
//! | [`cli::data`] | `snapshot`, `recover`, `data` | mostly the data directory of a stopped node |
//! | [`cli::tools`] | `bench`, `conformance`, `completions`, `man` | the client library, the `conformance` crate, and the definitions of the arguments |
//!
//! A subcommand that fails returns a message and an exit code ([`cli::error`]). Scripts rely on
//! those codes, for example to distinguish a held lock from an unreachable cluster, so all of them
//! are defined in [`cli::exit`].
//!
//! Most subcommands are thin wrappers around the other crates. The main exception is
//! `cli/locks/lock`, which runs the command of `lock` and `once` on Linux. That command must stop
//! before its lease expires, even if the process that talks to the servers is stuck or killed. So a
//! separate supervisor process watches the deadline, and stops the command and its descendants.

pub mod cli;
