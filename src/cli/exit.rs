//! All exit codes. Scripts use them to distinguish a refusal from a failure.
//!
//! They follow sysexits where it has a word for it, and shells for what becomes of a command.
//! The help and the man pages show [`CODES`]; a test compares docs/reference/CLI.md with it.

use client::Error;

/// A node could not start or had to stop, or something else failed.
pub const EXIT_FAILURE: u8 = 1;

/// The command line or a setting is wrong.
pub const EXIT_USAGE: u8 = 64;

/// No server that leads answered, or what became of the request is unknown.
pub const EXIT_UNAVAILABLE: u8 = 69;

/// The lock was not acquired: held by others, or the server is at a limit.
pub const EXIT_NOT_ACQUIRED: u8 = 75;

/// The command was stopped, or not even started, because the lease ended.
pub const EXIT_LEASE_OVER: u8 = 76;

/// A token was refused, the identity may not have the lock, or the name holds it less strictly.
pub const EXIT_AUTH: u8 = 77;

/// There was nothing to release or renew: the token is not the lock's current one.
pub const EXIT_NOT_CURRENT: u8 = 79;

/// The lock was lost while the command ran, which ended by itself.
pub const EXIT_LOCK_LOST: u8 = 80;

/// The command could not be executed: as shells report it.
pub const EXIT_CANNOT_EXECUTE: u8 = 126;

/// The command was not found: as shells report it.
pub const EXIT_NOT_FOUND: u8 = 127;

/// The offset of the codes of commands that a signal ended.
pub const EXIT_SIGNAL: u8 = 128;

/// Every code with what it means; the last one stands for all codes from it on.
pub const CODES: [(u8, &str); 12] = [
    (0, "done"),
    (EXIT_FAILURE, "any failure not listed below"),
    (EXIT_USAGE, "invalid arguments or settings"),
    (
        EXIT_UNAVAILABLE,
        "no leader replied, or the outcome of the request is unknown",
    ),
    (
        EXIT_NOT_ACQUIRED,
        "the lock was not acquired: held by others, or a limit is reached",
    ),
    (
        EXIT_LEASE_OVER,
        "the command was stopped, or not started, because the lease expired",
    ),
    (
        EXIT_AUTH,
        "the auth token or admin token was rejected, the identity has no access to this lock, or \
         an acquire is stricter than the grant that its name already holds",
    ),
    (
        EXIT_NOT_CURRENT,
        "nothing was released or renewed: the token is not the lock's current one",
    ),
    (
        EXIT_LOCK_LOST,
        "the lock was lost while the command ran: someone else released it, or its lease expired",
    ),
    (EXIT_CANNOT_EXECUTE, "the command could not be executed"),
    (EXIT_NOT_FOUND, "the command was not found"),
    (EXIT_SIGNAL, "and above, 128 + n: terminated by signal n"),
];

/// Returns the code of any call's error.
pub(super) fn error_code(error: &Error) -> u8 {
    match error {
        Error::Timeout | Error::Busy | Error::StickyLimit | Error::InsufficientLease { .. } => {
            EXIT_NOT_ACQUIRED
        }
        Error::Auth | Error::Forbidden | Error::HeldByName => EXIT_AUTH,
        Error::InvalidInput(_) | Error::UnsupportedDuration { .. } => EXIT_USAGE,
        _ => EXIT_UNAVAILABLE,
    }
}

/// Returns the code for an end by this signal.
pub fn signal_code(signal: i32) -> u8 {
    u8::try_from(i32::from(EXIT_SIGNAL) + signal).unwrap_or(EXIT_FAILURE)
}

/// Returns the table of codes as `--help` and the man pages show it.
pub(super) fn help() -> String {
    let mut text = String::from("Exit codes:\n");
    for (code, meaning) in CODES {
        text += &format!("  {code:>3}  {meaning}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_document_and_the_constants_agree() {
        let document = include_str!("../../docs/reference/CLI.md");
        let rows: Vec<_> = document
            .lines()
            .filter_map(|line| {
                let mut cells = line.strip_prefix("| ")?.split(" | ");
                let code: u8 = cells.next()?.trim().parse().ok()?;
                Some((code, cells.next()?.trim_end_matches(" |").trim().to_owned()))
            })
            .collect();
        let expected: Vec<_> = CODES
            .map(|(code, meaning)| (code, meaning.to_owned()))
            .into();
        assert_eq!(rows, expected);
    }

    #[test]
    fn codes_are_in_order_and_none_is_used_twice() {
        assert!(CODES.is_sorted_by(|(one, _), (other, _)| one < other));
    }

    #[test]
    fn a_signal_is_reported_as_shells_do() {
        assert_eq!(signal_code(15), 143);
        assert_eq!(signal_code(400), EXIT_FAILURE);
    }
}
