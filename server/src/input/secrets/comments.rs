//! Tells the comments of a file with secrets from secrets that begin with `#`.
//!
//! A line that begins with `#`, `//` or `;` is a comment if it has a space in it, or no letter or
//! digit. That leaves `#` with one word behind it, which a password generator makes as well as a
//! person. It is a secret if it looks generated, or if the file would otherwise have none. A space
//! behind the `#`, or quotes around the line, always settle it.

use super::text;

/// The end of a warning about a line that could be either.
pub(super) const ADVICE: &str = "put a space after the # of a comment, or a secret in quotes";

/// Shortest line that looks generated, in bytes: what a server requires beyond loopback.
const GENERATED_BYTES_MIN: usize = 16;

/// From this length on, hex or base64 behind a `#` is a token that was commented out. The alphabet
/// of a generator that makes `#` has other signs, too, and they would show.
const COMMENTED_OUT_BYTES_MIN: usize = 32;

/// The meaning of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineKind {
    /// A comment or a blank line.
    Comment,
    ProbablyComment,
    ProbablySecret,
    Secret,
}

/// Returns the meaning of each line of a file.
pub(super) fn classify(lines: &[&[u8]]) -> Vec<LineKind> {
    let mut kinds: Vec<LineKind> = lines.iter().map(|line| kind(line)).collect();
    let mut candidates = (0..kinds.len()).filter(|&at| kinds[at] != LineKind::Comment);
    if let (Some(only), None) = (candidates.next(), candidates.next()) {
        let line = String::from_utf8_lossy(lines[only]);
        let line = text::trim(&line);
        if line.len() >= GENERATED_BYTES_MIN || !is_words(line) {
            kinds[only] = LineKind::Secret;
        }
    }
    kinds
}

fn kind(bytes: &[u8]) -> LineKind {
    let is_control = |byte: &u8| byte.is_ascii_control() && *byte != b'\t';
    let line = match str::from_utf8(bytes) {
        Ok(line) => line.to_owned(),
        Err(_) if bytes.iter().any(is_control) => return LineKind::Secret,
        // Latin-1 and its relatives.
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    };
    let line = text::trim(&line);
    // The second is the fence of a code block that was pasted from a chat.
    if text::clean(line).is_empty() || line == "```" {
        return LineKind::Comment;
    }
    let is_marked = line.starts_with(['#', ';']) || line.starts_with("//");
    if is_marked && (line.contains(char::is_whitespace) || !line.contains(char::is_alphanumeric)) {
        return LineKind::Comment;
    }
    let Some(rest) = line.strip_prefix('#') else {
        return LineKind::Secret;
    };
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=-_".contains(c);
    let is_commented_out = rest.len() >= COMMENTED_OUT_BYTES_MIN && rest.chars().all(is_base64);
    if line.len() < GENERATED_BYTES_MIN || is_words(line) || is_commented_out {
        LineKind::ProbablyComment
    } else {
        LineKind::ProbablySecret
    }
}

/// Returns true for a line such as `#TODO` or `#rotated-2031-12-01`.
fn is_words(line: &str) -> bool {
    let Some(rest) = line.strip_prefix('#') else {
        return false;
    };
    let mut words = rest.split(['#', '!', '-', '_', '.', ',', ':', '/', '=']);
    words.all(|word| {
        let is_capitalised =
            word.starts_with(char::is_alphabetic) && word.chars().skip(1).all(char::is_lowercase);
        let is_word = is_capitalised
            || word.chars().all(char::is_uppercase)
            || word.chars().all(char::is_numeric);
        is_word && word.len() < GENERATED_BYTES_MIN
    })
}
