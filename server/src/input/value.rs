//! The values of flags and variables: switches, lists and paths.

use std::path::{Path, PathBuf};

use super::placeholder;
use super::text::{self, QUOTES};

/// Reads a switch in any case.
pub fn switch(value: &str) -> Result<bool, &'static str> {
    match text::clean(value).to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" => Ok(false),
        _ => Err("it must be true or false"),
    }
}

/// Splits a list of hosts or addresses at commas, semicolons and blanks. No entry is empty.
pub fn list(value: &str) -> impl Iterator<Item = &str> {
    let is_quote = |c| QUOTES.iter().any(|&(open, close)| c == open || c == close);
    let entries = value.split(|c| c == ',' || c == ';' || text::is_blank(c));
    let entries = entries.map(move |entry| entry.trim_matches(is_quote));
    entries.filter(|entry| !entry.is_empty())
}

/// Refuses a path that was meant for a shell, which has not seen it.
///
/// Such a path is never repaired: there may be data under the literal name, and
/// a node that silently changed to another directory would start empty.
pub fn path(path: PathBuf) -> Result<PathBuf, String> {
    match path_fault(&path) {
        Some(fault) => Err(fault.to_owned()),
        None => Ok(path),
    }
}

fn path_fault(path: &Path) -> Option<&'static str> {
    let text = path.to_string_lossy();
    let is_quote = |c| QUOTES.iter().any(|&(open, close)| c == open || c == close);
    if text.is_empty() {
        Some("the path is empty")
    } else if text::trim(&text) != text {
        Some("the path begins or ends with a space, a line break or an invisible character")
    } else if text.starts_with(is_quote) {
        Some("the quotes would be part of the path: remove them (an env file takes no quotes)")
    } else if text.starts_with('~') {
        Some("only a shell expands `~`: write the full path")
    } else if text.starts_with(['$', '%']) {
        Some("a variable or specifier in it was not expanded: write the full path")
    } else if text.contains("://") || text.get(1..3) == Some(":\\") {
        Some("this is a URL or a Windows path: write a path on this machine")
    } else if path.exists() {
        // The rest can be meant, and then it works already.
        None
    } else if text.contains("/$") || placeholder::has_variable(&text) {
        Some("a variable in it was not expanded: write the full path")
    } else if text.contains(" #") || text.contains("\t#") {
        Some("the comment would be part of the path: put it on a line of its own")
    } else if text.ends_with(is_quote) {
        Some("the quote at its end would be part of the path: remove it")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_be_written_in_any_usual_way() {
        for typed in [
            "a:1,[::1]:2",
            "a:1, [::1]:2,\r",
            ",a:1,,[::1]:2",
            "a:1\n[::1]:2\n",
            "a:1;[::1]:2",
            "\"a:1,[::1]:2\"",
            "'a:1', '[::1]:2'",
        ] {
            assert_eq!(Vec::from_iter(list(typed)), ["a:1", "[::1]:2"], "{typed:?}");
        }
    }

    #[test]
    fn a_path_that_needed_a_shell_is_refused_with_the_cause() {
        for (typed, cause) in [
            ("", "empty"),
            ("\"/data\"", "quotes"),
            ("/data'", "quote"),
            ("~/data", "`~`"),
            ("$HOME/data", "not expanded"),
            ("%d/auth-token", "not expanded"),
            ("/data/$(POD_NAME)", "not expanded"),
            ("/data/{{ node }}", "not expanded"),
            ("/data\r", "line break"),
            (" /data", "space"),
            ("/data # the volume", "comment"),
            ("file:///data", "URL"),
            ("C:\\data", "Windows"),
        ] {
            let error = path(typed.into()).expect_err(typed);
            assert!(error.contains(cause), "{typed:?}: {error}");
        }
        let dir = tempfile::tempdir().unwrap();
        let existing = dir.path().join("$name #1");
        std::fs::create_dir(&existing).unwrap();
        for meant in ["data".into(), "/my data/a~".into(), "./~".into(), existing] {
            assert_eq!(path(PathBuf::clone(&meant)), Ok(meant));
        }
    }
}
