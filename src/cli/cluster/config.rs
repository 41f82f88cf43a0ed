//! `ticketing config`: the configuration that a server would start with, before it does.
//!
//! Both subcommands take the flags of `serve` and read the same environment, so a command line is
//! tried by writing `config check` for `serve`. They open no port and leave the data directory
//! alone, so they can be used beside a running server.

use serde_json::{Value, json};

use crate::cli::error::CliError;
use crate::cli::format::FormatArgs;
use crate::cli::server_settings::ServerSettings;
use crate::cli::text_table::{Align, TextTable};
use crate::config::{Config, ConfigError, ShownSetting};

/// The subcommands of `config`.
#[derive(clap::Subcommand, Debug)]
pub enum ConfigCommand {
    /// Validate the settings that `serve` would use: exit code 0 or 64
    Check(ConfigArgs),
    /// Show every setting with its value and source; secrets are hidden
    Show(ConfigArgs),
}

/// The arguments of both subcommands.
#[derive(clap::Args, Debug)]
pub struct ConfigArgs {
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    settings: ServerSettings,
}

/// Checks or shows.
pub fn run(command: &ConfigCommand) -> Result<(), CliError> {
    let (args, shown) = match command {
        ConfigCommand::Check(args) => (args, None),
        ConfigCommand::Show(args) => (args, Some(args.settings.shown())),
    };
    let resolved = args.settings.resolve();
    if args.format.is_json() {
        say!("{:#}", to_json(&resolved, shown.as_deref()));
        return Ok(resolved.map(drop)?);
    }
    for line in shown.as_deref().map(lines).unwrap_or_default() {
        say!("{line}");
    }
    let config = resolved?;
    say!("{config}");
    for warning in &config.warnings {
        say!("warning: {warning}");
    }
    Ok(())
}

fn to_json(resolved: &Result<Config, ConfigError>, shown: Option<&[ShownSetting]>) -> Value {
    let config = resolved.as_ref().ok();
    let mut object = json!({
        "valid": config.is_some(),
        "error": resolved.as_ref().err().map(ToString::to_string),
        "summary": config.map(ToString::to_string),
        "warnings": config.map_or(&[][..], |config| &config.warnings),
    });
    if let Some(settings) = shown {
        let row = |shown: &ShownSetting| {
            let (flag, from) = (shown.setting.flag, origin(shown));
            json!({"flag": flag, "from": from, "value": shown.value})
        };
        object["settings"] = settings.iter().map(row).collect();
    }
    object
}

fn origin(shown: &ShownSetting) -> String {
    match shown.source {
        Some(source) => source.name(shown.setting),
        None if shown.value.is_empty() => "not set".to_owned(),
        None => "default".to_owned(),
    }
}

fn lines(settings: &[ShownSetting]) -> Vec<String> {
    let mut table = TextTable::new([
        ("SETTING", Align::Left),
        ("FROM", Align::Left),
        ("VALUE", Align::Left),
    ]);
    for shown in settings {
        let flag = format!("--{}", shown.setting.flag);
        table.row(vec![flag, origin(shown), shown.value.clone()]);
    }
    table.lines()
}
