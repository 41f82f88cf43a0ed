//! The flags `--output` and `--json`, which every subcommand that prints a result takes.

use clap::{Args, ValueEnum};

/// The formats that a subcommand offers. One of them is named `text`.
pub(super) trait Format: ValueEnum + Copy + Send + Sync + 'static {
    /// The format that `--json` stands for.
    const JSON: Self;
}

/// How a result is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    /// Text or a table, for people
    #[default]
    #[value(name = "text")]
    Table,
    /// JSON, for programs
    Json,
}

impl Format for OutputFormat {
    const JSON: Self = Self::Json;
}

/// The choice of a format.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(super) struct FormatArgs<F: Format = OutputFormat> {
    /// Output format
    #[arg(
        long,
        value_enum,
        ignore_case = true,
        value_name = "FORMAT",
        default_value = "text"
    )]
    output: F,
    /// Shorthand for --output json
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

impl<F: Format> FormatArgs<F> {
    /// Returns the format that was chosen.
    pub(super) fn get(&self) -> F {
        if self.json { F::JSON } else { self.output }
    }
}

impl FormatArgs {
    /// Returns true if either flag asks for JSON.
    pub(super) fn is_json(&self) -> bool {
        self.get() == OutputFormat::Json
    }
}
