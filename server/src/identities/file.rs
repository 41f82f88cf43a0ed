//! The identities file: TOML with one `[[identity]]` table for each; see
//! docs/operations/IDENTITIES.md.
//!
//! `name`, `tokens`, `prefixes` and `rights` have no defaults, and an unknown field is an error. So
//! a misspelt line widens no right. An error quotes nothing but a name: the file holds tokens.

use std::collections::BTreeSet;

use engine::identity::{DEFAULT_NAME, Identity, NAME_BYTES_MAX, Quota, Right};
use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer};
use wire::Key;

use crate::input::text;

/// The name under which the admin token acts.
pub const ADMIN_NAME: &str = "admin";

/// Most identities. It bounds the digests of a handshake and the values of a metric's label.
const IDENTITIES_MAX: usize = 64;

/// Most prefixes of one identity; each request is compared with them.
const PREFIXES_MAX: usize = 16;

/// Shortest token, in bytes. The hash of the file is shown, so a short one could be guessed.
const TOKEN_BYTES_MIN: usize = 16;

/// Longest token, in bytes; each handshake hashes all of them.
const TOKEN_BYTES_MAX: usize = 128;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentitiesFile {
    identity: Vec<IdentityTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityTable {
    name: String,
    tokens: Vec<String>,
    prefixes: Vec<String>,
    #[serde(deserialize_with = "rights")]
    rights: Vec<Right>,
    max_keys: Option<usize>,
    max_waiters: Option<usize>,
    max_connections: Option<usize>,
    max_hold_seconds: Option<u32>,
}

/// One identity of the file.
#[derive(Debug)]
pub(super) struct FileEntry {
    pub(super) identity: Identity,
    pub(super) tokens: Vec<String>,
    /// Most connections that it may have to one node.
    pub(super) connections_max: usize,
}

/// Reads rights in any case, and `force-release` as the command line would spell it.
fn rights<'de, D: Deserializer<'de>>(list: D) -> Result<Vec<Right>, D::Error> {
    let names = Vec::<String>::deserialize(list)?.into_iter();
    let names = names.map(|name| name.trim().to_ascii_lowercase().replace('-', "_"));
    names
        .map(|name| Right::deserialize(name.into_deserializer()))
        .collect()
}

/// Returns each identity, or half a sentence about the first fault.
pub(super) fn parse(bytes: &[u8]) -> Result<Vec<FileEntry>, String> {
    let text = text::decode(bytes)
        .map_err(|line| format!("line {line}: this is not UTF-8 text; save the file as UTF-8"))?;
    let file: IdentitiesFile = toml::from_str(&text).map_err(|error| describe(&error, &text))?;
    if !(1..=IDENTITIES_MAX).contains(&file.identity.len()) {
        return Err(format!("it must hold 1 to {IDENTITIES_MAX} identities"));
    }
    let (mut names, mut tokens) = (BTreeSet::new(), BTreeSet::new());
    for (number, table) in (1..).zip(&file.identity) {
        let name = &table.name;
        check_name(name).map_err(|fault| format!("identity {number}: {fault}"))?;
        table
            .check()
            .map_err(|fault| format!("identity {name}: {fault}"))?;
        if !names.insert(name) {
            return Err(format!("identity {name}: its name is used twice"));
        }
        if !table.tokens.iter().all(|token| tokens.insert(token)) {
            return Err(format!("identity {name}: its token is used twice"));
        }
    }
    Ok(file
        .identity
        .into_iter()
        .map(IdentityTable::split)
        .collect())
}

/// Says where the file is malformed and what is expected there, but not what was found.
fn describe(error: &toml::de::Error, text: &str) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let line = text::line_at(text.as_bytes(), at);
    let message = error.message();
    let content = text.lines().nth(line - 1).unwrap_or_default();
    if content.contains(['“', '”', '‘', '’', '\u{a0}']) {
        return format!("line {line}: it has typographic quotes or a non-breaking space");
    }
    let field = content.split('=').next().unwrap_or_default().trim();
    let is_about_value = !message.contains("duplicate") && !message.contains("field");
    if field == "max_hold_seconds" && is_about_value {
        return format!(
            "line {line}: max_hold_seconds is a whole number from 1 to {}, without quotes or a \
             unit: write 3600 for an hour, or leave it out for no limit",
            u32::MAX
        );
    }
    match message.rsplit_once("expected ") {
        Some((_, "usize")) => format!(
            "line {line}: expected a whole number, without quotes or a minus sign; leave the field \
             out for no limit"
        ),
        Some((_, expected)) => format!("line {line}: expected {expected}"),
        None if message.starts_with("missing field") => format!("line {line}: {message}"),
        None => format!("line {line}: this is not valid TOML"),
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(format!(
            "a name has 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.'"
        ));
    }
    if [DEFAULT_NAME, ADMIN_NAME].contains(&name) {
        return Err(format!("the name {name} is reserved"));
    }
    Ok(())
}

impl IdentityTable {
    fn check(&self) -> Result<(), String> {
        let is_token = |token: &String| (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len());
        if !(1..=2).contains(&self.tokens.len()) || !self.tokens.iter().all(is_token) {
            return Err(format!(
                "it needs one or two tokens of {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} bytes"
            ));
        }
        let is_prefix = |prefix: &String| prefix.is_empty() || prefix.parse::<Key>().is_ok();
        let count = self.prefixes.len();
        if !(1..=PREFIXES_MAX).contains(&count) || !self.prefixes.iter().all(is_prefix) {
            return Err(format!(
                "it needs 1 to {PREFIXES_MAX} prefixes of valid keys; \"\" stands for all keys"
            ));
        }
        if self.max_hold_seconds == Some(0) {
            return Err(
                "max_hold_seconds must be at least 1; leave it out for no limit".to_owned(),
            );
        }
        let has = |right| self.rights.contains(&right);
        // The subcommands that change something show a plan first.
        if (has(Right::ForceRelease) || has(Right::Members)) && !has(Right::Read) {
            return Err("the rights force_release and members need the right read".to_owned());
        }
        if has(Right::Sticky) && !has(Right::Acquire) {
            return Err("the right sticky needs the right acquire".to_owned());
        }
        if has(Right::Urgent) && !has(Right::Acquire) {
            return Err("the right urgent needs the right acquire".to_owned());
        }
        Ok(())
    }

    fn split(self) -> FileEntry {
        let quota = Quota {
            keys_max: self.max_keys.unwrap_or(usize::MAX),
            waiters_max: self.max_waiters.unwrap_or(usize::MAX),
        };
        let identity = Identity {
            name: self.name.into(),
            prefixes: self.prefixes,
            rights: self.rights,
            quota: Some(quota),
            hold_seconds_max: self.max_hold_seconds,
        };
        FileEntry {
            identity,
            tokens: self.tokens,
            connections_max: self.max_connections.unwrap_or(usize::MAX),
        }
    }
}

impl FileEntry {
    /// Returns half a sentence about each value that is valid but probably not meant.
    pub(super) fn warnings(&self) -> Vec<String> {
        let name = &self.identity.name;
        let mut warnings = Vec::new();
        for prefix in &self.identity.prefixes {
            if let Some(at) = prefix.find(['*', '?', '^', '%']) {
                let (plain, sign) = (&prefix[..at], &prefix[at..=at]);
                let advice = match sign == "*" && at + 1 == prefix.len() {
                    true => format!("; write {plain:?} for all keys that begin with that"),
                    false => String::new(),
                };
                warnings.push(format!(
                    "identity {name}: `{sign}` is no wildcard, so the prefix {prefix:?} covers \
                     only keys that begin with exactly that text{advice}"
                ));
            }
        }
        if self.tokens.iter().any(|token| text::clean(token) != token) {
            warnings.push(format!(
                "identity {name}: a token has spaces or quotes around it, which the command line \
                 removes from its own token"
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"[[identity]]
name = "pay"
tokens = ["hidden-0123456789"]
prefixes = ["pay/"]
rights = ["acquire"]
max_keys = 3
"#;

    #[test]
    fn the_example_in_the_document_is_valid() {
        let document = include_str!("../../../docs/operations/IDENTITIES.md");
        let example = document.split("```").find_map(|b| b.strip_prefix("toml"));
        let identities = parse(example.unwrap().as_bytes()).unwrap();
        let quota = identities[0].identity.quota.unwrap();
        assert_eq!((quota.keys_max, quota.waiters_max), (1000, 200));
    }

    #[test]
    fn a_file_from_windows_is_read_like_a_clean_one() {
        let typed = format!("\u{feff}{FILE}").replace('\n', "\r\n");
        let typed = typed.replace("acquire", "Acquire");
        let utf16 = typed.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let clean = format!("{:?}", parse(FILE.as_bytes()).unwrap());
        for bytes in [utf16, typed.into_bytes()] {
            assert_eq!(format!("{:?}", parse(&bytes).unwrap()), clean);
        }
    }

    #[test]
    fn a_maximum_hold_that_is_no_number_of_seconds_gets_an_example() {
        let with = |line: &str| parse(format!("{FILE}{line}\n").as_bytes());
        let values = ["\"1h\"", "1h", "'3600'", "-1", "1.5", "01:00:00", "false"];
        for value in values.into_iter().chain(["4294967296", "60 * 60", ""]) {
            let error = with(&format!("max_hold_seconds = {value}")).unwrap_err();
            let is_clear = error.starts_with("line 7: max_hold_seconds") && error.contains("3600");
            assert!(is_clear, "{value}: {error}");
        }
        for (line, expected) in [
            ("max_hold_seconds = 0", "at least 1"),
            ("max_hold = 60", "`max_hold_seconds`"),
            ("max_waiters = -1", "minus sign"),
            ("max_hold_seconds = 1\nmax_hold_seconds = 2", "line 8: this"),
        ] {
            let error = with(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
        let entries = with("max_hold_seconds = 86_400 # a day").unwrap();
        assert_eq!(entries[0].identity.hold_seconds_max, Some(86_400));
    }

    #[test]
    fn each_fault_is_named_and_no_token_is_quoted() {
        let tokens = r#"["hidden-0123456789"]"#;
        let renamed = FILE.replace("pay", "web");
        for (text, expected) in [
            (String::new(), "missing field `identity`"),
            (FILE.replace("prefixes", "#"), "missing field `prefixes`"),
            (
                FILE.replace("max_keys", "hidden"),
                "line 6: expected one of",
            ),
            (FILE.replace("acquire", "hidden"), "line 5: expected one of"),
            (FILE.replace(tokens, "'hidden'"), "line 3: expected a seq"),
            (FILE.replace(tokens, "[hidden]"), "line 3: "),
            (FILE.replace(tokens, "['hidden']"), "16 to 128 bytes"),
            (FILE.replace(tokens, "[]"), "one or two tokens"),
            (FILE.replace("= 3", "= '3'"), "line 6: expected a whole"),
            (
                FILE.replace(tokens, "[“hidden”]"),
                "line 3: it has typographic",
            ),
            (FILE.replace("pay/", "pay /"), "prefixes of valid keys"),
            (FILE.replace("pay", "a b"), "identity 1: a name has"),
            (FILE.replace("pay", "admin"), "reserved"),
            (FILE.replace("acquire", "members"), "need the right read"),
            (FILE.replace("acquire", "urgent"), "needs the right acquire"),
            (FILE.repeat(2), "name is used twice"),
            (renamed + FILE, "token is used twice"),
            (FILE.repeat(65), "1 to 64 identities"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{expected:?}: {error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }
}
