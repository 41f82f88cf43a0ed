//! Prints lines on standard output and standard error, with control characters escaped.

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::OnceLock;

use ratatui::termion;
use ticketing_server::escape;

/// The first error in writing to standard output, other than a closed pipe.
static WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();

/// `println!` that escapes what could steer a terminal, and survives a closed pipe
/// (`ticketing dev | head`).
macro_rules! say {
    ($($argument:tt)*) => { $crate::cli::output::say(format_args!($($argument)*)) };
}

/// Prints one line about an error on standard error.
macro_rules! complain {
    ($($argument:tt)*) => { $crate::cli::output::complain(format_args!($($argument)*)) };
}

/// Writes one line to standard output. A closed pipe is the reader's choice and no reason to stop:
/// a local cluster goes on serving without a reader.
pub(super) fn say(line: Arguments<'_>) {
    say_unescaped(&escape::lines(&line.to_string()));
}

/// Likewise for a line with colours, whose text the caller has escaped.
pub(super) fn say_unescaped(line: &str) {
    note_write(writeln!(io::stdout().lock(), "{line}"));
}

/// Remembers a failed write to standard output, for [`write_error`].
pub(super) fn note_write(written: io::Result<()>) {
    if let Err(error) = written
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        WRITE_ERROR.get_or_init(|| error);
    }
}

/// Returns the reason why some output was lost, such as a full disk. A closed pipe does not count.
pub(super) fn write_error() -> Option<&'static io::Error> {
    WRITE_ERROR.get()
}

/// Writes one line to standard error; a closed one is no reason to panic.
pub(super) fn complain(line: Arguments<'_>) {
    let line = escape::lines(&line.to_string());
    let _ = writeln!(io::stderr().lock(), "ticketing: {line}");
}

/// Returns true if standard error is a terminal, so that a person reads it as it is written.
pub(super) fn is_watched() -> bool {
    io::stderr().is_terminal()
}

/// Returns the width of the terminal, if standard output is one.
pub(super) fn terminal_width() -> Option<usize> {
    let size = termion::terminal_size().ok();
    let (columns, _) = size.filter(|_| io::stdout().is_terminal())?;
    // A terminal whose size was never set reports 0.
    (columns > 0).then_some(columns.into())
}

/// Returns true if standard output is a terminal, and `NO_COLOR` does not forbid colours.
pub(super) fn has_colours() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Quotes `text` if a shell would interpret it.
pub(super) fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_./:@=,".contains(it);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
