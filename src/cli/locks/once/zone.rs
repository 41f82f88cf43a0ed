//! Finds this host's time zone: as the default of `--tz`, and to compare it with that flag.

use std::io::ErrorKind;

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use ticketing_server::schedule;

use crate::cli::error::CliError;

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

/// Returns the abbreviation of this host's zone, unless it now has the same time as `given`.
pub(super) fn of_host_unless(given: &TimeZone) -> Option<String> {
    let zone = read(std::env::var("TZ").as_deref().unwrap_or(HOST_ZONE_FILE))?;
    let now = Timestamp::now();
    let host = zone.to_offset_info(now);
    (host.offset() != given.to_offset(now)).then(|| host.abbreviation().to_owned())
}

/// Reads a value of `TZ`: a name, a rule or a path.
fn read(value: &str) -> Option<TimeZone> {
    match value.trim_start_matches(':') {
        "" => Some(TimeZone::UTC),
        path if path.starts_with('/') => match std::fs::read(path) {
            Ok(bytes) => TimeZone::tzif(path, &bytes).ok(),
            // The C library also takes a missing file for UTC.
            Err(error) => (error.kind() == ErrorKind::NotFound).then_some(TimeZone::UTC),
        },
        name => schedule::zone(name)
            .ok()
            .or_else(|| TimeZone::posix(name).ok()),
    }
}

/// Returns true if a value of `TZ` means UTC all year.
fn is_utc(value: &str) -> bool {
    let now = Timestamp::now();
    // London has the offset of UTC only until its next change of the clocks.
    read(value).is_some_and(|zone| {
        let next = zone.following(now).next();
        zone.to_offset(now) == Offset::UTC && next.is_none_or(|next| next.offset() == Offset::UTC)
    })
}
