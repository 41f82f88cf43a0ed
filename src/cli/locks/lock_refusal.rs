//! `ticketing lock` on systems other than Linux, where it refuses to run.
//!
//! `lock` promises that the command and all its descendants have ended before the lease does, even
//! if `lock` itself is killed. That takes a subreaper, a parent-death signal and `/proc`.

use std::ffi::OsString;

use crate::cli::error::CliError;

/// The arguments of `lock`, which needs Linux.
#[derive(clap::Args, Clone, Debug)]
pub struct LockArgs {
    /// Ignored: this subcommand needs Linux
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Explains the refusal.
pub fn run(_args: &LockArgs) -> Result<(), CliError> {
    Err(CliError::usage(format!(
        "`lock` needs Linux: on {} it could not guarantee that the command stops before its lease \
         ends. Nothing was run. Use `ticketing acquire` and `ticketing release`, or a library",
        std::env::consts::OS
    )))
}
