//! From the bytes of a small file to text, and from text to what its author sees.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The pairs of quotes that may stand around a value. Word processors make the last two.
pub(super) const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Reads a whole file or pipe of at most `bytes_max` bytes.
pub fn read_file(path: &Path, bytes_max: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read it: {error}"))?;
    if bytes.len() as u64 > bytes_max {
        return Err(format!("the file has more than {bytes_max} bytes"));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 if a byte order mark says so. The text has no mark, and `\n` as its
/// only line ending. The error is the number of the first line that is not such text.
pub fn decode(bytes: &[u8]) -> Result<String, usize> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes).ok_or(1_usize)?,
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes).ok_or(1_usize)?,
        _ => str::from_utf8(bytes)
            .map_err(|error| line_at(bytes, error.valid_up_to()))?
            .to_owned(),
    };
    let text = text.trim_start_matches(BYTE_ORDER_MARK);
    Ok(text
        .replace("\r\r\n", "\n")
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else {
        return None;
    };
    String::from_utf16(&Vec::from_iter(pairs.iter().copied().map(unit))).ok()
}

/// Returns the number of the line that holds the byte at `offset`, counted from 1.
pub fn line_at(bytes: &[u8], offset: usize) -> usize {
    let before = bytes.iter().take(offset);
    before.filter(|byte| **byte == b'\n').count() + 1
}

/// Returns true for spaces, control characters, and the invisible ones that come with pasted text.
pub(super) fn is_blank(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | BYTE_ORDER_MARK)
}

/// Removes blank characters from both ends.
pub fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Removes blank characters, and one pair of quotes, from both ends.
pub fn clean(text: &str) -> &str {
    let text = trim(text);
    let mut quotes = QUOTES.iter();
    let inside = quotes.find_map(|&(open, close)| text.strip_prefix(open)?.strip_suffix(close));
    inside.map_or(text, trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usual_encoding_gives_the_same_text() {
        for typed in ["a\nb\n", "a\r\nb\r\n", "a\rb\r"] {
            let marked = format!("{BYTE_ORDER_MARK}{typed}");
            let little = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [little, big, marked.into_bytes(), typed.into()] {
                assert_eq!(decode(&bytes).as_deref(), Ok("a\nb\n"), "{bytes:?}");
            }
        }
        assert_eq!(decode(b"a\nge\xe4ndert\n"), Err(2));
    }

    #[test]
    fn an_endless_file_is_refused() {
        let error = read_file(Path::new("/dev/zero"), 9).unwrap_err();
        assert_eq!(error, "the file has more than 9 bytes");
    }
}
