//! The filter of the log, from `RUST_LOG`.
//!
//! Handles: *a value that silently turns the log off.* The library treats any word that is not a
//! level as a module name, and then logs only that module. So the level names of other logging
//! systems are translated. A filter that selects nothing in this program is reported, and the
//! default filter is added to it.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{Directive, LevelFilter};

use crate::input::text;

/// The filter when `RUST_LOG` is not set. openraft logs some normal events as errors, so it is off.
/// The node itself reports an error that stops openraft.
const DEFAULT: &str = "info,openraft=off";

/// The crates whose lines make up the log.
const TARGETS: [&str; 5] = ["ticketing_server", "raft", "storage", "support", "openraft"];

/// The targets of the released versions, and what they are called now. The first match counts.
const RENAMED_TARGETS: [(&str, &str); 8] = [
    (
        "raft::node::divergence",
        "raft::node::integrity::divergence",
    ),
    (
        "raft::node::incarnations",
        "raft::node::integrity::incarnations",
    ),
    ("raft::node::notices", "raft::node::shared::notices"),
    ("raft::node::slow_disk", "raft::node::disk::step_down"),
    ("ticketing::server", "ticketing_server::sessions"),
    ("ticketing::node", "ticketing_server::start"),
    ("ticketing::warnings", "ticketing_server::conditions"),
    ("ticketing::", "ticketing_server::"),
];

/// A filter, and the warnings about the text that it was made of.
pub struct LogFilter {
    pub(super) filter: EnvFilter,
    /// One line for each part that is not used as it was written.
    pub warnings: Vec<String>,
}

impl LogFilter {
    /// Reads `RUST_LOG`. No value is an error: a server with the default log is better than none.
    pub fn from_environment() -> Self {
        let value = std::env::var_os(EnvFilter::DEFAULT_ENV).unwrap_or_default();
        Self::parse(&value.to_string_lossy())
    }

    /// Reads a value of `RUST_LOG`.
    pub fn parse(value: &str) -> Self {
        let warning = |what: &str| format!("RUST_LOG is {value:?}: {what}");
        let (mut directives, mut warnings) = (Vec::new(), Vec::new());
        let parts = text::clean(value).split(',').map(text::trim);
        for part in parts.filter(|part| !part.is_empty()) {
            let directive = match part.rsplit_once('=') {
                Some((target, word)) => format!("{}={}", target.trim(), level(word.trim())),
                None => level(part).to_owned(),
            };
            match directive.parse::<Directive>() {
                Ok(_) => {
                    directives.extend(renamed(&directive));
                    directives.push(directive);
                }
                Err(error) => warnings.push(warning(&format!("{part:?} is ignored: {error}"))),
            }
        }
        if !directives.iter().any(|one| selects_own_lines(one)) {
            if !directives.is_empty() {
                warnings.push(warning(
                    "it names no level (error, warn, info, debug, trace, off) and no module of \
                     this program, so the level is info",
                ));
            }
            directives.insert(0, DEFAULT.to_owned());
        }
        Self {
            filter: EnvFilter::new(directives.join(",")),
            warnings,
        }
    }
}

/// Translates the name of a level in syslog, Python, Java or .NET.
fn level(word: &str) -> &str {
    match word.to_ascii_lowercase().as_str() {
        "err" | "fatal" | "crit" | "critical" | "severe" => "error",
        "warning" | "warnings" => "warn",
        "notice" | "information" | "informational" => "info",
        "verbose" => "debug",
        "all" => "trace",
        "none" => "off",
        _ => word,
    }
}

/// Returns the same directive for the current name of a renamed target.
fn renamed(directive: &str) -> Option<String> {
    let mut targets = RENAMED_TARGETS.iter();
    targets.find_map(|(old, new)| Some(format!("{new}{}", directive.strip_prefix(old)?)))
}

fn selects_own_lines(directive: &str) -> bool {
    let target = directive.split(['=', '[', ':']).next().unwrap_or_default();
    // The library matches a target by its beginning; an empty one matches all.
    directive.parse::<LevelFilter>().is_ok() || TARGETS.iter().any(|own| own.starts_with(target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_turns_the_log_off_by_accident() {
        for (value, expected, warnings) in [
            ("", DEFAULT, 0),
            ("warning", "warn", 0),
            ("\"WARNING\"\r", "warn", 0),
            ("Info, raft = Warning,", "info,raft=warn", 0),
            ("off", "off", 0),
            ("raft::node=debug", "raft::node=debug", 0),
            ("storage", "storage", 0),
            ("ticketing=debug", "ticketing=debug", 0),
            (
                "ticketing::node=debug",
                "ticketing_server::start=debug,ticketing::node=debug",
                0,
            ),
            (
                "raft::node::incarnations::rounds=off",
                "raft::node::integrity::incarnations::rounds=off,\
                 raft::node::incarnations::rounds=off",
                0,
            ),
            (
                "ticketing::warnings::gates=off",
                "ticketing_server::conditions::gates=off,ticketing::warnings::gates=off",
                0,
            ),
            ("debgu", "info,openraft=off,debgu", 1),
            ("shop=debug", "info,openraft=off,shop=debug", 1),
            ("warn,raft=loud", "warn", 1),
            ("raft=loud", DEFAULT, 1),
        ] {
            let parsed = LogFilter::parse(value);
            let expected = EnvFilter::new(expected).to_string();
            assert_eq!(parsed.filter.to_string(), expected, "{value:?}");
            assert_eq!(parsed.warnings.len(), warnings, "{value:?}");
        }
    }
}
