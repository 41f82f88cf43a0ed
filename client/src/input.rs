//! Token files and settings as people write them, read by the same rules as the command line.
//!
//! Handles: a file that passes the operator's check with the command line, and then costs every
//! program its lock because the library takes a comment or a byte order mark for the token.
//!
//! The rules are in `docs/reference/INPUT.md` in the repository, and the examples that all clients
//! share are in `clients/input-examples.txt`.

use std::str::from_utf8;

/// The pairs of quotes that may surround a value. Word processors make the last two.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

const BYTE_ORDER_MARK: u16 = 0xfeff;

/// The minimum length of a line that looks generated, and so also the bound on a word.
const GENERATED_BYTES_MIN: usize = 16;

/// From this length on, hex or base64 after a `#` is a token that was commented out.
const COMMENTED_OUT_BYTES_MIN: usize = 32;

/// Returns the first token in the contents of a token file.
pub(crate) fn first_token(file: &[u8]) -> Result<Vec<u8>, &'static str> {
    let text = decode(file);
    let lines: Vec<&[u8]> = match &text {
        Some(text) => text.split(['\r', '\n']).map(str::as_bytes).collect(),
        None if file.iter().filter(|byte| **byte == 0).count() > file.len() / 4 => {
            return Err("it is UTF-32 or broken UTF-16: save the file as UTF-8");
        }
        // Random bytes, or text with a comment in an old encoding.
        None => {
            let lines = file.split(|byte| *byte == b'\n');
            lines
                .map(|line| line.strip_suffix(b"\r").unwrap_or(line))
                .collect()
        }
    };
    let first = |wanted| lines.iter().find(|line| kind(line) == wanted);
    // A server refuses a file with only `#Secret`, but released clients took that as the token.
    let line = first(LineKind::Token).or_else(|| first(LineKind::ProbablyComment));
    let line = line.ok_or(
        "it contains no token: comments and blank lines do not count (put a token that begins \
         with # in quotes)",
    )?;
    // They would hide the `#` of a comment.
    if from_utf8(line).is_ok_and(|line| line.contains("\u{1b}[")) {
        return Err("it has terminal colour codes: remove them");
    }
    Ok(clean_token(line).to_vec())
}

/// Cleans a token that is text. Any other token is taken byte for byte.
pub(crate) fn clean_token(token: &[u8]) -> &[u8] {
    from_utf8(token).map_or(token, |text| clean(text).as_bytes())
}

/// Removes blank characters, and one pair of quotes, from both ends.
pub(crate) fn clean(value: &str) -> &str {
    let value = trim(value);
    let unquote = |&(open, close)| value.strip_prefix(open)?.strip_suffix(close);
    QUOTES.iter().find_map(unquote).map_or(value, trim)
}

/// Removes whitespace, and the invisible characters that come with pasted text, from both ends.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Splits a list at commas, semicolons and blanks, and removes the quotes around its entries.
pub(crate) fn list(value: &str) -> impl Iterator<Item = &str> {
    let is_quote = |c| QUOTES.iter().any(|&(open, close)| c == open || c == close);
    let entries = value.split(|c| c == ',' || c == ';' || is_blank(c));
    let entries = entries.map(move |entry| entry.trim_matches(is_quote));
    entries.filter(|entry| !entry.is_empty())
}

/// Decodes UTF-8 or UTF-16. A byte order mark stays, and [`trim`] removes it.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit));
        let units: Vec<u16> = units.collect::<Option<_>>()?;
        let is_marked = units.first() == Some(&BYTE_ORDER_MARK);
        let is_ascii = units.iter().all(|unit| *unit < 0x80);
        // UTF-32 can begin with the same mark, but every other unit of it is zero.
        let is_utf16 = (is_marked || is_ascii) && !units.contains(&0);
        is_utf16.then(|| String::from_utf16(&units).ok())?
    };
    let text = utf16(u16::from_le_bytes).or_else(|| utf16(u16::from_be_bytes));
    text.or_else(|| String::from_utf8(bytes.to_vec()).ok())
}

fn is_blank(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LineKind {
    /// A comment or a blank line.
    Comment,
    /// A `#` and one word that does not look generated.
    ProbablyComment,
    Token,
}

fn kind(bytes: &[u8]) -> LineKind {
    let is_control = |byte: &u8| byte.is_ascii_control() && *byte != b'\t';
    let line: String = match from_utf8(bytes) {
        Ok(line) => line.to_owned(),
        Err(_) if bytes.iter().any(is_control) => return LineKind::Token,
        // Latin-1 and its relatives.
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    };
    let line = trim(&line);
    let is_marked = line.starts_with(['#', ';']) || line.starts_with("//");
    let is_one_word = line.contains(char::is_alphanumeric) && !line.contains(char::is_whitespace);
    // Three backticks are the fence of a pasted code block.
    if clean(line).is_empty() || line == "```" || is_marked && !is_one_word {
        return LineKind::Comment;
    }
    match line.strip_prefix('#') {
        Some(rest) if line.len() < GENERATED_BYTES_MIN || is_words(rest) || is_old_token(rest) => {
            LineKind::ProbablyComment
        }
        _ => LineKind::Token,
    }
}

/// Returns true for text such as `TODO` or `rotated-2031-12-01`.
fn is_words(text: &str) -> bool {
    let mut words = text.split(['#', '!', '-', '_', '.', ',', ':', '/', '=']);
    words.all(|word| {
        let is_lowercase_after_first =
            word.starts_with(char::is_alphabetic) && word.chars().skip(1).all(char::is_lowercase);
        let is_word = is_lowercase_after_first
            || word.chars().all(char::is_uppercase)
            || word.chars().all(char::is_numeric);
        is_word && word.len() < GENERATED_BYTES_MIN
    })
}

/// Returns true for long hex or base64. A generator that makes `#` would use other signs, too.
fn is_old_token(text: &str) -> bool {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=-_".contains(c);
    text.len() >= COMMENTED_OUT_BYTES_MIN && text.chars().all(is_base64)
}
