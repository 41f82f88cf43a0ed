//! Searches the environment for variables that look like settings but are not.
//!
//! Handles: *a misspelt name.* A server that ignored `CLUSTER_PEER` would start with a different
//! configuration than its operator intended. So every variable that starts like one of this
//! program's must be known.
//!
//! Kubernetes tells each pod of the services beside it by such variables
//! (<https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables>).
//! Those of a service named `ticketing` or `cluster` are recognised by their form.

use std::ffi::OsString;

use strsim::damerau_levenshtein;

use super::reader::{ConfigError, Source};
use super::settings::{PREFIX, SETTINGS, Setting, SettingValue};
use crate::input::text;

/// The beginnings of names that belong to this program.
const PREFIXES: [&str; 2] = [PREFIX, "CLUSTER_"];

/// Variables with these prefixes that are no settings of a server: those of the client's
/// subcommands, of a command under `ticketing lock`, of the build and of `deploy/compose.yaml`.
const OTHER_VARIABLES: &[&str] = &[
    "TICKETING_ADDRS",
    "TICKETING_ADMIN_ADDRS",
    "TICKETING_CA",
    "TICKETING_FOLLOW",
    "TICKETING_KEY",
    "TICKETING_TOKEN",
    "TICKETING_KEYS",
    "TICKETING_TOKENS",
    "TICKETING_HELD",
    "TICKETING_SLOT",
    "TICKETING_SLOTS",
    "TICKETING_RUN",
    "TICKETING_ATTEMPT",
    "TICKETING_LAST_SUCCESS",
    "TICKETING_LEASE_SECONDS",
    // Cargo gives it to what it runs.
    "TICKETING_BUILD",
    "TICKETING_COMMIT",
    "TICKETING_HOST_1",
    "TICKETING_HOST_2",
    "TICKETING_HOST_3",
    "TICKETING_PUBLISH",
    "TICKETING_INIT_DIR",
    "TICKETING_IMAGE",
    "TICKETING_BUILDER_BASE",
    "TICKETING_RUNTIME_BASE",
    "TICKETING_BUILD_NETWORK",
];

/// Returns the value of a setting in the environment. The name with the prefix wins, so that it can
/// override a short name that an image or a unit sets.
pub fn from_environment(setting: &Setting) -> Option<(Source, String)> {
    values(setting, |name| std::env::var(name).ok()).next()
}

/// As [`from_environment`], for any environment.
pub fn from_variables(
    setting: &Setting,
    variables: impl Fn(&str) -> Option<String>,
) -> Option<(Source, String)> {
    values(setting, variables).next()
}

/// Returns a warning for each setting whose two names have different values.
pub fn overridden_variables(
    variables: impl Fn(&str) -> Option<String>,
) -> impl Iterator<Item = String> {
    SETTINGS.iter().filter_map(move |setting| {
        let (mut values, name) = (values(setting, &variables), setting.env);
        let differ = values.next()?.1 != values.next()?.1;
        differ.then(|| format!("{name} is ignored: {PREFIX}{name} has another value"))
    })
}

fn values(
    setting: &Setting,
    variables: impl Fn(&str) -> Option<String>,
) -> impl Iterator<Item = (Source, String)> {
    [Source::PrefixedEnvironment, Source::Environment]
        .into_iter()
        .filter_map(move |source| Some((source, variables(&source.name(setting))?)))
        .filter(|(source, value)| is_set(setting, value) && !is_link(&source.name(setting), value))
}

/// Returns false for an empty value, also as an env file passes it: `""`, or a carriage return. A
/// blank secret is set, so that its reader can refuse it.
fn is_set(setting: &Setting, value: &str) -> bool {
    match setting.value {
        SettingValue::Secret(_) => !value.is_empty(),
        _ => !text::clean(value).is_empty(),
    }
}

/// Returns true for the address of a Kubernetes service. That of a service named `ticketing-server`
/// or `server` has the name of a setting.
fn is_link(name: &str, value: &str) -> bool {
    let schemes = ["tcp://", "udp://", "sctp://"];
    name.ends_with("_PORT") && schemes.iter().any(|scheme| value.starts_with(scheme))
}

/// Returns true if a variable of this name is one of this program, or looks like one.
pub fn is_own_variable(name: &str) -> bool {
    let is_setting = SETTINGS.iter().any(|setting| setting.env == name);
    is_setting || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Refuses an environment with a variable that looks like a setting and is none, or with a setting
/// that is no text. Empty variables count as not set.
pub fn check_variables(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(), ConfigError> {
    let mut faults = Vec::new();
    for (name, value) in variables {
        // The name of a setting is plain text.
        let Some(name) = name.to_str().filter(|name| is_own_variable(name)) else {
            continue;
        };
        let is_known = known_names().any(|known| known == name);
        match value.to_str() {
            Some("") => {}
            Some(value) if is_known || is_of_service(name, value) => {}
            Some(_) => faults.push(unknown(name)),
            None if is_known => faults.push(format!("{name} is not UTF-8")),
            None => faults.push(unknown(name)),
        }
    }
    faults.sort();
    if faults.is_empty() {
        Ok(())
    } else {
        Err(ConfigError(faults.join("; ")))
    }
}

fn known_names() -> impl Iterator<Item = String> {
    let settings = SETTINGS.iter().flat_map(|setting| {
        [Source::PrefixedEnvironment, Source::Environment].map(|source| source.name(setting))
    });
    settings.chain(OTHER_VARIABLES.iter().map(|&name| name.to_owned()))
}

/// Returns true for a variable by which Kubernetes tells of a service.
fn is_of_service(name: &str, value: &str) -> bool {
    let mut behind_port = name.split("_PORT_").skip(1);
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || is_link(name, value)
        || behind_port.any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

fn unknown(name: &str) -> String {
    match nearest(name) {
        Some(nearest) => format!("{name} is not a setting: the nearest name is {nearest}"),
        None => format!("{name} is not a setting: remove it from the server's environment"),
    }
}

/// Returns the known name that is most like this one, if half of it is the same. The prefix counts
/// only between equals: it may be what is wrong.
fn nearest(name: &str) -> Option<String> {
    let distances = known_names().map(|known| {
        let is_its_end = known.ends_with(&format!("_{}", bare(name)));
        let distance = if is_its_end {
            0
        } else {
            damerau_levenshtein(bare(name), bare(&known))
        };
        let other_prefix = name.starts_with(PREFIX) != known.starts_with(PREFIX);
        (
            distance,
            (other_prefix, damerau_levenshtein(name, &known)),
            known,
        )
    });
    let (distance, _, known) = distances.min()?;
    (2 * distance <= bare(name).len()).then_some(known)
}

/// Returns the name without its prefixes.
fn bare(name: &str) -> &str {
    PREFIXES.iter().fold(name, |name, prefix| {
        name.strip_prefix(prefix).unwrap_or(name)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use super::*;

    fn check(variables: &[(&str, &str)]) -> Result<(), String> {
        let variables = variables
            .iter()
            .map(|(name, value)| (name.into(), value.into()));
        check_variables(variables).map_err(|error| error.to_string())
    }

    #[test]
    fn a_misspelt_variable_is_named_with_the_nearest_one() {
        for (misspelt, meant) in [
            ("CLUSTER_PEER", "CLUSTER_PEERS"),
            ("CLUSTER_SECERT_FILE", "CLUSTER_SECRET_FILE"),
            ("CLUSTER_ELECTION_TIMEOUT", "CLUSTER_ELECTION_TIMEOUT_MS"),
            ("TICKETING_CLUSTER_PEER", "TICKETING_CLUSTER_PEERS"),
            ("TICKETING_DATADIR", "TICKETING_DATA_DIR"),
            ("TICKETING_PEERS", "TICKETING_CLUSTER_PEERS"),
            ("TICKETING_ADDR", "TICKETING_ADDRS"),
        ] {
            let line = format!("{misspelt} is not a setting: the nearest name is {meant}");
            assert_eq!(check(&[(misspelt, "x")]), Err(line));
        }
        let strange = "CLUSTER_NAME is not a setting: remove it from the server's environment";
        let both =
            format!("CLUSTER_ELF is not a setting: the nearest name is CLUSTER_SELF; {strange}");
        let given = [("CLUSTER_NAME", "blue"), ("CLUSTER_ELF", "a:1")];
        assert_eq!(check(&given), Err(both));
    }

    #[test]
    fn what_is_known_empty_or_of_others_is_let_through() {
        let names: Vec<_> = known_names().collect();
        let known: Vec<_> = names.iter().map(|name| (name.as_str(), "x")).collect();
        assert_eq!(check(&known), Ok(()));
        assert_eq!(check(&[("CLUSTER_PEER", ""), ("PATH", "/bin")]), Ok(()));
    }

    #[test]
    fn the_services_of_kubernetes_are_no_settings() {
        let services = [
            ("TICKETING_SERVICE_HOST", "10.96.0.10"),
            ("TICKETING_SERVICE_PORT", "5225"),
            ("TICKETING_SERVICE_PORT_CLIENT", "5225"),
            ("TICKETING_PORT", "tcp://10.96.0.10:5225"),
            ("TICKETING_PORT_5225_TCP", "tcp://10.96.0.10:5225"),
            ("TICKETING_PORT_5225_TCP_PROTO", "tcp"),
            ("TICKETING_PORT_5225_TCP_PORT", "5225"),
            ("TICKETING_PORT_5225_TCP_ADDR", "10.96.0.10"),
            ("TICKETING_PEERS_PORT_53_UDP", "udp://10.96.0.11:53"),
            ("CLUSTER_SERVICE_HOST", "10.96.0.12"),
        ];
        assert_eq!(check(&services), Ok(()));
        // A person wrote this one.
        let line = "TICKETING_PORT is not a setting: the nearest name is TICKETING_SERVER_PORT";
        assert_eq!(check(&[("TICKETING_PORT", "5225")]), Err(line.to_owned()));
    }

    #[test]
    fn a_setting_that_is_no_text_is_not_taken_for_nothing() {
        let value = OsString::from_vec(vec![b'/', 0xff]);
        let refused = check_variables([("DATA_DIR".into(), value)]).expect_err("no text");
        assert_eq!(refused.to_string(), "DATA_DIR is not UTF-8");
    }

    #[test]
    fn the_variables_of_compose_are_known() {
        let file = concat!(
            include_str!("../../../deploy/compose.yaml"),
            include_str!("../../../deploy/compose.tls.yaml")
        );
        let names = file
            .split("${")
            .skip(1)
            .filter_map(|rest| rest.split(':').next());
        let names: Vec<_> = names.map(|name| (name, "x")).collect();
        assert!(names.len() > 5);
        assert_eq!(check(&names), Ok(()));
    }
}
