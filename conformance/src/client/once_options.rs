//! The options of a `once` call, and the id and durations that a client must derive from them.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::{Value, json};
use wire::{Run, RunStep, STICKY_SECONDS_MAX};

use super::event::Failure;

/// The id of every run that has no period.
const RUN_ID: &str = "42";

/// How far the client's wall clock may seem to differ from the kit's. Some count milliseconds.
const CLOCK_SLACK: Duration = Duration::from_millis(5);

/// How a call names its run.
#[derive(Clone, Copy, Debug)]
pub(super) enum RunName {
    Id,
    /// A period of this many seconds.
    Per(u64),
    /// A period whose next boundary is at most this many seconds away, and more than one second
    /// less. So a case needs neither a fake clock nor a wait for a boundary.
    BoundaryIn(u64),
}

/// The options of a run. `None` leaves one to the client's default.
#[derive(Clone, Copy, Debug)]
pub(super) struct OnceOptions {
    pub(super) name: RunName,
    pub(super) at_ms: Option<u64>,
    pub(super) remember_s: Option<u32>,
    pub(super) wait_s: Option<u16>,
    pub(super) lease_s: Option<u8>,
    pub(super) work_budget_s: Option<u8>,
    pub(super) max_hold_s: Option<u8>,
    pub(super) at_most_once: bool,
    pub(super) retry_failed: bool,
    /// True if the work ends with an error.
    pub(super) fails: bool,
    /// True if the work waits for a loss or its cancellation, and then returns normally.
    pub(super) until_stopped: bool,
    /// How long the work takes.
    pub(super) work_s: Option<u8>,
}

/// A run with an id, the `remember` that it requires, and no other option.
pub(super) const BY_ID: OnceOptions = OnceOptions {
    name: RunName::Id,
    at_ms: None,
    remember_s: Some(3600),
    wait_s: None,
    lease_s: None,
    work_budget_s: None,
    max_hold_s: None,
    at_most_once: false,
    retry_failed: false,
    fails: false,
    until_stopped: false,
    work_s: None,
};

impl OnceOptions {
    /// Fixes a period that depends on the time of the call. Returns `None` if no valid period has a
    /// boundary at that second, as for about one second in four.
    pub(super) fn resolved(mut self, unix_time: Duration) -> Option<Self> {
        if let RunName::BoundaryIn(seconds) = self.name {
            let boundary = unix_time.as_secs() + seconds;
            let fewest = boundary.div_ceil(STICKY_SECONDS_MAX.into());
            let count = (fewest..=boundary.isqrt()).find(|it| boundary.is_multiple_of(*it))?;
            self.name = RunName::Per(boundary / count);
        }
        Some(self)
    }

    fn per_s(&self) -> Option<u64> {
        match self.name {
            RunName::Per(seconds) => Some(seconds),
            RunName::Id | RunName::BoundaryIn(_) => None,
        }
    }

    /// Returns the fields for the adapter. Those that are null or false are not sent.
    pub(super) fn fields(&self) -> Value {
        json!({
            "id": self.per_s().is_none().then_some(RUN_ID), "per_s": self.per_s(),
            "at_ms": self.at_ms, "remember_s": self.remember_s, "wait_s": self.wait_s,
            "lease_s": self.lease_s, "work_budget_s": self.work_budget_s,
            "max_hold_s": self.max_hold_s, "at_most_once": self.at_most_once,
            "retry_failed": self.retry_failed, "fail": self.fails,
            "until_stopped": self.until_stopped, "work_s": self.work_s,
        })
    }

    /// Returns the wait, or `None` if it is longer than any case.
    pub(super) fn expected_wait_s(&self) -> Option<u16> {
        self.wait_s.or_else(|| self.per_s()?.try_into().ok())
    }

    /// Returns how long the record lasts, or `None` if the call must be refused.
    fn expected_remember_s(&self) -> Option<u64> {
        let default = |per_s: u64| (2 * per_s).clamp(300, STICKY_SECONDS_MAX.into());
        let per_s = self.per_s().filter(|_| self.at_ms.is_none());
        self.remember_s.map(u64::from).or(per_s.map(default))
    }

    /// Checks a `u`. The client read its wall clock at some Unix time within `began`.
    ///
    /// # Errors
    ///
    /// The client's fault.
    pub(super) fn check(&self, run: &Run, began: RangeInclusive<Duration>) -> Result<(), Failure> {
        if self.until_stopped && run.step == RunStep::Finish {
            return Err("it recorded work that was cancelled or had lost its lock".into());
        }
        let remember_s = self
            .expected_remember_s()
            .ok_or("it accepted an id or `at` without `remember`")?;
        if run.remember.seconds().map(u64::from) != Some(remember_s) {
            return Err(format!("its record should last for {remember_s} s: {run:?}").into());
        }
        let id = run.key.id();
        let period = match self.per_s() {
            None if id == RUN_ID => return Ok(()),
            None => return Err(format!("its run has the id {id}, not {RUN_ID}").into()),
            Some(0) => return Err("it accepted a period of 0 s".into()),
            Some(per_s) => Duration::from_secs(per_s),
        };
        let early = (period / 10).min(Duration::from_secs(5));
        let times = match self.at_ms {
            Some(at_ms) => [Duration::from_millis(at_ms); 2],
            None => [
                *began.start() + early - CLOCK_SLACK,
                *began.end() + early + CLOCK_SLACK,
            ],
        };
        let [first, last] = times.map(|time| time.as_secs() / period.as_secs());
        if (first..=last).any(|number| number.to_string() == id) {
            return Ok(());
        }
        Err(format!("its run has the id {id}, not {first}").into())
    }
}
