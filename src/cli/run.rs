//! The parts of every subcommand's run: the lines that it prints, its runtime, and the exit code of
//! an error.

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write as _};

use super::exit::{EXIT_FAILURE, EXIT_USAGE};
use crate::escape;

/// `println!` that escapes what could steer a terminal, and survives a closed pipe
/// (`ticketing dev | head`).
macro_rules! say {
    ($($argument:tt)*) => { $crate::cli::run::say(format_args!($($argument)*)) };
}

/// Prints one line about an error on standard error.
macro_rules! complain {
    ($($argument:tt)*) => { $crate::cli::run::complain(format_args!($($argument)*)) };
}

/// Writes one line to standard output. A closed pipe is the reader's choice and no reason to stop:
/// a local cluster goes on serving without a reader.
pub(super) fn say(line: Arguments<'_>) {
    say_unescaped(&escape::lines(&line.to_string()));
}

/// Likewise for a line with colours, whose text the caller has escaped.
pub(super) fn say_unescaped(line: &str) {
    let _ = writeln!(io::stdout().lock(), "{line}");
}

/// Writes one line to standard error; a closed one is no reason to panic.
pub(super) fn complain(line: Arguments<'_>) {
    let line = escape::lines(&line.to_string());
    let _ = writeln!(io::stderr().lock(), "ticketing: {line}");
}

/// Returns true if standard output is a terminal, and `NO_COLOR` does not forbid colours.
pub(super) fn has_colours() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Prints an error of the command line and turns it into its exit code.
pub(super) fn or_usage<T>(checked: Result<T, String>) -> Result<T, u8> {
    checked.map_err(|error| {
        complain!("{error}");
        EXIT_USAGE
    })
}

/// Runs a client subcommand to its end, on one thread: it waits more than it works. An error of the
/// machine is printed and becomes an exit code.
pub(super) fn block_on(work: impl Future<Output = io::Result<u8>>) -> u8 {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let ended = runtime.and_then(|runtime| {
        let ended = runtime.block_on(work);
        // Without this a name that no server resolves would hold the process up, for up to a
        // minute: the system's resolver can't be interrupted.
        runtime.shutdown_background();
        ended
    });
    match ended {
        Ok(code) => code,
        Err(error) => {
            complain!("{error}");
            EXIT_FAILURE
        }
    }
}
