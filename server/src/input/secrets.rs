//! Tokens and other secrets: given directly, or as the lines of a small file.
//!
//! Handles: *a secret that is not what its file shows,* because of a byte order mark, UTF-16,
//! quotes or a trailing space. These are removed.
//!
//! Handles: *a comment that becomes a valid secret,* or a secret that is dropped as a comment. A
//! line that could be either refuses the whole file. The client libraries have the same rules, and
//! all run `clients/input-examples.txt`.

use std::path::Path;

use support::secret::Secret;

use super::text;

/// Largest file with secrets, in bytes.
pub const FILE_BYTES_MAX: u64 = 64 * 1024;

const NOT_TEXT: &str = "save the file as UTF-8, without colour codes. Replace a secret of raw \
                        bytes by text, such as from `openssl rand -hex 16`";

/// One secret as it was written down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenSecret {
    /// The secret that its author sees.
    pub clean: Secret,
    /// Its line in the file.
    pub line: usize,
}

/// The secrets of one setting.
#[derive(Debug, Default)]
pub struct Secrets {
    /// In the order of their lines.
    pub found: Vec<WrittenSecret>,
    /// Half a sentence about each line that may have been meant otherwise.
    pub warnings: Vec<String>,
}

/// Returns the secret that was given directly, or those in `file`: one at the least. Nothing if
/// neither was given. `direct` stands behind the name of the flag or variable that it came from.
pub fn read(direct: Option<(&str, &[u8])>, file: Option<&Path>) -> Result<Secrets, String> {
    match (direct, file) {
        (Some((name, _)), Some(_)) => Err(format!("{name} is also set: set only one of them")),
        (Some((_, value)), None) => from_value(value),
        (None, Some(path)) => from_file(&text::read_file(path, FILE_BYTES_MAX)?),
        (None, None) => Ok(Secrets::default()),
    }
}

fn from_value(value: &[u8]) -> Result<Secrets, String> {
    let clean = str::from_utf8(value).map(text::clean);
    // Taking it for no secret would turn authentication off.
    if clean == Ok("") && !value.is_empty() {
        return Err("it contains only spaces or quotes: set a secret, or unset it".to_owned());
    }
    let comment =
        "has a # after a space, which is part of the secret: a comment needs its own line";
    let doubt = clean
        .ok()
        .and_then(|clean| doubt(clean).or(has_comment(clean).then_some(comment)));
    let clean = Secret(clean.map_or(value, str::as_bytes).to_vec());
    Ok(Secrets {
        found: vec![WrittenSecret { clean, line: 1 }],
        warnings: Vec::from_iter(doubt.map(|doubt| format!("it {doubt}"))),
    })
}

fn from_file(bytes: &[u8]) -> Result<Secrets, String> {
    let text =
        text::decode(bytes).map_err(|line| format!("line {line} is not text: {NOT_TEXT}"))?;
    let mut secrets = Secrets::default();
    for (content, line) in text.split('\n').zip(1..) {
        let secret = secret_in(content).map_err(|fault| format!("line {line} {fault}"))?;
        let Some(secret) = secret else { continue };
        let warning = doubt(secret).map(|doubt| format!("line {line} {doubt}"));
        secrets.warnings.extend(warning);
        let clean = Secret(secret.into());
        secrets.found.push(WrittenSecret { clean, line });
    }
    if secrets.found.is_empty() {
        let why = "it contains no token or secret: comments and blank lines do not count (put a \
                   secret that begins with # in quotes)";
        return Err(why.to_owned());
    }
    Ok(secrets)
}

/// Returns the secret in a line of a file, or `None` for a comment or a blank line.
fn secret_in(line: &str) -> Result<Option<&str>, String> {
    if line.contains(|it: char| it.is_ascii_control() && it != '\t') {
        return Err(format!("has a control character: {NOT_TEXT}"));
    }
    let (line, secret) = (text::trim(line), text::clean(line));
    let is_marked = line.starts_with(['#', ';']) || line.starts_with("//");
    let is_prose = line.contains(char::is_whitespace) || !line.contains(char::is_alphanumeric);
    let is_quoted = secret != line;
    if secret.is_empty() || is_marked && is_prose {
        Ok(None)
    } else if line.starts_with("```") {
        Err("is the fence of a code block: remove it".to_owned())
    } else if !is_quoted && (line.starts_with('#') || has_comment(line)) {
        let fault = "could be a secret or a comment: put a comment on its own line with a space \
                     after the #, and a secret in quotes";
        Err(fault.to_owned())
    } else {
        Ok(Some(secret))
    }
}

fn has_comment(line: &str) -> bool {
    line.contains(" #") || line.contains("\t#")
}

/// Returns what is strange about a secret that is used as it is.
fn doubt(secret: &str) -> Option<&'static str> {
    let name = secret.split_once('=').map_or("", |(name, _)| name);
    if secret.contains(|c| c != ' ' && c != '\t' && text::is_blank(c)) {
        Some("has a line break or an invisible character inside, which is part of the secret")
    } else if name.ends_with("_TOKEN") || name.ends_with("_SECRET") {
        Some("begins with the name of a variable and =, which is part of the secret")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_line_and_the_cure_but_quotes_nothing() {
        for (file, refusal) in [
            (
                &b"hidden\n#hidden"[..],
                "line 2 could be a secret or a comment",
            ),
            (b"\r\nhidden # new", "line 2 could be a secret or a comment"),
            (b"```\nhidden\n```", "line 1 is the fence of a code block"),
            (b"hidden\n\x1b[32m# a", "line 2 has a control character"),
            (b"hidden\n# ge\xe4ndert", "line 2 is not text: save"),
            (b"# hidden\n\n", "it contains no token or secret"),
        ] {
            let error = from_file(file).unwrap_err();
            assert!(error.starts_with(refusal), "{error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn a_strange_secret_is_used_with_a_warning() {
        for (secret, doubt) in [
            ("a\u{200b}b", "has a line break or an invisible"),
            ("AUTH_TOKEN=a", "begins with the name"),
        ] {
            let read = from_file(format!("first\n{secret}").as_bytes()).unwrap();
            assert_eq!(read.found[1].clean.0, secret.as_bytes());
            assert!(read.warnings[0].starts_with(&format!("line 2 {doubt}")));
        }
        let read = from_value(b"a # new").unwrap();
        assert!(read.warnings[0].starts_with("it has a # after a space"));
    }

    #[test]
    fn a_blank_value_does_not_turn_authentication_off() {
        for blank in [" ", "\n", "\"\""] {
            assert!(from_value(blank.as_bytes()).is_err(), "{blank:?}");
        }
    }
}
