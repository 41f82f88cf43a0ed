//! A server's settings from the command line and the environment, for the subcommands that start a
//! server or show its configuration.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use ticketing_server::config::{
    Config, ConfigError, SETTINGS, Setting, SettingValue, ShownSetting, Source, check_near_misses,
    check_variables, from_environment, overridden_variables,
};
use ticketing_server::logging::LogFilter;

use super::environment::protect_secrets;

/// The flags of the settings, made from their table.
#[derive(Debug)]
pub(super) struct ServerSettings {
    flags: Vec<(&'static str, String)>,
}

impl Args for ServerSettings {
    fn augment_args(command: Command) -> Command {
        SETTINGS
            .iter()
            .fold(command, |command, setting| command.arg(argument(setting)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServerSettings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flags = SETTINGS
            .iter()
            .filter_map(|s| Some((s.flag, matches.get_one::<String>(s.flag)?.clone())))
            .collect();
        Ok(Self { flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn argument(setting: &Setting) -> Arg {
    let default = match setting.default {
        "" => String::new(),
        default => format!(", default {default}"),
    };
    let help = format!("{} [env {}{default}]", setting.description(), setting.env);
    let arg = Arg::new(setting.flag)
        .long(setting.flag)
        .help(help)
        .action(ArgAction::Set);
    match setting.value {
        SettingValue::Switch => arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_name("BOOL"),
        _ => arg.value_name(setting.placeholder()),
    }
}

impl ServerSettings {
    /// Checks the environment and all settings.
    pub(super) fn resolve(&self) -> Result<Config, ConfigError> {
        protect_secrets();
        check_variables(std::env::vars_os())?;
        check_near_misses(std::env::vars_os(), &|setting| self.lookup(setting))?;
        let mut config = Config::resolve(&|setting| self.lookup(setting))?;
        config
            .warnings
            .extend(overridden_variables(|name| std::env::var(name).ok()));
        config
            .warnings
            .extend(LogFilter::from_environment().warnings);
        Ok(config)
    }

    /// Returns every setting with its value, right or wrong.
    pub(super) fn shown(&self) -> Vec<ShownSetting> {
        ShownSetting::all(&|setting| self.lookup(setting)).collect()
    }

    /// Returns the value of one setting, unchecked.
    pub(super) fn lookup(&self, setting: &Setting) -> Option<(Source, String)> {
        if let Some((_, value)) = self.flags.iter().find(|(flag, _)| *flag == setting.flag) {
            return Some((Source::Flag, value.clone()));
        }
        from_environment(setting)
    }
}
