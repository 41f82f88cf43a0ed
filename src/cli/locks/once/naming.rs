//! The flags that name a run, and the defaults that follow from them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::FOREVER;
use jiff::tz::TimeZone;

use super::zone;
use crate::cli::error::CliError;
use crate::cli::locks::durations::parse_whole;
use crate::schedule::{REMEMBER_MAX, REMEMBER_MIN, Schedule};

/// How early a call may come for its period, if that is at most a tenth of the period.
const EARLY_MAX: Duration = Duration::from_secs(5);

/// The default time for which a run with `--id` is remembered.
const REMEMBER_ID: Duration = Duration::from_secs(24 * 3600);

/// The three ways to name a run.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct NamingArgs {
    /// Run once for each tick of this cron schedule: five fields, such as '30 1 * * *', or a macro,
    /// such as @monthly. Give the schedule by which cron or a timer starts this command
    #[arg(long, value_name = "CRON", conflicts_with_all = ["per", "id"])]
    schedule: Option<Schedule>,
    /// The time zone of --schedule, such as Europe/Berlin. Required unless this host's is UTC
    #[arg(long, value_name = "ZONE", value_parser = zone::parse, requires = "schedule",
          conflicts_with_all = ["per", "id"])]
    tz: Option<TimeZone>,
    /// Run once in each period of this length, such as 5m or 1d. Periods are counted from midnight
    /// UTC of 1 January 1970, on this host's clock. Under cron, prefer --schedule
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    per: Option<Duration>,
    /// Run once for this id, such as a release. It has no space or `@`
    #[arg(long, value_name = "TEXT", conflicts_with = "per")]
    id: Option<String>,
}

/// One run of a job.
#[derive(Debug)]
pub(super) struct NamedRun {
    pub(super) id: String,
    /// The default of `--remember`.
    pub(super) remember: Duration,
    /// The default of `--wait`.
    pub(super) wait: Duration,
    /// True if callers may still name this run after the longest possible record has expired.
    pub(super) outlasts_record: bool,
}

impl NamingArgs {
    /// Returns the run that a call at `now` belongs to, or `None` if no flag names one.
    pub(super) fn run_at(&self, now: SystemTime) -> Result<Option<NamedRun>, CliError> {
        if let Some(schedule) = &self.schedule {
            let zone = self.tz.clone().map_or_else(zone::default, Ok)?;
            let now = now.try_into().map_err(CliError::failure)?;
            let run = schedule.run_at(now, &zone).map_err(CliError::usage)?;
            let wait = run.next.as_second().abs_diff(now.as_second());
            let wait = Duration::from_secs(wait);
            return Ok(Some(NamedRun {
                id: run.id(),
                remember: run.remember,
                wait,
                outlasts_record: run.next.duration_since(run.tick).unsigned_abs() > REMEMBER_MAX,
            }));
        }
        if let Some(period) = self.per {
            return Ok(Some(period_at(now, period)));
        }
        Ok(self.id.clone().map(|id| NamedRun {
            id,
            remember: REMEMBER_ID,
            wait: FOREVER,
            outlasts_record: false,
        }))
    }
}

fn period_at(now: SystemTime, period: Duration) -> NamedRun {
    // A timer that fires a little early would otherwise find the record of the previous period.
    let time = now.duration_since(UNIX_EPOCH).unwrap_or_default() + EARLY_MAX.min(period / 10);
    NamedRun {
        id: (time.as_secs() / period.as_secs()).to_string(),
        remember: period.saturating_mul(2).clamp(REMEMBER_MIN, REMEMBER_MAX),
        wait: period,
        outlasts_record: period > REMEMBER_MAX,
    }
}

/// Parses a period. A month or a year would be an average, and drift against the calendar.
fn parse_period(text: &str) -> Result<Duration, String> {
    let mut units = text.split(|letter: char| !letter.is_ascii_alphabetic());
    if units.any(|unit| {
        ["M", "mon", "y"]
            .iter()
            .any(|start| unit.starts_with(start))
    }) {
        return Err("months and years vary in length: use --schedule @monthly, or @yearly".into());
    }
    match parse_whole(text)? {
        Duration::ZERO => Err("it must be at least 1 second".into()),
        period => Ok(period),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_have_the_ids_and_defaults_of_the_libraries() {
        const DAY: u64 = 86_400;
        for (period, now_ms, id, remember) in [
            (1, 899, "0", 300),
            (1, 900, "1", 300),
            (20, 17_999, "0", 300),
            (20, 18_000, "1", 300),
            (3600, 3_594_999, "0", 7200),
            (3600, 3_595_000, "1", 7200),
            (400 * DAY, 400_000 * DAY, "1", 366 * DAY),
            (u64::MAX, 0, "0", 366 * DAY),
        ] {
            let now = UNIX_EPOCH + Duration::from_millis(now_ms);
            let run = period_at(now, Duration::from_secs(period));
            let seen = (&*run.id, run.remember.as_secs(), run.wait.as_secs());
            assert_eq!(seen, (id, remember, period), "{now_ms} ms");
        }
    }
}
