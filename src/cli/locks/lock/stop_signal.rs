//! `--signal`: the signal that asks a command to stop.
//!
//! Handles: a client whose work goes on elsewhere after TERM has ended it. `psql` cancels its
//! statement on INT, but dies on TERM and leaves the statement running in the database.

use std::io;
use std::sync::Arc;

use rustix::process::Signal;
use ticketing_server::input::text::clean;

const NAMES: [(&str, Signal); 6] = [
    ("TERM", Signal::TERM),
    ("INT", Signal::INT),
    ("HUP", Signal::HUP),
    ("QUIT", Signal::QUIT),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
];

/// Parses a signal as `kill` does: `INT`, `SIGINT`, `int` or `2`.
pub(super) fn parse(text: &str) -> Result<Signal, &'static str> {
    let text = clean(text).to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    NAMES
        .into_iter()
        .find(|(known, signal)| *known == name || text.parse() == Ok(signal.as_raw()))
        .map(|(_, signal)| signal)
        .ok_or("expected TERM, INT, HUP, QUIT, USR1 or USR2")
}

/// Keeps children from inheriting that a chosen `signal` is ignored, as INT is in the background
/// jobs of a script. A signal that is caught gets its default action back at an `exec`.
pub(super) fn stop_ignoring(signal: Signal) -> io::Result<()> {
    if signal != Signal::TERM {
        signal_hook::flag::register(signal.as_raw(), Arc::default())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_read_by_name_or_number() {
        for typed in ["INT", "SIGINT", "sigint", "2"] {
            assert_eq!(parse(typed), Ok(Signal::INT), "{typed}");
        }
        for wrong in ["", "KILL", "STOP", "9", "SIG2"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
