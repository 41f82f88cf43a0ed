//! Environment variables that stand in for flags.
//!
//! A flag wins over its variable. An empty variable counts as not set, as it does for servers.

use std::ffi::OsString;
use std::path::PathBuf;

use support::secret::{self, Secret};

/// A file that was given, behind the name of the flag or variable that names it.
pub(super) type NamedFile = (&'static str, PathBuf);

/// Returns the value of a variable.
pub(super) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Returns the file that a flag or its variable names.
pub(super) fn file(
    flag: &'static str,
    given: Option<&PathBuf>,
    variable_name: &'static str,
) -> Option<NamedFile> {
    match given {
        Some(path) => Some((flag, path.clone())),
        None => variable(variable_name).map(|path| (variable_name, path.into())),
    }
}

/// Returns the secret in a variable, or the first line of a file. A file that holds more is right:
/// while a token is being changed, servers accept two.
pub(super) fn secret(
    variable_name: &'static str,
    file: Option<NamedFile>,
) -> Result<Option<Secret>, String> {
    let direct = variable(variable_name).map(|value| (variable_name, value.into_encoded_bytes()));
    if direct.is_some() || file.is_some() {
        protect_secrets();
    }
    let path = file.as_ref().map(|(_, path)| path.as_path());
    match (secret::read(direct, path), file) {
        (Ok(secrets), _) => Ok(secrets.into_iter().next()),
        (Err(error), Some((name, path))) => Err(format!(
            "{name} is {:?}: {error}",
            path.display().to_string()
        )),
        (Err(error), None) => Err(format!("{variable_name}: {error}")),
    }
}

/// Keeps the secrets of this process out of core dumps, or says that the system refuses that.
pub(super) fn protect_secrets() {
    if let Err(error) = secret::protect_memory() {
        complain!("warning: a core dump of this process would hold its secrets: {error}");
    }
}
