//! Parses the waits and leases that servers count in whole seconds: `90`, `15m`, `2h`, `forever`.

use std::time::Duration;

use client::FOREVER;
use ticketing_server::input::duration::{self, Unit};
use ticketing_server::input::text::clean;
use wire::{LEASE_SECONDS_MAX, STICKY_SECONDS_MAX};

use crate::cli::error::CliError;

/// The longest lease of a lock without a name.
pub(super) const SHORT_LEASE_MAX: Duration = Duration::from_secs(LEASE_SECONDS_MAX as u64);

const EXPECTED: &str = "expected whole seconds, as a number or a duration such as 30s, 2m or 1h";

/// Parses a duration of any length.
pub(super) fn parse_whole(text: &str) -> Result<Duration, String> {
    duration::check_unambiguous(text)?;
    let duration = duration::parse(text, Unit::Seconds).ok();
    let whole = duration.filter(|duration| duration.subsec_nanos() == 0);
    whole.ok_or_else(|| EXPECTED.to_owned())
}

/// Parses a duration of any length, or `forever`.
pub(super) fn parse_wait(text: &str) -> Result<Duration, String> {
    if clean(text).eq_ignore_ascii_case("forever") {
        return Ok(FOREVER);
    }
    duration::check_unambiguous(text)?;
    parse_whole(text).map_err(|expected| format!("{expected}, or `forever`"))
}

/// Parses the lease of a lock that cannot have a name.
pub(super) fn parse_lease(text: &str) -> Result<Duration, String> {
    duration::check_unambiguous(text)?;
    match parse_wait(text).map_err(|_| EXPECTED)? {
        lease if !lease.is_zero() && lease <= SHORT_LEASE_MAX => Ok(lease),
        _ => Err(format!(
            "it must be 1 to {LEASE_SECONDS_MAX} seconds. The lease is renewed for as long as the \
             command runs, so leave it out, and use --max-hold to limit the command. A longer \
             lease needs a name (`acquire --holder NAME`)"
        )),
    }
}

/// Parses the lease of a lock that may have a name. Without one, [`check_short_lease`] follows.
pub(super) fn parse_sticky_lease(text: &str) -> Result<Duration, String> {
    match parse_wait(text)? {
        FOREVER => Ok(FOREVER),
        _ => parse_long(text).map_err(|range| format!("{range}, or `forever`")),
    }
}

/// Parses a duration of up to 366 days.
pub(super) fn parse_long(text: &str) -> Result<Duration, String> {
    let duration = parse_whole(text)?;
    match (1..=STICKY_SECONDS_MAX.into()).contains(&duration.as_secs()) {
        true => Ok(duration),
        false => Err("it must be 1 second to 366 days".to_owned()),
    }
}

/// Refuses a lease that only a name can have.
pub(super) fn check_short_lease(lease: Duration) -> Result<(), CliError> {
    if lease <= SHORT_LEASE_MAX {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "--lease must be 1 to {LEASE_SECONDS_MAX} seconds without --holder: a longer lock needs a \
         name (`acquire --holder NAME`), or a process that renews it (`lock`)"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_takes_whole_seconds_within_its_range() {
        let seconds = |parsed: Result<Duration, String>| parsed.ok().map(|it| it.as_secs());
        let year = Some(366 * 86_400);
        // The text, and what it is as a wait, a lease, a sticky lease and a long duration.
        for (text, expected) in [
            ("0", [Some(0), None, None, None]),
            ("250", [Some(250); 4]),
            ("2m", [Some(120); 4]),
            ("251", [Some(251), None, Some(251), Some(251)]),
            ("366d", [year, None, year, year]),
            ("367d", [Some(367 * 86_400), None, None, None]),
            ("Forever", [Some(u64::MAX), None, Some(u64::MAX), None]),
            ("", [None; 4]),
            ("-1", [None; 4]),
            ("0.5", [None; 4]),
            ("1500ms", [None; 4]),
        ] {
            let parsers = [parse_wait, parse_lease, parse_sticky_lease, parse_long];
            assert_eq!(
                parsers.map(|parse| seconds(parse(text))),
                expected,
                "{text:?}"
            );
        }
    }
}
