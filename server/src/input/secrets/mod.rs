//! Tokens and other secrets: given directly, or as the lines of a small file.
//!
//! Faults answered:
//!
//! - *A comment or a blank line that is a valid secret.* `comments` tells them apart.
//! - *A secret that is not what its file shows*, because of a byte order mark, UTF-16, quotes or a
//!   trailing space. These are removed.
//! - *An upgrade that changes a secret.* Earlier versions took a line byte for byte, and so may a
//!   peer or a client that reads the same file. So a server accepts that spelling too. It contains
//!   the whole secret, and is no easier to guess.

mod comments;
#[cfg(test)]
mod tests;

use std::path::Path;

use support::secret::Secret;

use super::text;
use comments::LineKind;

/// Largest file with secrets, in bytes.
pub const FILE_BYTES_MAX: u64 = 64 * 1024;

/// One secret as it was written down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenSecret {
    /// The secret that its author sees.
    pub clean: Secret,
    /// All its bytes, if those differ.
    literal: Option<Secret>,
    /// Its line in the file.
    pub line: usize,
}

impl WrittenSecret {
    fn new(clean: &[u8], literal: Option<&[u8]>, line: usize) -> Self {
        let literal = literal.filter(|literal| *literal != clean);
        Self {
            clean: Secret(clean.to_vec()),
            literal: literal.map(|literal| Secret(literal.to_vec())),
            line,
        }
    }

    /// Returns the spellings that a server accepts.
    pub fn spellings(self) -> impl Iterator<Item = Secret> {
        [self.clean].into_iter().chain(self.literal)
    }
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
    let mut secrets = Secrets::default();
    let clean = str::from_utf8(value).map(text::clean);
    // Taking it for no secret would turn authentication off.
    if clean == Ok("") && !value.is_empty() {
        return Err("it contains only spaces or quotes: set a secret, or unset it".to_owned());
    }
    if let Some(doubt) = clean.ok().and_then(doubt) {
        secrets.warnings.push(format!("it {doubt}"));
    }
    let clean = clean.map_or(value, str::as_bytes);
    secrets.found = vec![WrittenSecret::new(clean, Some(value), 1)];
    Ok(secrets)
}

fn from_file(bytes: &[u8]) -> Result<Secrets, String> {
    let literal = bytes.split(|&byte| byte == b'\n');
    let literal = literal.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let literal: Vec<&[u8]> = literal.collect();
    let decoded = text::decode(bytes);
    let lines: Vec<&[u8]> = match &decoded {
        Ok(text) => text.split('\n').map(str::as_bytes).collect(),
        Err(_) if bytes.iter().filter(|&&byte| byte == 0).count() > bytes.len() / 4 => {
            return Err("it is UTF-32 or broken UTF-16: save the file as UTF-8".to_owned());
        }
        // Random bytes, or text with a comment in an old encoding.
        Err(_) => literal.clone(),
    };
    // They would hide the `#` of a comment.
    if let Some(index) = decoded
        .iter()
        .find_map(|text| text.lines().position(has_colour_code))
    {
        return Err(format!(
            "line {} has terminal colour codes: remove them",
            index + 1
        ));
    }
    let mut secrets = Secrets::default();
    for (index, kind) in comments::classify(&lines).into_iter().enumerate() {
        let (line, number) = (lines[index], index + 1);
        let mut warn = |what: &str| secrets.warnings.push(format!("line {number} {what}"));
        match kind {
            LineKind::Comment => continue,
            LineKind::ProbablyComment => {
                warn(&format!("is treated as a comment: {}", comments::ADVICE));
                continue;
            }
            LineKind::ProbablySecret => {
                warn(&format!("is treated as a secret: {}", comments::ADVICE));
            }
            LineKind::Secret => {}
        }
        let clean = str::from_utf8(line).map(text::clean);
        if let Some(doubt) = clean.ok().and_then(doubt) {
            warn(doubt);
        }
        // Otherwise the literal lines are other ones, and this one may be a piece of a comment.
        let literal = (literal.len() == lines.len()).then(|| literal[index]);
        let clean = clean.map_or(line, str::as_bytes);
        secrets
            .found
            .push(WrittenSecret::new(clean, literal, number));
    }
    if secrets.found.is_empty() {
        let why = "it contains no token or secret: comments and blank lines do not count (put a \
                   secret that begins with # in quotes)";
        return Err(why.to_owned());
    }
    Ok(secrets)
}

fn has_colour_code(line: &str) -> bool {
    line.contains("\u{1b}[")
}

/// Returns true for a token that the manual shows as an example.
pub(crate) fn is_example(secret: &str) -> bool {
    secret.contains("replace-with-a-random-token")
}

/// Returns what is strange about a secret that is used as it is.
fn doubt(secret: &str) -> Option<&'static str> {
    let name = secret.split_once('=').map_or("", |(name, _)| name);
    if is_example(secret) {
        Some("is an example from the manual, which anyone can read: use a random secret")
    } else if secret.contains(|c| c != ' ' && c != '\t' && text::is_blank(c)) {
        Some("has a line break or an invisible character inside, which is part of the secret")
    } else if secret.contains(" #") || secret.contains("\t#") {
        Some("has a # after a space, which is part of the secret: a comment needs its own line")
    } else if name.ends_with("_TOKEN") || name.ends_with("_SECRET") {
        Some("begins with the name of a variable and =, which is part of the secret")
    } else {
        None
    }
}
