//! The flags that name a run, and that say how long it is remembered.

use std::time::{Duration, SystemTime};

use engine::coordinator::LATE_CALL_HINT;
use jiff::tz::TimeZone;
use ticketing_server::input::duration::{check_unambiguous, has_calendar_unit};
use ticketing_server::schedule::{self, NamedRun, Schedule};

use super::zone;
use crate::cli::error::CliError;
use crate::cli::locks::durations::{parse_long, parse_whole};
use crate::cli::output::shell_word;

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
    /// Run once for this id, such as a release. It needs --remember, and has no space or `@`
    #[arg(long, value_name = "TEXT", conflicts_with = "per")]
    id: Option<String>,
    /// How long the run is remembered, up to 366 days. It can then run again [default: two ticks or
    /// periods, and at least 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_long)]
    remember: Option<Duration>,
}

impl NamingArgs {
    /// Returns the run that a call at `now` belongs to.
    pub(super) fn run_at(&self, now: SystemTime) -> Result<NamedRun, CliError> {
        let mut run = match (&self.schedule, self.per, &self.id) {
            (Some(schedule), ..) => {
                let zone = self.tz.clone().map_or_else(zone::default, Ok)?;
                NamedRun::of_schedule(schedule, &zone, now, None).map_err(CliError::usage)?
            }
            (_, Some(period), _) => NamedRun::of_period(period, now),
            (.., Some(id)) => {
                let remember = self.remember.ok_or_else(|| no_remember(id))?;
                NamedRun::of_id(id.clone(), remember)
            }
            _ => {
                return Err(CliError::usage(
                    "name the run with --schedule, --per or --id",
                ));
            }
        };
        run.remember = self.remember.unwrap_or(run.remember);
        Ok(run)
    }

    /// Returns only the id of that run, which needs no `--remember`.
    pub(super) fn id_at(&self, now: SystemTime) -> Result<String, CliError> {
        (self.id.clone()).map_or_else(|| Ok(self.run_at(now)?.id), Ok)
    }

    /// Returns true if a flag names a run.
    pub(super) fn is_given(&self) -> bool {
        self.schedule.is_some() || self.per.is_some() || self.id.is_some()
    }

    /// Returns a sentence to add to the leader's warning about a late call, if `--tz` is not this
    /// host's zone. The leader knows neither of the two.
    pub(super) fn zone_hint(&self, warning: &str) -> Option<String> {
        let given = self
            .tz
            .as_ref()
            .filter(|_| warning.contains(LATE_CALL_HINT))?;
        let (host, given) = (zone::of_host_unless(given)?, given.iana_name()?);
        Some(format!(
            ". This host's time zone is {host}, but --tz is {given}"
        ))
    }
}

fn no_remember(id: &str) -> CliError {
    CliError::usage(format!(
        "--id needs --remember, because the job runs again once its record has expired. Add how \
         long a call with this id may still come, up to 366d, as in: --id {} --remember 30d",
        shell_word(id)
    ))
}

/// Parses a period. A month or a year would be an average, and drift against the calendar.
fn parse_period(text: &str) -> Result<Duration, String> {
    check_unambiguous(text)?;
    if has_calendar_unit(text) {
        return Err("months and years vary in length: use --schedule @monthly, or @yearly".into());
    }
    match parse_whole(text)? {
        Duration::ZERO => Err("it must be at least 1 second".into()),
        period if period > schedule::REMEMBER_MAX => Err(
            "it must be at most 366 days, or the job would run again once its record has expired"
                .into(),
        ),
        period => Ok(period),
    }
}
