//! Escapes untrusted text for display: keys, and anything that comes from a server or a peer.
//!
//! Handles: *text that steers its reader's terminal*, or that hides or reorders the text around it.
//! Escaping happens where text leaves the program (the lines of the command line, the log, the
//! admin endpoint's answers), so a new message can't forget it.

use std::io::{self, Write};

/// Returns true for control characters, marks of direction, and invisible separators.
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}' | '\u{feff}'
        )
}

fn replace_unsafe(text: &str, escape: impl Fn(char) -> String) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unsafe(c) {
            safe += &escape(c);
        } else {
            safe.push(c);
        }
    }
    safe
}

/// Escapes a part of a line as Rust does, line breaks included.
pub fn inline(text: &str) -> String {
    replace_unsafe(text, |c| c.escape_default().to_string())
}

/// Escapes all but line breaks as JSON does, so that JSON keeps its meaning.
pub fn lines(text: &str) -> String {
    replace_unsafe(text, |c| match c {
        '\n' => c.to_string(),
        _ => format!("\\u{:04x}", u32::from(c)),
    })
}

/// Writes each event of the log, which comes in one call, as exactly one safe line.
pub struct LogWriter<W>(pub(crate) W);

impl<W: Write> Write for LogWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = lines(String::from_utf8_lossy(event).trim_end_matches('\n'));
        self.0
            .write_all((text.replace('\n', "\\n") + "\n").as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_cannot_add_a_line_to_the_log() {
        let mut log = LogWriter(Vec::new());
        log.write_all("why=在\u{1b}[2J\u{202e}\nERROR forged\n".as_bytes())
            .unwrap();
        assert_eq!(log.0, "why=在\\u001b[2J\\u202e\\nERROR forged\n".as_bytes());
    }
}
