//! `ticketing config`: the configuration that a server would start with, before it does.
//!
//! Both subcommands take the flags of `serve` and read the same environment, so a command line is
//! tried by writing `config check` for `serve`. They open no port and leave the data directory
//! alone, so they can be used beside a running server.

use crate::cli::error::CliError;
use crate::cli::server_settings::ServerSettings;
use crate::cli::text_table::{Align, TextTable};
use crate::config::ShownSetting;

/// The subcommands of `config`.
#[derive(clap::Subcommand, Debug)]
pub enum ConfigCommand {
    /// Validate the settings that `serve` would use: exit code 0 or 64
    Check(ServerSettings),
    /// Show every setting with its value and source; secrets are hidden
    Show(ServerSettings),
}

/// Checks or shows.
pub fn run(command: &ConfigCommand) -> Result<(), CliError> {
    let settings = match command {
        ConfigCommand::Check(settings) => settings,
        ConfigCommand::Show(settings) => {
            for line in lines(&settings.shown()) {
                say!("{line}");
            }
            settings
        }
    };
    let config = settings.resolve()?;
    say!("{config}");
    for warning in &config.warnings {
        say!("warning: {warning}");
    }
    Ok(())
}

fn lines(settings: &[ShownSetting]) -> Vec<String> {
    let mut table = TextTable::new([
        ("SETTING", Align::Left),
        ("FROM", Align::Left),
        ("VALUE", Align::Left),
    ]);
    for shown in settings {
        let from = match shown.source {
            Some(source) => source.name(shown.setting),
            None if shown.value.is_empty() => "not set".to_owned(),
            None => "default".to_owned(),
        };
        let flag = format!("--{}", shown.setting.flag);
        table.row(vec![flag, from, shown.value.clone()]);
    }
    table.lines()
}
