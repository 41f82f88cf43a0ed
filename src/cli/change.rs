//! How operators change a cluster: the plan is shown first, and `--yes` carries it out.

use clap::Args;
use serde::Serialize;

use super::error::CliError;
use super::format::OutputFormat;

/// The flag of every subcommand that changes a cluster.
#[derive(Args, Clone, Debug)]
pub(super) struct ConfirmArgs {
    /// Apply the change. Without this flag the command only prints its plan, and exits with 64
    #[arg(long)]
    yes: bool,
}

/// A change in JSON.
#[derive(Serialize)]
struct ShownChange<'a> {
    plan: &'a str,
    done: bool,
    result: Option<&'a str>,
}

impl ConfirmArgs {
    /// Shows `plan` and carries it out if that was confirmed.
    pub(super) async fn carry_out(
        &self,
        output: OutputFormat,
        plan: &str,
        change: impl Future<Output = Result<String, CliError>>,
    ) -> Result<(), CliError> {
        if output == OutputFormat::Table {
            say!("{plan}");
        }
        let outcome = if self.yes {
            change.await
        } else {
            Err(CliError::usage(
                "nothing was changed: add --yes to apply the plan",
            ))
        };
        let result = outcome.as_deref().ok();
        match (output, result) {
            (OutputFormat::Json, _) => {
                let shown = ShownChange {
                    plan,
                    done: result.is_some(),
                    result,
                };
                let text = serde_json::to_string_pretty(&shown);
                say!("{}", text.expect("plain data always encodes"));
            }
            (OutputFormat::Table, Some(result)) => say!("{result}"),
            (OutputFormat::Table, None) => {}
        }
        outcome.map(drop)
    }
}
