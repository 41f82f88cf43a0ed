//! Names a run by the tick of its cron schedule. It reads no clock, file or variable.
//!
//! Handles: hosts that call a little early, hours late, or on a day when the clocks change, and
//! would take one run for two, or two for one. Every moment belongs to exactly one tick: the latest
//! one, or the next if that is about to come.
//!
//! The ticks are those of Debian's cron, which has two rules about fields that begin with `*`:
//!
//! - If the minute or the hour does, the job follows the clock through a skipped or repeated hour.
//!   Any other job runs once: right after the skipped hour, or in the first of the repeated ones.
//! - If the day of the month or of the week does, both must match. Otherwise one is enough.

use std::str::FromStr;
use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};
use wire::level3::STICKY_SECONDS_MAX;

/// The shortest default lifetime of a record. It covers the skew between hosts' clocks.
pub(crate) const REMEMBER_MIN: Duration = Duration::from_secs(5 * 60);

/// The longest lifetime of a record.
pub(crate) const REMEMBER_MAX: Duration = Duration::from_secs(STICKY_SECONDS_MAX as u64);

/// How early a call may come for its tick, if that is at most a quarter of the gap before it.
const EARLY_MAX: SignedDuration = SignedDuration::from_secs(30);

const MACROS: [&str; 7] = [
    "@hourly",
    "@daily",
    "@midnight",
    "@weekly",
    "@monthly",
    "@yearly",
    "@annually",
];

/// Five cron fields, or a macro.
#[derive(Clone, Debug)]
pub struct Schedule(Box<Cron>);

/// The reason why a schedule names no run.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// It is neither five fields nor a known macro.
    #[error(
        "expected five fields in quotes (minute, hour, day, month, weekday), such as '30 1 * * *', \
         or one of {}", MACROS.join(", ")
    )]
    Shape,
    /// A field is invalid.
    #[error("{0} (the fields are minute 0-59, hour 0-23, day 1-31, month 1-12 and weekday 0-7)")]
    Field(String),
    /// It has no ticks, like one for 30 February.
    #[error("the schedule never fires: no date and time matches all of its fields")]
    NeverFires,
}

/// The run that a call belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduledRun {
    /// When it was due.
    pub tick: Timestamp,
    /// When the following run is due, which is always after the call.
    pub next: Timestamp,
    /// How long its record should last.
    pub remember: Duration,
}

impl ScheduledRun {
    /// Returns the tick in UTC, such as `2027-03-28T23:30Z`.
    pub fn id(&self) -> String {
        self.tick.strftime("%Y-%m-%dT%H:%MZ").to_string()
    }
}

impl FromStr for Schedule {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        // Kubernetes also accepts a step without a range, such as `5/15`.
        let mut parser = CronParser::builder().sloppy_ranges(true);
        parser = parser.fixed_time_rule(FixedTimeRule::NoWildcard);
        match Vec::from_iter(text.split_whitespace())[..] {
            [name] if MACROS.iter().any(|it| it.eq_ignore_ascii_case(name)) => {}
            // croner's own rules differ from Debian's for steps, such as `0-23/2` and `*/2`.
            [minute, hour, day, _, weekday] => {
                if !(minute.starts_with('*') || hour.starts_with('*')) {
                    parser = parser.fixed_time_rule(FixedTimeRule::All);
                }
                parser = parser.dom_and_dow(day.starts_with('*') || weekday.starts_with('*'));
            }
            _ => return Err(ScheduleError::Shape),
        }
        match parser.build().parse(text) {
            Ok(cron) => Ok(Self(Box::new(cron))),
            Err(error) => Err(ScheduleError::Field(error.to_string())),
        }
    }
}

impl Schedule {
    /// Returns the run of a call at `now`. To find that a schedule never fires, it searches
    /// thousands of years, so a server must not call it on a thread that serves clients.
    pub fn run_at(&self, now: Timestamp, zone: &TimeZone) -> Result<ScheduledRun, ScheduleError> {
        let after = |time: &ZonedDateTime| {
            let tick = self.0.find_next_occurrence(time, false);
            tick.map_err(|_| ScheduleError::NeverFires)
        };
        let now = now.to_zoned_datetime(zone.clone());
        let latest = self.0.find_previous_occurrence(&now, true);
        let mut tick = latest.map_err(|_| ScheduleError::NeverFires)?;
        let mut next = after(&tick)?;
        if next.duration_since(&now) <= EARLY_MAX.min(next.duration_since(&tick) / 4) {
            tick = next;
            next = after(&tick)?;
        }
        let two_ticks = after(&next)?.duration_since(&tick).unsigned_abs();
        Ok(ScheduledRun {
            tick: tick.timestamp(),
            next: next.timestamp(),
            remember: two_ticks.clamp(REMEMBER_MIN, REMEMBER_MAX),
        })
    }
}
