//! Environment variables that stand in for flags.
//!
//! A flag wins over its variable. An empty variable counts as not set, as it does for servers.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use support::secret::{self, Secret};
use ticketing_server::input::{secrets, text, value};

use super::error::CliError;

/// A file that was given, behind the name of the flag or variable that names it.
pub(super) type NamedFile = (&'static str, PathBuf);

/// Returns the value of a variable. One that holds only blanks or quotes is not set.
pub(super) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !text::clean(&value.to_string_lossy()).is_empty())
}

/// Returns the parser for an argument that is a path.
pub(super) fn path_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(value::path)
}

/// Returns the file that a flag or its variable names.
pub(super) fn file(
    flag: &'static str,
    given: Option<&PathBuf>,
    variable_name: &'static str,
) -> Result<Option<NamedFile>, CliError> {
    let file = match (given, variable(variable_name)) {
        (Some(path), _) => (flag, path.clone()),
        (None, Some(path)) => (variable_name, path.into()),
        (None, None) => return Ok(None),
    };
    value::path(file.1.clone()).map_err(|fault| CliError::usage(about(&file, &fault)))?;
    Ok(Some(file))
}

/// Puts the name of a file before half a sentence about it.
pub(super) fn about((name, path): &NamedFile, what: &str) -> String {
    format!("{name} is {:?}: {what}", path.display().to_string())
}

/// Returns the secret in a variable, or the first one in a file. A file that holds more is right:
/// while a token is being changed, servers accept two.
pub(super) fn secret(
    variable_name: &'static str,
    file: Option<NamedFile>,
) -> Result<Option<Secret>, CliError> {
    let direct = variable(variable_name).map(OsString::into_encoded_bytes);
    if direct.is_some() || file.is_some() {
        protect_secrets();
    }
    let named = |what: &str| match &file {
        Some(file) => about(file, what),
        None => format!("{variable_name}: {what}"),
    };
    let direct = direct.as_deref().map(|value| (variable_name, value));
    let path = file.as_ref().map(|(_, path)| path.as_path());
    let read = secrets::read(direct, path).map_err(|error| CliError::usage(named(&error)))?;
    for warning in &read.warnings {
        complain!("warning: {}", named(warning));
    }
    Ok(read.found.into_iter().next().map(|first| first.clean))
}

/// Keeps the secrets of this process out of core dumps, or says that the system refuses that.
pub(super) fn protect_secrets() {
    if let Err(error) = secret::protect_memory() {
        complain!("warning: a core dump of this process would hold its secrets: {error}");
    }
}
