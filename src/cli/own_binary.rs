//! Starts this program again, for its internal subcommands.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Returns this program as a process to start, even if its file was replaced meanwhile.
pub(super) fn own_binary(name: &str) -> Command {
    let mut process = Command::new("/proc/self/exe");
    process.arg0(name);
    process
}
