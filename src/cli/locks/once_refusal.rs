//! `ticketing once` on systems other than Linux, where it refuses to run, as `lock` does.

pub use super::lock::LockArgs as OnceArgs;
use crate::cli::error::CliError;

/// Explains the refusal.
pub fn run(_args: &OnceArgs) -> Result<(), CliError> {
    Err(CliError::usage(format!(
        "`once` needs Linux: on {} it could not guarantee that the command stops before its lease \
         ends. Nothing was run. Use `once` of a library",
        std::env::consts::OS
    )))
}
