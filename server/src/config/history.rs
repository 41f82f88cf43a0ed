//! The settings of the history.

use wire::Key;

use super::reader::{ConfigError, Reader};
use super::settings::{HISTORY, HISTORY_LOG_PREFIXES};
use crate::input::text;

/// The settings of a history that is on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The ended grants of keys that begin with one of these are logged.
    pub log_prefixes: Vec<String>,
}

/// Returns `None` if the history is off.
pub(super) fn history(reader: &Reader<'_>) -> Result<Option<History>, ConfigError> {
    let refuse = |why: String| reader.refuse(HISTORY_LOG_PREFIXES, why);
    let log_prefixes = prefixes(&reader.text(HISTORY_LOG_PREFIXES)).map_err(refuse)?;
    match reader.choice(HISTORY)? {
        "on" => Ok(Some(History { log_prefixes })),
        _ if log_prefixes.is_empty() => Ok(None),
        _ => Err(refuse("it needs the history, which is off".to_owned())),
    }
}

/// Reads a list of prefixes. People write `jobs/*` for the prefix `jobs/`, and taking that
/// literally would silently log nothing.
fn prefixes(list: &str) -> Result<Vec<String>, String> {
    let items = list.split(',').map(text::clean);
    let prefix = |item: &str| match item.parse::<Key>() {
        Ok(_) => Ok(item.strip_suffix('*').unwrap_or(item).to_owned()),
        Err(error) => Err(format!("no key begins with {item:?}: {error}")),
    };
    items.filter(|item| !item.is_empty()).map(prefix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_read_as_people_write_them() {
        assert_eq!(prefixes("a/, b/* ,\"c\",").unwrap(), ["a/", "b/", "c"]);
        assert_eq!(prefixes("*").unwrap(), [""]);
        assert!(prefixes("").unwrap().is_empty());
        assert!(prefixes("a/ b/").unwrap_err().contains("\"a/ b/\""));
    }
}
