//! The description of a run: its id, its options and the label of its record.

use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use wire::Key;
use wire::level3::{LABEL_BYTES_MAX, Label, RunKey, STICKY_SECONDS_MAX};

use crate::api::acquire::{check_key, invalid};
use crate::api::sticky::check_finite;
use crate::api::ticket::CheckedRun;
use crate::clock::LONG_TIME;
use crate::{DEFAULT_LEASE, Error};

/// The shortest default time for which the run of a period is remembered.
const REMEMBER_PERIOD_MIN: Duration = Duration::from_secs(5 * 60);

/// The default time for which a run with an id is remembered.
const REMEMBER_ID: Duration = Duration::from_secs(24 * 3600);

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
/// let nightly = Once::per(Duration::from_secs(86_400)).retry_failed();
/// let mail = Once::id("v2.1").at_most_once().remember(Duration::from_secs(30 * 86_400));
/// assert_eq!(mail.record_key("announce").unwrap().as_str(), "announce@v2.1");
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Once {
    id: RunId,
    at: Option<SystemTime>,
    remember: Duration,
    pub(super) at_most_once: bool,
    pub(crate) retry_failed: bool,
    label: Option<String>,
    pub(super) wait: Duration,
    pub(super) lease: Duration,
    work_budget: Option<Duration>,
    pub(super) max_hold: Option<Duration>,
}

#[derive(Clone, Debug)]
enum RunId {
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

impl Once {
    /// Names the run by the number of the current period, counted in whole seconds from 1970 (UTC)
    /// on the caller's clock. The period is a whole number of seconds, at least one. A call up to
    /// 5 s before a boundary, and at most a tenth of the period, belongs to the next period.
    ///
    /// No record lasts for more than 366 days, so a job with a longer period can run twice in it.
    pub fn per(period: Duration) -> Self {
        Self {
            id: RunId::Period(period),
            remember: period
                .saturating_mul(2)
                .clamp(REMEMBER_PERIOD_MIN, REMEMBER_MAX),
            wait: period,
            ..Self::id("")
        }
    }

    /// Names the run by a text without a space, newline or `@`, such as a release. The job's key,
    /// an `@` and the id have at most 128 bytes together.
    pub fn id(id: impl Into<String>) -> Self {
        Self {
            id: RunId::Text(id.into()),
            at: None,
            remember: REMEMBER_ID,
            at_most_once: false,
            retry_failed: false,
            label: None,
            wait: LONG_TIME,
            lease: DEFAULT_LEASE,
            work_budget: None,
            max_hold: None,
        }
    }

    /// Takes the period that contains `time`, and not the one in which the call begins. Pass
    /// the time that a queued task was scheduled for, and let [`remember`](Self::remember) cover
    /// the longest backlog. There is no tolerance for an early `time`, and an id ignores it.
    pub fn at(mut self, time: SystemTime) -> Self {
        self.at = Some(time);
        self
    }

    /// Sets how long the record is kept: 1 s to 366 days. Unless set, it is two periods and at
    /// least five minutes, or a day for an id. More than 250 s needs the right `sticky`.
    pub fn remember(mut self, remember: Duration) -> Self {
        self.remember = remember;
        self
    }

    /// Writes the record before the work starts, so that no caller takes over after a crash. The
    /// work may then be done in part, or not at all.
    pub fn at_most_once(mut self) -> Self {
        self.at_most_once = true;
        self
    }

    /// Leaves work that returns an error unrecorded, so that the next caller runs it.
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
    /// period, or without a limit for an id.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Sets the renewed lease of the job's key, after which another caller takes over from a runner
    /// that crashed: 1 to 250 s. It is 30 s unless set.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets the time that the work needs to stop: the lock counts as [lost](crate::Ticket::lost)
    /// this long before it ends, as in [`Acquire::renew`](crate::Acquire::renew). Unless set, it is
    /// a third of the lease, and at most half of the maximum hold.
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
    /// [`Error::InvalidInput`], [`Error::UnsupportedDuration`]: the key or an option is invalid.
    pub fn record_key(&self, key: impl TryInto<Key, Error: Display>) -> Result<Key, Error> {
        let run = self.check(check_key(key).map_err(invalid)?)?;
        Ok(run.key.record().clone())
    }

    pub(super) fn budget(&self) -> Duration {
        let half_hold = self.max_hold.unwrap_or(Duration::MAX) / 2;
        self.work_budget.unwrap_or(half_hold.min(self.lease / 3))
    }

    /// Returns whether the period is longer than any record can last.
    pub(super) fn outlasts_records(&self) -> bool {
        matches!(self.id, RunId::Period(period) if period > REMEMBER_MAX)
    }

    pub(super) fn check(&self, job: Key) -> Result<CheckedRun, Error> {
        if self.at_most_once && self.retry_failed {
            return Err(invalid("at_most_once and retry_failed exclude each other"));
        }
        let id = match &self.id {
            RunId::Text(text) => text.clone(),
            RunId::Period(period) if period.subsec_nanos() > 0 => {
                return Err(invalid("a period is a whole number of seconds"));
            }
            RunId::Period(Duration::ZERO) => {
                return Err(Error::UnsupportedDuration {
                    what: "period",
                    min: Duration::from_secs(1),
                    max: Duration::MAX,
                });
            }
            RunId::Period(period) => {
                let early = EARLY_MAX.min(*period / 10);
                let time = self.at.unwrap_or_else(|| SystemTime::now() + early);
                let time = time.duration_since(UNIX_EPOCH);
                (time.unwrap_or_default().as_secs() / period.as_secs()).to_string()
            }
        };
        let runner = self.label.clone().unwrap_or_else(host_and_process);
        Ok(CheckedRun {
            key: RunKey::new(job, &id).map_err(invalid)?,
            remember: check_finite(self.remember, "remember")?,
            runner: label(&runner, "")?,
        })
    }
}

/// Returns `runner` and `suffix` as a label. If they are too long, the runner is cut.
pub(super) fn label(runner: &str, suffix: &str) -> Result<Label, Error> {
    let room = LABEL_BYTES_MAX.saturating_sub(suffix.len());
    let runner = (0..=room).rev().find_map(|end| runner.get(..end));
    Label::try_from([runner.unwrap_or_default(), suffix].concat()).map_err(invalid)
}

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
