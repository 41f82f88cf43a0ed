//! How operators change a cluster: the plan is shown first, and `--yes` carries it out.

use clap::Args;
use serde::Serialize;

use super::admin_client::{HttpAnswer, OutputFormat};
use super::exit::{EXIT_AUTH, EXIT_FAILURE, EXIT_UNAVAILABLE, EXIT_USAGE};

/// The flag of every subcommand that changes a cluster.
#[derive(Args, Clone, Debug)]
pub(super) struct ConfirmArgs {
    /// Do it. Without this the plan is shown, nothing changes, and the exit code is 64
    #[arg(long)]
    yes: bool,
}

/// A change that did not come about: a line about it, and the exit code.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) code: u8,
    pub(super) line: String,
}

/// A change in JSON.
#[derive(Serialize)]
struct ShownChange<'a> {
    plan: &'a str,
    done: bool,
    result: Option<&'a str>,
}

impl Failure {
    /// The cluster refuses the change, or the operator has asked for something that is not there.
    pub(super) fn refused(line: impl Into<String>) -> Self {
        Self {
            code: EXIT_FAILURE,
            line: line.into(),
        }
    }

    /// The command line or a setting is wrong.
    pub(super) fn usage(line: impl Into<String>) -> Self {
        Self {
            code: EXIT_USAGE,
            line: line.into(),
        }
    }

    /// No node that leads answers.
    pub(super) fn unavailable(line: impl Into<String>) -> Self {
        Self {
            code: EXIT_UNAVAILABLE,
            line: line.into(),
        }
    }

    /// The failure that an answer of `address` stands for.
    pub(super) fn of(address: &str, answer: &HttpAnswer) -> Self {
        let code = match answer.status.as_u16() {
            401 | 403 => EXIT_AUTH,
            503 => EXIT_UNAVAILABLE,
            _ => EXIT_FAILURE,
        };
        let line = format!("{address}: {}", answer.line());
        Self { code, line }
    }

    /// Prints the line; returns the exit code.
    pub(super) fn report(&self) -> u8 {
        complain!("{}", self.line);
        self.code
    }
}

impl ConfirmArgs {
    /// Shows `plan` and carries it out if that was confirmed; returns the exit code.
    pub(super) async fn carry_out(
        &self,
        output: OutputFormat,
        plan: &str,
        change: impl Future<Output = Result<String, Failure>>,
    ) -> u8 {
        if output == OutputFormat::Table {
            say!("{plan}");
        }
        let (code, result) = if self.yes {
            match change.await {
                Ok(result) => (0, Some(result)),
                Err(failure) => (failure.report(), None),
            }
        } else {
            complain!("nothing was changed: add --yes to do it");
            (EXIT_USAGE, None)
        };
        match (output, &result) {
            (OutputFormat::Json, _) => {
                let shown = ShownChange {
                    plan,
                    done: result.is_some(),
                    result: result.as_deref(),
                };
                let text = serde_json::to_string_pretty(&shown);
                say!("{}", text.expect("plain data always encodes"));
            }
            (OutputFormat::Table, Some(result)) => say!("{result}"),
            (OutputFormat::Table, None) => {}
        }
        code
    }
}
