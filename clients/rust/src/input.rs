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

/// Returns the first token in the contents of a token file. An error never quotes the file.
pub(crate) fn first_token(file: &[u8]) -> Result<Vec<u8>, String> {
    let text = decode(file).ok_or("it is not text in UTF-8 or UTF-16: save it as UTF-8")?;
    if text.contains(|c: char| c.is_ascii_control() && !matches!(c, '\t' | '\r' | '\n')) {
        return Err("it has control characters: remove them, and save it as UTF-8".into());
    }
    let mut first = None;
    for (line, number) in text.replace("\r\n", "\n").split(['\r', '\n']).zip(1..) {
        let (line, token) = (trim(line), clean(line));
        if token.is_empty() || is_comment(line) {
            continue;
        }
        let is_quoted = token != line;
        if !is_quoted && is_ambiguous(line) {
            return Err(format!(
                "line {number} is ambiguous: put a comment on its own line with a space after #, \
                 put a token in quotes, and remove the fence of a code block"
            ));
        }
        first.get_or_insert_with(|| token.into());
    }
    first.ok_or_else(|| "it contains no token: comments and blank lines do not count".into())
}

/// Returns whether a line is a comment. A token may also begin with `#`, `;` or `//`, so the line
/// must contain whitespace, or no letter or digit.
fn is_comment(line: &str) -> bool {
    let is_marked = line.starts_with(['#', ';']) || line.starts_with("//");
    is_marked && (line.contains(char::is_whitespace) || !line.contains(char::is_alphanumeric))
}

/// Returns whether an unquoted line could be either a token or something else: a comment, a token
/// with a comment after it, or the fence of a code block.
fn is_ambiguous(line: &str) -> bool {
    line.starts_with('#') || line.starts_with("```") || line.contains(" #") || line.contains("\t#")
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

/// Decodes UTF-8, or UTF-16 if a byte order mark says so. The mark stays, and [`trim`] removes it.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes.to_vec()).ok(),
    };
    let units = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit));
    String::from_utf16(&units.collect::<Option<Vec<_>>>()?).ok()
}

fn is_blank(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}
