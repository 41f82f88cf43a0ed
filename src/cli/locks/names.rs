//! Checks the keys, ids and holder names that an acquire is given.

use client::{KEYS_MAX, Key};
use ticketing_server::input::key::{self, Literal};

use crate::cli::error::CliError;

/// The flag about names.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct NameArgs {
    /// Accept a key, id or holder that looks like an unexpanded variable, such as 'fn:$LATEST', or
    /// that is in quotes
    #[arg(long)]
    literal: bool,
}

impl NameArgs {
    /// Refuses a name that is not the one meant. An invisible character or quotes make a second
    /// lock. With an unexpanded variable, two releases share one id, and two hosts one holder.
    ///
    /// Only acquires check this, so that a lock under such a name can still be inspected and
    /// released.
    pub(super) fn check(self, what: &str, name: &str) -> Result<(), CliError> {
        let literal = Literal {
            is_given: self.literal,
            spelling: "--literal",
        };
        let checked = key::check_name(name, literal);
        checked.map_err(|fault| CliError::usage(format!("{what} is {name:?}: {fault}")))
    }

    /// Returns `key` and `others` in the order given. One that is named twice is acquired once.
    pub(super) fn parse_keys(self, key: &str, others: &[String]) -> Result<Vec<Key>, CliError> {
        if others.len() >= KEYS_MAX {
            return Err(CliError::usage(format!(
                "--also is given {} times: at most {KEYS_MAX} keys can be locked together",
                others.len()
            )));
        }
        self.check("the key", key)?;
        let mut keys = vec![Key::try_from(key).map_err(CliError::usage)?];
        for other in others {
            self.check("--also", other)?;
            keys.push(
                Key::try_from(other)
                    .map_err(|error| CliError::usage(format!("--also is {other:?}: {error}")))?,
            );
        }
        Ok(keys)
    }
}
