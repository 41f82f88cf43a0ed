//! The flags that name a run.

use std::time::{Duration, SystemTime};

use jiff::tz::TimeZone;

use super::zone;
use crate::cli::error::CliError;
use crate::cli::locks::durations::parse_whole;
use crate::input::duration::{check_unambiguous, has_calendar_unit};
use crate::schedule::{self, NamedRun, Schedule};

/// The three ways to name a run.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct NamingArgs {
    /// Run once for each tick of this cron schedule: five fields, such as '30 1 * * *', or a macro,
    /// such as @monthly. Give the schedule by which cron or a timer starts this command
    #[arg(long, value_name = "CRON", conflicts_with_all = ["per", "id"])]
    schedule: Option<Schedule>,
    /// The time zone of --schedule, such as Europe/Berlin. Required unless this host's is UTC
    #[arg(long, value_name = "ZONE", value_parser = schedule::zone, requires = "schedule",
          conflicts_with_all = ["per", "id"])]
    tz: Option<TimeZone>,
    /// Run once in each period of this length, such as 5m or 1d. Periods are counted from midnight
    /// UTC of 1 January 1970, on this host's clock. Under cron, prefer --schedule
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    per: Option<Duration>,
    /// Run once for this id, such as a release. It is remembered for a day, or for --remember, and
    /// can then run again. It has no space or `@`
    #[arg(long, value_name = "TEXT", conflicts_with = "per")]
    id: Option<String>,
}

impl NamingArgs {
    /// Returns the run that a call at `now` belongs to, or `None` if no flag names one.
    pub(super) fn run_at(&self, now: SystemTime) -> Result<Option<NamedRun>, CliError> {
        if let Some(schedule) = &self.schedule {
            let zone = self.tz.clone().map_or_else(zone::default, Ok)?;
            let run = NamedRun::of_schedule(schedule, &zone, now, None);
            return run.map(Some).map_err(CliError::usage);
        }
        if let Some(period) = self.per {
            return Ok(Some(NamedRun::of_period(period, now)));
        }
        Ok(self.id.clone().map(NamedRun::of_id))
    }

    /// Returns a sentence to add to the leader's warning about a late call, if `--tz` is not this
    /// host's zone. The leader knows neither of the two.
    pub(super) fn zone_hint(&self, warning: &str) -> Option<String> {
        let given = self
            .tz
            .as_ref()
            .filter(|_| warning.contains("If cron made the call"))?;
        let (host, given) = (zone::of_host_unless(given)?, given.iana_name()?);
        Some(format!(
            ". This host's time zone is {host}, but --tz is {given}"
        ))
    }
}

/// Parses a period. A month or a year would be an average, and drift against the calendar.
fn parse_period(text: &str) -> Result<Duration, String> {
    check_unambiguous(text)?;
    if has_calendar_unit(text) {
        return Err("months and years vary in length: use --schedule @monthly, or @yearly".into());
    }
    match parse_whole(text)? {
        Duration::ZERO => Err("it must be at least 1 second".into()),
        period => Ok(period),
    }
}
