//! The error of every subcommand: a message and an exit code.
//!
//! Errors propagate by `?` to `command_line`, which prints them. Plain strings remain where the
//! text is data: a value parser's error, which clap prints, and one node's failure in a table.

use std::{fmt, io};

use ticketing_server::config::ConfigError;

use super::exit::{EXIT_FAILURE, EXIT_UNAVAILABLE, EXIT_USAGE};
use super::output::write_error;

/// The reason why a subcommand did not succeed.
#[derive(Debug, PartialEq, Eq)]
pub struct CliError {
    code: u8,
    /// Empty if there is nothing to print.
    message: String,
    /// True if the process is to die of INT, in place of exiting with the code.
    is_ctrl_c: bool,
}

impl CliError {
    pub(super) fn new(code: u8, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self {
            code,
            message,
            is_ctrl_c: false,
        }
    }

    /// The request was rejected, or failed in a way that has no exit code of its own.
    pub(super) fn failure(message: impl fmt::Display) -> Self {
        Self::new(EXIT_FAILURE, message)
    }

    /// The command line or a setting is invalid.
    pub(super) fn usage(message: impl fmt::Display) -> Self {
        Self::new(EXIT_USAGE, message)
    }

    /// No leader replied, or the outcome is unknown.
    pub(super) fn unavailable(message: impl fmt::Display) -> Self {
        Self::new(EXIT_UNAVAILABLE, message)
    }

    /// An exit code without a message, because the output already explains it.
    pub(super) fn silent(code: u8) -> Self {
        Self::new(code, "")
    }

    /// Prefixes the message with `subject` and a colon. A silent error stays silent.
    pub(super) fn context(self, subject: &str) -> Self {
        if self.message.is_empty() {
            return self;
        }
        Self::new(self.code, format_args!("{subject}: {self}"))
    }

    /// Marks the error as the result of Ctrl-C on the terminal.
    pub(super) fn by_ctrl_c(self) -> Self {
        Self {
            is_ctrl_c: true,
            ..self
        }
    }

    pub(super) fn is_ctrl_c(&self) -> bool {
        self.is_ctrl_c
    }

    pub(super) fn code(&self) -> u8 {
        self.code
    }

    /// Prints the message on standard error, and returns the exit code.
    pub(super) fn report(self) -> u8 {
        if !self.message.is_empty() {
            complain!("{self}");
        }
        self.code
    }
}

/// Ends a subcommand with a computed exit code, such as that of a child process.
pub(super) fn exit_with(code: u8) -> Result<(), CliError> {
    match code {
        0 => Ok(()),
        code => Err(CliError::silent(code)),
    }
}

/// Ends a subcommand whose result is its output, and fails if that output could not be written.
///
/// A subcommand that changes something must not use this: a script would take the failure to mean
/// that nothing has changed.
pub(super) fn end_report(result: Result<(), CliError>) -> Result<(), CliError> {
    let Some(error) = write_error() else {
        return result;
    };
    complain!("standard output: {error}");
    result.and(exit_with(EXIT_FAILURE))
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CliError {}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> Self {
        Self::failure(error)
    }
}

impl From<serde_json::Error> for CliError {
    fn from(error: serde_json::Error) -> Self {
        Self::failure(error)
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::usage(error)
    }
}
