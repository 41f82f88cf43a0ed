//! Finds the time zone of a schedule without `--tz`.

use std::io::ErrorKind;

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::cli::error::CliError;
use crate::schedule;

const HOST_ZONE_FILE: &str = "/etc/localtime";

/// Returns UTC if that is the host's zone. Any other default would let hosts in different zones
/// name different runs.
pub(super) fn default() -> Result<TimeZone, CliError> {
    let variable = std::env::var_os("TZ").unwrap_or_default();
    // Both count: a crontab may set TZ for its commands, while cron itself follows the file.
    let source = if !is_utc(&variable.to_string_lossy()) {
        format!("TZ is {variable:?}")
    } else if !is_utc(HOST_ZONE_FILE) {
        format!("see {HOST_ZONE_FILE}")
    } else {
        return Ok(TimeZone::UTC);
    };
    Err(CliError::usage(format!(
        "--schedule needs --tz, because this host's time zone is not UTC ({source}): give the zone \
         that the scheduler uses, the same on all hosts"
    )))
}

/// Returns true if a value of `TZ` (a name, a rule or a path) means UTC all year.
fn is_utc(value: &str) -> bool {
    let zone = match value.trim_start_matches(':') {
        "" => return true,
        path if path.starts_with('/') => match std::fs::read(path) {
            Ok(bytes) => TimeZone::tzif(path, &bytes).ok(),
            // The C library also takes a missing file for UTC.
            Err(error) => return error.kind() == ErrorKind::NotFound,
        },
        name => schedule::zone(name)
            .ok()
            .or_else(|| TimeZone::posix(name).ok()),
    };
    let now = Timestamp::now();
    // London has the offset of UTC only until its next change of the clocks.
    zone.is_some_and(|zone| {
        let next = zone.following(now).next();
        zone.to_offset(now) == Offset::UTC && next.is_none_or(|next| next.offset() == Offset::UTC)
    })
}
