//! Works out from the flags when the command must be stopped, before any server is contacted.
//!
//! Handles: *a command that is still running after its lease has expired,* when another client may
//! hold the lock. Stopping takes time: the command gets TERM, has [`EndPolicy::kill_after`] to
//! clean up, and then gets KILL, after which its processes need some time to exit
//! ([`KILL_TIME_MAX`]). All of that must happen *before* the lease expires, so the times are
//! counted backwards from its deadline. Flags that leave no time for the work itself are an error,
//! and are never clamped.

use std::time::Duration;

use ticketing_server::input::duration::{self, Unit};
use wire::LEASE_SECONDS_MAX;

use crate::cli::error::CliError;

/// How long killed processes may take to be gone. They free their memory first, and on a busy
/// machine they are not scheduled at once.
pub(super) const KILL_TIME_MAX: Duration = Duration::from_millis(500);

/// How long before the end of the lease a lock is released at the latest: a later release could not
/// show that the lock was held until then.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(1);

/// The time from TERM to KILL unless it is set: this, and at most a fifth of the lease.
const KILL_AFTER_DEFAULT: Duration = Duration::from_secs(5);

/// The treatment of a command that still runs when its lease is about to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum OnLeaseEnd {
    /// Stop it in time: --signal, then KILL
    Term,
    /// Print a warning and let it continue, although others may acquire the lock
    Warn,
}

impl OnLeaseEnd {
    /// Returns the name on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Term => "term",
            Self::Warn => "warn",
        }
    }
}

/// How a command ends with its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndPolicy {
    pub(super) on_lease_end: OnLeaseEnd,
    /// The time from TERM to KILL.
    pub(super) kill_after: Duration,
}

/// The times of TERM and KILL, counted from the start of the supervision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndSchedule {
    pub(super) term: Duration,
    pub(super) kill: Duration,
}

impl EndPolicy {
    /// Returns the policy for a command under this lease.
    pub(super) fn new(
        on_lease_end: OnLeaseEnd,
        kill_after: Option<Duration>,
        lease: Duration,
    ) -> Self {
        let default = KILL_AFTER_DEFAULT.min(lease / 5);
        Self {
            on_lease_end,
            kill_after: kill_after.unwrap_or(default),
        }
    }

    /// Returns how long before the end of the lease TERM is sent.
    pub(super) fn end_duration(&self) -> Duration {
        match self.on_lease_end {
            OnLeaseEnd::Term => self.kill_after + KILL_TIME_MAX,
            OnLeaseEnd::Warn => Duration::ZERO,
        }
    }

    /// Checks that `lease` is longer than the end of the command.
    pub(super) fn check_lease(&self, lease: Duration) -> Result<(), CliError> {
        if lease > self.end_duration() {
            return Ok(());
        }
        Err(CliError::usage(format!(
            "--lease is \"{}\": it must be more than {}, which is --kill-after and {} to kill the \
             command",
            lease.as_secs_f64(),
            seconds(self.end_duration()),
            seconds(KILL_TIME_MAX)
        )))
    }

    /// Returns how much must be left of a lease that the server cannot renew: enough for the work
    /// and its end, and for keeping the lock for `hold`. Returns `None` if `lease` is too short.
    /// Without a `work_budget` the work needs half of the time that the command could have at most.
    pub(super) fn plain_budget(
        &self,
        lease: Duration,
        work_budget: Option<Duration>,
        hold: Duration,
    ) -> Option<Duration> {
        let end = self.end_duration();
        let mut needed = work_budget.unwrap_or(lease.checked_sub(end)? / 2) + end;
        if !hold.is_zero() {
            needed = needed.max(hold + RELEASE_TIME_MAX);
        }
        (needed <= lease).then_some(needed)
    }

    /// Checks that `max_hold` leaves time for the end of the command, and `needed` before that.
    pub(super) fn check_max_hold(
        &self,
        max_hold: Duration,
        needed: Duration,
    ) -> Result<(), CliError> {
        let least = self.end_duration() + needed;
        if max_hold > least {
            return Ok(());
        }
        Err(CliError::usage(format!(
            "--max-hold is {}: it must be more than {}, for stopping the command and for any \
             --work-budget or --hold-at-least",
            seconds(max_hold),
            seconds(least)
        )))
    }

    /// Returns the schedule of a command whose lease has `remaining` left; `None` if the command
    /// may outlive it.
    pub(super) fn schedule(&self, remaining: Duration) -> Option<EndSchedule> {
        (self.on_lease_end == OnLeaseEnd::Term).then(|| EndSchedule {
            term: remaining.saturating_sub(self.end_duration()),
            kill: remaining.saturating_sub(KILL_TIME_MAX),
        })
    }
}

fn seconds(time: Duration) -> String {
    format!("{} s", time.as_secs_f64())
}

/// Parses a duration of at most the longest lease.
pub(super) fn parse_seconds(text: &str) -> Result<Duration, String> {
    let duration = parse_max_hold(text)?;
    if duration > Duration::from_secs(LEASE_SECONDS_MAX.into()) {
        return Err(format!("it must be 0 to {LEASE_SECONDS_MAX} seconds"));
    }
    Ok(duration)
}

/// Parses a duration of any length.
pub(super) fn parse_max_hold(text: &str) -> Result<Duration, String> {
    duration::parse(text, Unit::Seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn policy(on_lease_end: OnLeaseEnd, kill_after: Duration) -> EndPolicy {
        EndPolicy {
            on_lease_end,
            kill_after,
        }
    }

    #[test]
    fn everything_lies_before_the_end_of_the_lease() {
        let five = policy(OnLeaseEnd::Term, ms(5_000));
        let expected = EndSchedule {
            term: ms(24_000),
            kill: ms(29_000),
        };
        assert_eq!(five.schedule(ms(29_500)), Some(expected));
        assert_eq!(
            five.schedule(ms(400)),
            Some(EndSchedule {
                term: ms(0),
                kill: ms(0)
            })
        );
        assert_eq!(
            policy(OnLeaseEnd::Warn, ms(5_000)).schedule(ms(29_500)),
            None
        );
    }

    #[test]
    fn a_plain_lease_must_cover_the_work_its_end_and_the_minimum_hold() {
        let five = policy(OnLeaseEnd::Term, ms(5_000));
        let none = policy(OnLeaseEnd::Term, ms(0));
        let warn = policy(OnLeaseEnd::Warn, ms(5_000));
        for (policy, lease, work, hold, needed) in [
            (five, 30_000, Some(10_000), 0, Some(15_500)),
            (five, 30_000, Some(24_500), 0, Some(30_000)),
            (five, 30_000, Some(24_501), 0, None),
            (five, 30_000, None, 0, Some(12_250 + 5_500)),
            (five, 30_000, None, 29_000, Some(30_000)),
            (five, 30_000, None, 29_001, None),
            (none, 1_000, None, 0, Some(750)),
            (warn, 1_000, None, 0, Some(500)),
            (warn, 1_000, Some(0), 0, Some(0)),
        ] {
            let budget = policy.plain_budget(ms(lease), work.map(ms), ms(hold));
            assert_eq!(budget, needed.map(ms), "{lease}, {work:?}, {hold}");
        }
    }

    #[test]
    fn flags_that_leave_no_time_are_refused_by_name() {
        let five = policy(OnLeaseEnd::Term, ms(5_000));
        assert_eq!(
            five.check_lease(ms(5_000)),
            Err(CliError::usage(
                "--lease is \"5\": it must be more than 5.5 s, which is --kill-after and 0.5 s to \
                 kill the command"
            ))
        );
        // A lease that is just used up by the end leaves nothing either.
        assert!(five.check_lease(ms(5_500)).is_err());
    }

    #[test]
    fn a_short_lease_leaves_most_of_it_for_the_work() {
        let kill_after = |lease| EndPolicy::new(OnLeaseEnd::Term, None, ms(lease)).kill_after;
        assert_eq!(kill_after(250_000), ms(5_000));
        assert_eq!(kill_after(30_000), ms(5_000));
        assert_eq!(kill_after(5_000), ms(1_000));
        let given = EndPolicy::new(OnLeaseEnd::Term, Some(ms(4_000)), ms(5_000));
        assert_eq!(given.kill_after, ms(4_000));
        assert!(
            EndPolicy::new(OnLeaseEnd::Term, None, ms(1_000))
                .check_lease(ms(1_000))
                .is_ok()
        );
    }

    #[test]
    fn a_maximum_hold_has_units_or_none_and_must_leave_time() {
        for (text, seconds) in [("90", 90), ("10m", 600), ("1h 30m", 5400), ("2d", 172_800)] {
            assert_eq!(parse_max_hold(text), Ok(Duration::from_secs(seconds)));
        }
        for wrong in ["", "soon", "-1", "inf", "NaN", "1e300"] {
            assert!(parse_max_hold(wrong).is_err(), "{wrong:?}");
        }
        let five = policy(OnLeaseEnd::Term, ms(5_000));
        assert_eq!(five.check_max_hold(ms(7_501), ms(2_000)), Ok(()));
        assert!(five.check_max_hold(ms(7_500), ms(2_000)).is_err());
    }

    #[test]
    fn seconds_are_read_with_fractions_and_within_bounds() {
        assert_eq!(parse_seconds("0"), Ok(ms(0)));
        assert_eq!(parse_seconds("0.25"), Ok(ms(250)));
        assert_eq!(parse_seconds("2m"), Ok(ms(120_000)));
        assert_eq!(parse_seconds("250"), Ok(ms(250_000)));
        for wrong in ["", "soon", "-1", "250.001", "inf", "NaN", "1e300", "5m"] {
            assert!(parse_seconds(wrong).is_err(), "{wrong:?}");
        }
    }
}
