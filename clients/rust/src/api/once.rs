//! The description of a run: its id, its options and the label of its record. [`Once`] is the
//! public builder, and `check` turns it into the values that [`run`](super::run) sends.
//!
//! A run's id is a tick of a cron schedule, which the leader computes, or the number of a period
//! since 1970, or a text of the caller's.

use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;
use wire::{
    ATTEMPTS_MAX, GRACE_SECONDS_MAX, Key, LABEL_BYTES_MAX, Label, RunKey, RunOutcome,
    STICKY_SECONDS_MAX, TIME_MAX,
};

use crate::api::acquire::{check_key, invalid};
use crate::api::sticky::check_finite;
use crate::api::ticket::{CheckedRun, Run, RunTick};
use crate::call::request::whole_seconds;
use crate::clock::LONG_TIME;
use crate::{DEFAULT_LEASE, Error};

/// The shortest default time for which the run of a period is remembered.
const REMEMBER_PERIOD_MIN: Duration = Duration::from_secs(5 * 60);

/// The shortest time for which a finish is resent. A job may end during an outage, and the
/// cluster that returns still has its grant, because leases do not count the time without a leader.
pub(super) const FINISH_TIMEOUT_MIN: Duration = Duration::from_secs(600);

/// The longest time for which a run can be remembered.
const REMEMBER_MAX: Duration = Duration::from_secs(STICKY_SECONDS_MAX as u64);

/// How long before a boundary a call already belongs to the next period. A timer that fires early
/// would otherwise find the previous period's record, and skip its own run.
const EARLY_MAX: Duration = Duration::from_secs(5);

/// A run of a job and its options, for [`Client::once`](crate::Client::once).
///
/// ```
/// # use std::time::Duration;
/// # use ticketing_client::Once;
/// let nightly = Once::schedule("30 1 * * *", "Europe/Berlin").retry_failed().max_attempts(3);
/// let mail = Once::id("v2.1").at_most_once().remember(Duration::from_secs(30 * 86_400));
/// assert_eq!(mail.record_key("announce").unwrap().as_str(), "announce@v2.1");
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Once {
    pub(super) id: RunId,
    pub(super) at: Option<SystemTime>,
    /// The tick that a schedule's call came early for, once a server has named the run.
    pub(super) not_before: Option<Instant>,
    pub(super) remember: Option<Duration>,
    pub(super) due: Option<SystemTime>,
    /// The run's place in its schedule, if a server or the command line has named the run.
    pub(super) tick: Option<RunTick>,
    grace: Option<Duration>,
    pub(super) at_most_once: bool,
    pub(super) max_attempts: Option<u16>,
    pub(crate) retry_failed: bool,
    label: Option<String>,
    pub(super) wait: Option<Duration>,
    pub(super) lease: Duration,
    pub(super) work_budget: Option<Duration>,
    pub(super) max_hold: Option<Duration>,
}

/// The way in which a run gets its id.
#[derive(Clone, Debug)]
pub(super) enum RunId {
    Schedule { cron: String, tz: String },
    Period(Duration),
    Text(String),
}

/// The result of [`Client::once`](crate::Client::once).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnceOutcome<T> {
    /// This call did the work, which returned this value.
    Ran(T),
    /// The run had a record with this label: who ran it and how it ended, such as `web-1:4711 ok`.
    Skipped(Label),
}

impl<T> OnceOutcome<T> {
    /// Returns how the run ended, whichever caller did the work.
    pub fn outcome(&self) -> RunOutcome {
        match self {
            Self::Ran(_) => RunOutcome::Ok,
            Self::Skipped(label) => RunOutcome::of_label(label.as_str()),
        }
    }
}

impl Once {
    /// Names the run by the latest tick of a cron schedule on the caller's clock: five fields or a
    /// macro such as `@daily`, in a zone such as `Europe/Berlin` or `UTC`. Your own scheduler makes
    /// the call; Ticketing starts nothing.
    ///
    /// With `0 3 * * *`, calls at 03:00 and at 17:00 name the same run. So does a call at 02:59:50,
    /// which sleeps until 03:00 before its [wait](Self::wait) begins. A call may be early in this
    /// way by 30 s, or by a quarter of the gap between two ticks if that is less.
    ///
    /// The leader parses the schedule and the zone, and a mistake is [`Error::InvalidInput`]. That
    /// request is retried within the wait if one is set, and otherwise for five minutes.
    pub fn schedule(cron: impl Into<String>, tz: impl Into<String>) -> Self {
        let (cron, tz) = (cron.into(), tz.into());
        Self {
            id: RunId::Schedule { cron, tz },
            ..Self::id("")
        }
    }

    /// Names the run by the number of the current period, counted in whole seconds from 1970 (UTC)
    /// on the caller's clock. The period is a whole number of seconds, from 1 s to 366 days,
    /// because no record lasts longer. A call up to 5 s before a boundary, and at most a tenth of
    /// the period, belongs to the next period, and sleeps until that begins.
    pub fn per(period: Duration) -> Self {
        Self {
            id: RunId::Period(period),
            wait: Some(period),
            ..Self::id("")
        }
    }

    /// Names the run by a text without a space, newline or `@`, such as a release. The job's key,
    /// an `@` and the id have at most 128 bytes together. It needs [`remember`](Self::remember).
    pub fn id(id: impl Into<String>) -> Self {
        Self {
            id: RunId::Text(id.into()),
            at: None,
            not_before: None,
            remember: None,
            due: None,
            tick: None,
            grace: None,
            at_most_once: false,
            max_attempts: None,
            retry_failed: false,
            label: None,
            wait: None,
            lease: DEFAULT_LEASE,
            work_budget: None,
            max_hold: None,
        }
    }

    /// Selects the run of `time` instead of the latest run. This is for a task from a queue: if
    /// Monday's task is delivered on Tuesday, pass the time on Monday for which it was scheduled. A
    /// service's own timer needs no `at`, even if it is late.
    ///
    /// `at` needs a [`remember`](Self::remember) that covers two intervals of the job and the
    /// longest backlog. Each run keeps a place on the cluster for that long.
    ///
    /// A call with `at` never sleeps. With a daily [period](Self::per), 23:59:59 selects the day
    /// that is ending. With the [schedule](Self::schedule) `@daily`, the same time selects the
    /// coming midnight, as an early call does. A run with an [id](Self::id) ignores `at`.
    pub fn at(mut self, time: SystemTime) -> Self {
        self.at = Some(time);
        self
    }

    /// Sets how long the record is kept: 1 s to 366 days. An id needs it, and so does
    /// [`at`](Self::at). Otherwise it is two ticks or periods unless set, and at least five
    /// minutes. More than 250 s needs the right `sticky`.
    pub fn remember(mut self, remember: Duration) -> Self {
        self.remember = Some(remember);
        self
    }

    /// Sets when the job's next run is due, for a caller with a calendar of its own. Unless set, it
    /// is the tick after the run's, or the end of the period after the run's. A run with an id
    /// leaves it as it is.
    pub fn due(mut self, due: SystemTime) -> Self {
        self.due = Some(due);
        self
    }

    /// Sets the run's tick and the following one, in seconds from 1970, and the seconds by which
    /// the call is late. Set the due time first. For the command line, and no part of the public
    /// API.
    #[doc(hidden)]
    pub fn ticks(mut self, (at, next): (u64, u64), late: u64) -> Self {
        let due = self.due.map_or(next, unix_seconds);
        self.tick = Some(RunTick {
            at,
            next,
            due,
            late,
        });
        self
    }

    /// Sets how long after its [due time](Self::due) the next run may begin before the cluster
    /// reports the job as overdue: up to 366 days. It is five minutes unless set.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Lets all callers together start the run at most this often: 1 to 1,000 times. Another
    /// attempt follows a crash, and with [`retry_failed`](Self::retry_failed) an error. Once they
    /// are used up, callers skip the run, and [`OnceOutcome::outcome`] is not `Ok`.
    pub fn max_attempts(mut self, attempts: u16) -> Self {
        self.max_attempts = Some(attempts);
        self
    }

    /// Writes the record before the work starts, so that no caller takes over after a crash. The
    /// work may then be done in part, or not at all.
    pub fn at_most_once(mut self) -> Self {
        self.at_most_once = true;
        self
    }

    /// Leaves work that returns an error unrecorded, so that the next caller runs it. The cluster
    /// still reports the job as failed.
    pub fn retry_failed(mut self) -> Self {
        self.retry_failed = true;
        self
    }

    /// Names the runner in the lock and the record. It is `HOST:PID` unless set, and is cut to fit.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Sets how long the call waits while another runner holds the job's key. Unless set, it is one
    /// period, until the next tick, or without a limit for an id. After the work, the run's record
    /// is resent for this long, and for at least ten minutes, until a leader replies. Once the
    /// client is closed, ten minutes are the limit.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Sets the renewed lease of the job's key, after which another caller takes over from a runner
    /// that crashed: 1 to 250 s. It is 30 s unless set.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets the work budget: the lock counts as [lost](crate::Ticket::lost) this long before its
    /// lease would end, as in [`Acquire::run`](crate::Acquire::run).
    ///
    /// Unless set, the budget is a third of the lease, and at most half of the maximum hold. A
    /// process that was paused into that last third then tries a renewal before it gives up. See
    /// [`Ticket::is_lost`](crate::Ticket::is_lost) for the exception.
    pub fn work_budget(mut self, budget: Duration) -> Self {
        self.work_budget = Some(budget);
        self
    }

    /// Limits how long the run holds the job's key; see [`crate::Acquire::max_hold`].
    /// A run that reaches the limit is lost and not recorded. If its work hangs, the key
    /// becomes free when the last lease expires. There is no limit unless one is set.
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.max_hold = Some(max_hold);
        self
    }

    /// Returns the key of the run's record, `key@id`. Its holder's label tells how the run ended,
    /// and releasing it makes the job run again.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`], [`Error::UnsupportedDuration`]: the key or an option is invalid,
    /// or the run has a schedule, so that only a server knows its id.
    pub fn record_key(&self, key: impl TryInto<Key, Error: Display>) -> Result<Key, Error> {
        if let RunId::Schedule { .. } = self.id {
            return Err(invalid("only a server can name the run of a schedule"));
        }
        // The record has the same key however long it lasts.
        let once = self.clone().remember(self.remember.unwrap_or(REMEMBER_MAX));
        let run = once.check(check_key(key).map_err(invalid)?)?;
        Ok(run.key.record().clone())
    }

    /// Returns the work budget. By default it is a third of the lease, and at most half of the
    /// maximum hold.
    pub(super) fn budget(&self) -> Duration {
        let half_hold = self.max_hold.unwrap_or(Duration::MAX) / 2;
        self.work_budget.unwrap_or(half_hold.min(self.lease / 3))
    }

    /// Checks the options, and computes the run's id, times and defaults. The id and the defaults
    /// of a schedule are placeholders until a server has named the run.
    pub(super) fn check(&self, job: Key) -> Result<CheckedRun, Error> {
        let mut due = self.due.map(unix_seconds);
        let (mut not_before, mut tick) = (self.not_before, self.tick);
        let id = match &self.id {
            RunId::Schedule { .. } => "-".to_owned(),
            RunId::Text(_) if self.grace.is_some() && due.is_none() => {
                return Err(invalid("grace needs a schedule, a period or a due time"));
            }
            RunId::Text(text) => text.clone(),
            RunId::Period(period) if period.subsec_nanos() > 0 => {
                return Err(invalid("a period is a whole number of seconds"));
            }
            RunId::Period(period) => {
                // A longer period would outlast its record, and run twice.
                check_finite(*period, "period")?;
                let called = SystemTime::now();
                // A call just before a boundary belongs to the next period, and sleeps until then.
                let now = called + EARLY_MAX.min(*period / 10);
                let number = |time| unix_seconds(time) / period.as_secs();
                let own = number(self.at.unwrap_or(now));
                // A time in the wrong unit is capped, not dropped, so that the cluster reports it.
                let start = |later| own.saturating_add(later).saturating_mul(period.as_secs());
                let [at, next, end] = [0, 1, 2].map(|later| start(later).min(TIME_MAX));
                tick = Some(RunTick {
                    at,
                    next,
                    due: due.unwrap_or(end),
                    late: 0,
                });
                // By default, the next run is due by the end of the next period.
                due = due.or((number(now) + 2).checked_mul(period.as_secs()));
                if self.at.is_none() {
                    let start = Duration::from_secs(number(now) * period.as_secs());
                    not_before = moment_of(UNIX_EPOCH + start, called, Instant::now());
                }
                own.to_string()
            }
        };
        let remember = match (self.remember, &self.id) {
            (Some(remember), _) => remember,
            (None, RunId::Text(_)) => {
                return Err(invalid(
                    "an id needs the time for which it must not run again: add for example \
                     `.remember(Duration::from_secs(30 * 86_400))`",
                ));
            }
            (None, _) if self.at.is_some() => {
                return Err(invalid(
                    "`at` needs `remember`, the time for which the run's record is kept. It must \
                     cover two intervals of the job and the longest backlog, and each run keeps a \
                     place on the cluster for that long. A call for the latest run needs no `at`",
                ));
            }
            (None, RunId::Schedule { .. }) => REMEMBER_PERIOD_MIN,
            (None, RunId::Period(period)) => (*period * 2).clamp(REMEMBER_PERIOD_MIN, REMEMBER_MAX),
        };
        let runner = self.label.clone().unwrap_or_else(host_and_process);
        Ok(CheckedRun {
            max_attempts: self.check_attempts()?,
            key: RunKey::new(job, &id).map_err(invalid)?,
            remember: check_finite(remember, "remember")?,
            finish_timeout: self
                .wait
                .unwrap_or(LONG_TIME)
                .clamp(FINISH_TIMEOUT_MIN, LONG_TIME),
            runner: label(&runner, "")?,
            grace_seconds: self.grace.map(check_grace).transpose()?,
            not_before,
            tick,
            is_peek: false,
            facts: Run {
                id,
                attempt: None,
                last_success: None,
                due: due.and_then(wall_time),
            },
        })
    }

    /// Returns the limit on attempts, if there is one. `at_most_once` is a limit of 1.
    fn check_attempts(&self) -> Result<Option<u16>, Error> {
        let conflict = |other| {
            Err(invalid(format!(
                "at_most_once and {other} exclude each other"
            )))
        };
        match (self.at_most_once, self.max_attempts) {
            (true, _) if self.retry_failed => conflict("retry_failed"),
            (true, Some(_)) => conflict("max_attempts"),
            (true, None) => Ok(Some(1)),
            (false, None | Some(1..=ATTEMPTS_MAX)) => Ok(self.max_attempts),
            (false, Some(_)) => Err(invalid(format!("max_attempts must be 1 to {ATTEMPTS_MAX}"))),
        }
    }
}

fn check_grace(grace: Duration) -> Result<u64, Error> {
    let max = Duration::from_secs(GRACE_SECONDS_MAX.into());
    let seconds = whole_seconds(grace).filter(|_| grace <= max);
    seconds.ok_or(Error::UnsupportedDuration {
        what: "grace",
        min: Duration::ZERO,
        max,
    })
}

pub(super) fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |it| it.as_secs())
}

/// Returns when the wall clock reaches `time`, if that was still to come when it showed `wall_now`
/// at `now`. A later jump of the wall clock cannot prolong a sleep until that moment.
pub(super) fn moment_of(time: SystemTime, wall_now: SystemTime, now: Instant) -> Option<Instant> {
    Some(now + time.duration_since(wall_now).ok()?)
}

/// Returns the time that is `seconds` from 1970, unless that is too late for the protocol.
pub(super) fn wall_time(seconds: u64) -> Option<SystemTime> {
    (seconds <= TIME_MAX).then(|| UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Returns `runner` and `suffix` as a label. If they are too long, the runner is cut.
pub(super) fn label(runner: &str, suffix: &str) -> Result<Label, Error> {
    let room = LABEL_BYTES_MAX.saturating_sub(suffix.len());
    let runner = (0..=room).rev().find_map(|end| runner.get(..end));
    Label::try_from([runner.unwrap_or_default(), suffix].concat()).map_err(invalid)
}

/// Returns the default label of a runner, such as `web-1:4711`.
fn host_and_process() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let from_variable = |name| std::env::var(name).ok();
    let host = host.or_else(|| {
        ["HOSTNAME", "COMPUTERNAME"]
            .into_iter()
            .find_map(from_variable)
    });
    let host = host.as_deref().map_or("unknown-host", str::trim);
    format!("{host}:{}", std::process::id())
}
