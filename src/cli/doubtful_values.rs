//! Warns of values that are valid, but probably not what their author meant. Released command
//! lines may have them, so they cannot be refused.

use clap::{Arg, ArgMatches, Command};

use crate::input::duration::{Unit, has_capital_m};
use crate::input::text::clean;

/// The zones that are named like a winter time and stay in it, with the zone that is usually meant
/// and one that has the same fixed offset.
const WINTER_ZONES: [(&str, &str, &str); 2] = [
    ("EST", "America/New_York", "Etc/GMT+5"),
    ("MST", "America/Denver", "America/Phoenix"),
];

/// Prints a warning for each such value of the chosen subcommand, unless it was given `--quiet`.
pub(super) fn warn(command: &Command, matches: &ArgMatches) {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        return warn(command, matches);
    }
    if matches!(matches.try_get_one("quiet"), Ok(Some(&true))) {
        return;
    }
    for argument in command.get_arguments() {
        let values = matches.try_get_raw(argument.get_id().as_str());
        for value in values.ok().flatten().into_iter().flatten() {
            if let Some(doubt) = doubt(argument, clean(&value.to_string_lossy())) {
                complain!("warning: {doubt}");
            }
        }
    }
}

fn doubt(argument: &Arg, value: &str) -> Option<String> {
    let flag = argument.get_long()?;
    if flag == "tz" {
        let (_, meant, fixed) =
            (WINTER_ZONES.iter()).find(|it| it.0.eq_ignore_ascii_case(value))?;
        return Some(format!(
            "--tz {value} has no summer time. You probably mean {meant}; if not, write {fixed}"
        ));
    }
    Unit::of_placeholder(argument.get_value_names()?.first()?)?;
    has_capital_m(value).then(|| {
        format!(
            "in --{flag} {value}, M means months. For minutes, write {}; for months, {}",
            value.replace('M', "m"),
            value.replace('M', "months")
        )
    })
}
