//! `ticketing config`: shows the configuration that a server would start with.
//!
//! Both subcommands take the flags of `serve` and read the same environment, so a command line is
//! tried by writing `config check` for `serve`. They open no port and leave the data directory
//! alone, so they can be used beside a running server.
//!
//! Handles: *a check that passes because it was given nothing.* On a node, the settings belong to
//! the systemd unit, and an operator's shell has none. Then the unit's are checked.

use serde_json::{Value, json};
use ticketing_server::config::{Config, ShownSetting, check_variables};

use crate::cli::error::CliError;
use crate::cli::format::FormatArgs;
use crate::cli::server_settings::ServerSettings;
use crate::cli::text_table::{Align, TextTable};
use crate::cli::unit::Unit;

/// Settings that an operator's shell has because the other subcommands read them too.
const CLIENT_VARIABLES: [&str; 4] = [
    "TICKETING_ADMIN_TOKEN",
    "TICKETING_ADMIN_TOKEN_FILE",
    "TICKETING_AUTH_TOKEN",
    "TICKETING_AUTH_TOKEN_FILE",
];

/// The subcommands of `config`.
#[derive(clap::Subcommand, Debug)]
pub enum ConfigCommand {
    /// Validate the given settings, or else the systemd unit's: exit code 0 or 64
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

/// The result of a check.
struct Checked {
    /// Whose settings these are, if that is not obvious.
    subject: Option<String>,
    settings: Vec<ShownSetting>,
    resolved: Result<Config, CliError>,
}

/// Checks or shows.
pub fn run(command: &ConfigCommand) -> Result<(), CliError> {
    let (args, shows) = match command {
        ConfigCommand::Check(args) => (args, false),
        ConfigCommand::Show(args) => (args, true),
    };
    let Checked {
        subject,
        settings,
        resolved,
    } = check(&args.settings, shows);
    let shown = shows.then_some(&settings[..]);
    if args.format.is_json() {
        let mut object = to_json(&resolved, shown);
        object["checked"] = subject.into();
        say!("{object:#}");
        return resolved.map(drop);
    }
    for line in shown.map(lines).unwrap_or_default() {
        say!("{line}");
    }
    if let Some(subject) = subject {
        say!("checking {subject}");
    }
    let config = resolved?;
    say!("{config}");
    for warning in &config.warnings {
        say!("warning: {warning}");
    }
    Ok(())
}

/// Checks the caller's settings, or without any, those of the unit.
fn check(settings: &ServerSettings, shows: bool) -> Checked {
    let mut own = Checked {
        subject: None,
        settings: settings.shown(),
        resolved: settings.resolve().map_err(CliError::from),
    };
    let given = own.settings.iter().filter(|one| one.source.is_some());
    let given = Vec::from_iter(given.map(origin));
    // A misspelt variable was meant as a setting too.
    if check_variables(std::env::vars_os()).is_err()
        || given
            .iter()
            .any(|name| !CLIENT_VARIABLES.contains(&name.as_str()))
    {
        return own;
    }
    // Listing the defaults and checking a token are useful by themselves. So those calls mean the
    // unit only for root on a node.
    let means_unit = |unit: &Unit| {
        given.is_empty() && !shows || rustix::process::geteuid().is_root() && unit.is_in_use()
    };
    match Unit::read() {
        Ok(unit) if means_unit(&unit) => return check_unit(&unit),
        _ if !given.is_empty() => own.subject = Some(format!("only {}", given.join(", "))),
        Ok(_) => own.subject = Some("the defaults, not ticketing.service".to_owned()),
        Err(why) => own.subject = Some(format!("the defaults (tried ticketing.service: {why})")),
    }
    own
}

fn check_unit(unit: &Unit) -> Checked {
    let mut subject = "the settings of ticketing.service".to_owned();
    let (settings, resolved) = match unit.all_variables() {
        Ok(variables) => {
            if !variables.files.is_empty() {
                subject += &format!(", with {}", variables.files.join(" and "));
            }
            let settings = ShownSetting::all(&|setting| variables.lookup(setting)).collect();
            (settings, variables.resolve())
        }
        Err(why) => (
            Vec::new(),
            Err(CliError::usage(why).context("ticketing.service")),
        ),
    };
    let subject = Some(subject);
    Checked {
        subject,
        settings,
        resolved,
    }
}

fn to_json(resolved: &Result<Config, CliError>, shown: Option<&[ShownSetting]>) -> Value {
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
