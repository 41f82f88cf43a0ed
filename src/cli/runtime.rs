//! The async runtime of the client subcommands.

use std::pin::{Pin, pin};

use super::error::CliError;
use super::signals;

/// Runs a client subcommand to its end, on one thread: it waits more than it works.
pub(super) fn block_on(work: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    run(pin!(work))
}

/// Not generic, so that tokio's scheduler is compiled once for all subcommands.
fn run(work: Pin<&mut dyn Future<Output = Result<(), CliError>>>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // These threads look up names, and start no process.
        .on_thread_start(signals::block_in_this_thread)
        .build()?;
    let ended = runtime.block_on(work);
    // Without this a name that no server resolves would hold the process up, for up to a
    // minute: the system's resolver can't be interrupted.
    runtime.shutdown_background();
    ended
}
