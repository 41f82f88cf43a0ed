//! Works out which run of a job a call belongs to, from a cron schedule, a period or an explicit
//! id. The command line, the HTTP API and the driver all use this code. It reads no clock, and only
//! [`zone`] reads files.
//!
//! A *tick* is a time at which the schedule fires, and it identifies the run. Hosts may call a
//! little early, hours late, or on a day when the clocks change, and must still agree on the run.
//! So every moment belongs to exactly one tick: the latest one, or the next if that is imminent
//! (see `EARLY_MAX`). With `0 3 * * *`, calls at 02:59:45 and at 09:00 both belong to the run of
//! 03:00.
//!
//! A job must not start before its tick or period, because it might then read yesterday's date. So
//! an early caller sleeps for [`NamedRun::early`], and continues as if it had called on time.
//!
//! The ticks are those of Debian's cron, which has two rules about fields that start with `*`:
//!
//! - When summer time starts or ends, the clock skips or repeats an hour. If the minute or the hour
//!   starts with `*`, the job simply fires whenever the clock matches: never in a skipped hour, and
//!   in both of the repeated hours. Any other job runs once: right after the skipped hour, or in
//!   the first of the repeated hours.
//! - If the day of the month or the day of the week starts with `*`, a date must match both fields.
//!   Otherwise it is enough to match one.

use std::str::FromStr;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};
use wire::{STICKY_SECONDS_MAX, TIME_MAX};

use crate::input::cron;

/// The shortest default lifetime of a record. A host whose clock is behind calls later than the
/// others, and must still find the record.
pub const REMEMBER_MIN: Duration = Duration::from_secs(5 * 60);

/// The longest lifetime of a record.
pub const REMEMBER_MAX: Duration = Duration::from_secs(STICKY_SECONDS_MAX as u64);

/// A call up to this long before a tick belongs to that tick. For frequent schedules, the allowance
/// shrinks to a quarter of the interval since the previous tick.
const EARLY_MAX: SignedDuration = SignedDuration::from_secs(30);

/// A call up to this long before a period starts belongs to that period. For short periods, the
/// allowance shrinks to a tenth of the period.
const PERIOD_EARLY_MAX: Duration = Duration::from_secs(5);

/// Zones that have the name of a standard time but never switch to summer time, each with the
/// message that refuses it.
const AMBIGUOUS_ZONES: [(&str, &str); 2] = [
    (
        "EST",
        "EST is ambiguous: write America/New_York for Eastern Time with its summer time, or \
         Etc/GMT+5 for UTC-5 all year",
    ),
    (
        "MST",
        "MST is ambiguous: write America/Denver for Mountain Time with its summer time, or \
         America/Phoenix for UTC-7 all year",
    ),
];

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

/// The reason why a schedule is invalid, or yields no run.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The text is neither five fields nor a known macro.
    #[error(
        "expected five fields in quotes (minute, hour, day, month, weekday), such as '30 1 * * *', \
         or one of {}", MACROS.join(", ")
    )]
    Shape,
    /// The text uses another scheduler's syntax.
    #[error("{0}")]
    OtherSyntax(String),
    /// A field is invalid.
    #[error("{0}")]
    Field(String),
    /// The schedule has no ticks, like one for 30 February.
    #[error("the schedule never fires: no date and time matches all of its fields")]
    NeverFires,
    /// The ticks are years apart, as for 29 February, and the latest one is too long ago.
    #[error(
        "the schedule's latest tick, {0}, was over 366 days ago. No record lasts that long, so \
         that run may have been done and forgotten: call when the schedule fires"
    )]
    Forgotten(String),
    /// The time of the call is outside the supported range.
    #[error("the time is too far in the future")]
    Time,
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
        // If parsing fails, look for a better message than the parser's: first for another
        // scheduler's syntax, and then for the field that is wrong.
        let words = Vec::from_iter(text.split_whitespace());
        let is_valid = |text: &str| parse(text).is_ok();
        parse(text).map_err(|error| match cron::other_syntax(&words, is_valid) {
            Some(explanation) => ScheduleError::OtherSyntax(explanation),
            None if error == ScheduleError::Shape => error,
            None => cron::invalid_field(&words, is_valid).map_or(error, ScheduleError::Field),
        })
    }
}

fn parse(text: &str) -> Result<Schedule, ScheduleError> {
    // Kubernetes also accepts a step without a range, such as `5/15`.
    let mut parser = CronParser::builder().sloppy_ranges(true);
    parser = parser.fixed_time_rule(FixedTimeRule::NoWildcard);
    match Vec::from_iter(text.split_whitespace())[..] {
        [name] if MACROS.iter().any(|it| it.eq_ignore_ascii_case(name)) => {}
        // Apply Debian's two rules from the module's documentation. The library, croner, has rules
        // of its own, which differ for fields with steps, such as `0-23/2` and `*/2`.
        [minute, hour, day, _, weekday] => {
            // `All` makes the job run exactly once when the clocks change.
            if !(minute.starts_with('*') || hour.starts_with('*')) {
                parser = parser.fixed_time_rule(FixedTimeRule::All);
            }
            // With `true`, a date must match both the day of the month and the day of the week.
            parser = parser.dom_and_dow(day.starts_with('*') || weekday.starts_with('*'));
        }
        _ => return Err(ScheduleError::Shape),
    }
    match parser.build().parse(text) {
        Ok(cron) => Ok(Schedule(Box::new(cron))),
        Err(error) => Err(ScheduleError::Field(error.to_string())),
    }
}

impl Schedule {
    /// Returns the run that a call at `now` belongs to. For a schedule that never fires, this
    /// searches thousands of years, so a server must not call it on a thread that serves clients.
    pub fn run_at(&self, now: Timestamp, zone: &TimeZone) -> Result<ScheduledRun, ScheduleError> {
        let after = |time: &ZonedDateTime| {
            // `false` excludes `time` itself from the search. Below, `true` includes `now`.
            let tick = self.0.find_next_occurrence(time, false);
            tick.map_err(|_| ScheduleError::NeverFires)
        };
        let now = now.to_zoned_datetime(zone.clone());
        let latest = self.0.find_previous_occurrence(&now, true);
        let mut tick = latest.map_err(|_| ScheduleError::NeverFires)?;
        let mut next = after(&tick)?;
        // A call just before a tick is meant for that tick. The scheduler may have fired early, or
        // its clock may be ahead of this host's.
        if next.duration_since(&now) <= EARLY_MAX.min(next.duration_since(&tick) / 4) {
            tick = next;
            next = after(&tick)?;
        }
        // Keep the record for two intervals of the schedule. Calls belong to this tick for only
        // about one interval, so even the last of them finds the record.
        let two_ticks = after(&next)?.duration_since(&tick).unsigned_abs();
        Ok(ScheduledRun {
            tick: tick.timestamp(),
            next: next.timestamp(),
            remember: two_ticks.clamp(REMEMBER_MIN, REMEMBER_MAX),
        })
    }
}

/// Returns the time zone of this name. It may read files.
///
/// The host's zone files come first, because its scheduler reads them too, and they are updated
/// when a country changes its rules. The binary has a copy for hosts and images without them.
pub fn zone(name: &str) -> Result<TimeZone, &'static str> {
    static HOST: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::from_env);
    let unknown =
        "expected the name of a time zone, such as Europe/Berlin, America/New_York or UTC";
    // The name comes from a client, and is used to find a file. So refuse absolute paths and
    // anything with a dot, such as `..`. Refuse `localtime` too, which differs from node to node.
    if name.starts_with('/') || name.contains('.') || name.eq_ignore_ascii_case("localtime") {
        return Err(unknown);
    }
    let mut ambiguous = AMBIGUOUS_ZONES.iter();
    if let Some((_, error)) = ambiguous.find(|(zone, _)| zone.eq_ignore_ascii_case(name)) {
        return Err(error);
    }
    let zone = HOST.get(name);
    let zone = zone.or_else(|_| TimeZoneDatabase::bundled().get(name));
    zone.ok().filter(|zone| !zone.is_unknown()).ok_or(unknown)
}

/// One run of a job, with the defaults that follow from its schedule, period or id.
#[derive(Debug)]
pub struct NamedRun {
    /// The id of its record.
    pub id: String,
    /// The default lifetime of its record.
    pub remember: Duration,
    /// How long before its tick or period the call came. The caller sleeps for that time.
    pub early: Duration,
    /// The default time to wait for the job's key, after that sleep. `None` means no limit.
    pub wait: Option<Duration>,
    /// When the next run is due, in Unix seconds. Client libraries wait until then, so it is
    /// worked out from the time of the call, even if the call named an older run with `at`.
    pub due: Option<u64>,
    /// The run's tick and the following one, in Unix seconds.
    pub ticks: Option<(u64, u64)>,
    /// How many seconds after its schedule's tick the call came. It is 0 if the call named its run
    /// with `at`; see [`of_schedule`](Self::of_schedule).
    pub late: u64,
}

impl NamedRun {
    /// Returns the run that a call at `now` belongs to. Like [`Schedule::run_at`], this can be
    /// slow.
    ///
    /// A task from a queue may execute long after the time for which it was scheduled. It passes
    /// that time as `at`, and gets the run that `at` belongs to instead.
    pub fn of_schedule(
        schedule: &Schedule,
        zone: &TimeZone,
        now: SystemTime,
        at: Option<SystemTime>,
    ) -> Result<Self, ScheduleError> {
        let timestamp = |time| Timestamp::try_from(time).map_err(|_| ScheduleError::Time);
        let seconds = |time: Timestamp| u64::try_from(time.as_second()).ok();
        let now = timestamp(now)?;
        let current = schedule.run_at(now, zone)?;
        let due = current.next.as_second();
        let run = match at {
            Some(at) => schedule.run_at(timestamp(at)?, zone)?,
            None => current,
        };
        // `start` is when the work may begin: at the tick if the call is early, and otherwise now.
        // A task with `at` comes from a queue and not from a timer, so it counts as neither early
        // nor late.
        let start = at.map_or(now.max(run.tick), |_| now);
        Ok(Self {
            id: run.id(),
            remember: run.remember,
            early: start.duration_since(now).unsigned_abs(),
            wait: Some(Duration::from_secs(due.abs_diff(start.as_second()))),
            due: due.try_into().ok(),
            ticks: seconds(run.tick).zip(seconds(run.next)),
            late: at.map_or(
                start.duration_since(run.tick).unsigned_abs().as_secs(),
                |_| 0,
            ),
        })
    }

    /// Fails if the call came so long after its tick that even the longest record may have expired.
    pub fn check_remembered(&self) -> Result<(), ScheduleError> {
        match self.late < REMEMBER_MAX.as_secs() {
            true => Ok(()),
            false => Err(ScheduleError::Forgotten(self.id.clone())),
        }
    }

    /// Returns the run of a call at `now`, for a job that runs once in each `period`. Periods are
    /// counted from 1970, and a period's number is the run's id. The period must be from a second
    /// to [`REMEMBER_MAX`].
    pub fn of_period(period: Duration, now: SystemTime) -> Self {
        // A timer that fires a little early would otherwise find the record of the previous period.
        let tolerance = PERIOD_EARLY_MAX.min(period / 10);
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let number = (now + tolerance).as_secs() / period.as_secs();
        let tick = number * period.as_secs();
        // The next run, `number + 1`, may start at any time in its period. So it is due by the end
        // of that period, which is the start of period `number + 2`.
        let due = (number + 2).saturating_mul(period.as_secs());
        Self {
            id: number.to_string(),
            remember: period.saturating_mul(2).clamp(REMEMBER_MIN, REMEMBER_MAX),
            early: Duration::from_secs(tick).saturating_sub(now),
            wait: Some(period),
            // Leave out times that are too large for the protocol.
            due: (due <= TIME_MAX).then_some(due),
            ticks: (due <= TIME_MAX).then(|| (tick, tick + period.as_secs())),
            late: 0,
        }
    }

    /// Returns the run with an id that the caller chose. The caller must also choose `remember`,
    /// because no default suits every id.
    pub fn of_id(id: String, remember: Duration) -> Self {
        Self {
            id,
            remember,
            early: Duration::ZERO,
            wait: None,
            due: None,
            ticks: None,
            late: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_have_the_ids_and_defaults_of_the_libraries() {
        const DAY: u64 = 86_400;
        for (period, now_ms, id, remember, due) in [
            (1, 899, "0", 300, Some(2)),
            (1, 900, "1", 300, Some(3)),
            (20, 17_999, "0", 300, Some(40)),
            (20, 18_000, "1", 300, Some(60)),
            (3600, 3_594_999, "0", 7200, Some(7200)),
            (3600, 3_595_000, "1", 7200, Some(10_800)),
            (366 * DAY, 366_000 * DAY, "1", 366 * DAY, Some(1098 * DAY)),
            (u64::MAX, 0, "0", 366 * DAY, None),
        ] {
            let period = Duration::from_secs(period);
            let run = NamedRun::of_period(period, UNIX_EPOCH + Duration::from_millis(now_ms));
            let seen = (&*run.id, run.remember.as_secs(), run.wait, run.due);
            assert_eq!(seen, (id, remember, Some(period), due), "{now_ms} ms");
        }
    }

    #[test]
    fn a_weekday_step_without_a_range_ends_on_saturday() {
        let sunday: Timestamp = "2027-01-03T12:00Z".parse().unwrap();
        for (weekday, day) in [
            ("5/2", 1),
            ("5-6/2", 1),
            ("5-7/2", 3),
            ("*/2", 3),
            ("7/2", 3),
        ] {
            let schedule: Schedule = format!("0 3 * * {weekday}").parse().unwrap();
            let run = schedule.run_at(sunday, &TimeZone::UTC).unwrap();
            assert_eq!(run.id(), format!("2027-01-0{day}T03:00Z"), "{weekday}");
        }
    }

    #[test]
    fn an_early_call_sleeps_until_its_tick_or_period_and_then_waits() {
        let time = |ms| UNIX_EPOCH + Duration::from_millis(ms);
        let daily = |now_ms, at_ms: Option<u64>| {
            let (schedule, at) = ("@daily".parse().unwrap(), at_ms.map(time));
            NamedRun::of_schedule(&schedule, &TimeZone::UTC, time(now_ms), at).unwrap()
        };
        let per_20_s = |now_ms| NamedRun::of_period(Duration::from_secs(20), time(now_ms));
        for (run, early_ms, wait_s) in [
            (per_20_s(17_999), 0, 20),
            (per_20_s(18_000), 2000, 20),
            (per_20_s(19_999), 1, 20),
            (per_20_s(20_000), 0, 20),
            (daily(86_369_000, None), 0, 31),
            (daily(86_370_500, None), 29_500, 86_400),
            (daily(86_401_000, None), 0, 86_399),
            (daily(86_390_000, Some(86_400_000)), 0, 86_410),
        ] {
            let seen = (run.early.as_millis(), run.wait.map(|wait| wait.as_secs()));
            assert_eq!(seen, (early_ms, Some(wait_s)), "{run:?}");
        }
    }
}
