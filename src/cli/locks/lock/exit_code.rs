//! The exit code of `ticketing lock`, decided from the command's end and the answer to the release.
//!
//! Handles: *a command that finishes after its lock was lost,* because the token was released from
//! outside, or the command was allowed to outlive its lease. Scripts act on the exit code alone, so
//! the command's success must not be reported as a success under the lock.
//!
//! The release is the proof. It names the token and the claim, so it succeeds only if this grant
//! was current until then. A loss that is already known overrides it: the client reports a lost
//! ticket as not current, whatever the servers reply. Any other result is a loss too, unless the
//! lease had not expired and only the proof is missing. That is the case if no reply came at all,
//! or if a reply was lost and the retry found that the grant had ended, which the first try may
//! have caused. The same holds if an outage delayed the release until the lease had expired. The
//! client reports the last two cases as [`ReleaseOutcome::Over`].

use std::time::Duration;

use client::{Error, ReleaseOutcome};

use super::channel::Ending;
use crate::cli::exit::{EXIT_LEASE_OVER, EXIT_LOCK_LOST};
use crate::cli::signals::Received;

/// How the command under the lock ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli::locks) struct CommandEnd {
    /// Its exit code.
    pub(in crate::cli::locks) code: u8,
    pub(in crate::cli::locks) ending: Ending,
    /// The first signal that has asked this process to stop while the command ran.
    pub(in crate::cli::locks) interruption: Option<Received>,
    /// True if processes outlasted the command, and were killed.
    pub(in crate::cli::locks) has_killed_leftovers: bool,
    /// The time from the grant to the command's end.
    pub(super) held: Duration,
    /// How long the lease had been over at the command's end; `None` while it ran.
    pub(super) lease_over: Option<Duration>,
    pub(super) cause: StopCause,
}

impl CommandEnd {
    /// True if the command was stopped, or not started, because its lease ended.
    pub(super) fn is_out_of_time(&self) -> bool {
        self.code == EXIT_LEASE_OVER && self.ending != Ending::Exited
    }

    /// Returns why a command that did not end by itself has failed, unless it was interrupted.
    pub(in crate::cli::locks) fn failure_reason(&self) -> Option<&'static str> {
        match (self.ending, self.cause) {
            _ if self.interruption.is_some() => None,
            (Ending::NotStarted, _) => Some("not started"),
            (Ending::Stopped, StopCause::MaxHold) => Some("stopped at --max-hold"),
            _ => None,
        }
    }
}

/// Why the lease ended, if it did before the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopCause {
    NotRenewable,
    NotRenewed,
    Refused,
    MaxHold,
}

impl StopCause {
    fn as_str(self) -> &'static str {
        match self {
            Self::NotRenewable => "this server cannot renew, because it offers only level 1",
            Self::NotRenewed => {
                "it could not be renewed in time, or this identity's maximum hold was reached"
            }
            Self::Refused => "a renewal was refused, as after a forced release",
            Self::MaxHold => "--max-hold was reached",
        }
    }
}

/// Returns the exit code, and a line about it for standard error.
pub(super) fn exit_code(
    key: &str,
    end: CommandEnd,
    released: &Result<ReleaseOutcome, Error>,
) -> (u8, Option<String>) {
    let cause = end.cause.as_str();
    let stopped = end
        .is_out_of_time()
        .then(|| format!("the lease of {key:?} ended before the command did: {cause}"));
    match released {
        // No proof is missing here: the servers have already reported the loss.
        _ if stopped.is_none() && end.cause == StopCause::Refused => {
            (EXIT_LOCK_LOST, Some(lost(key, end)))
        }
        Ok(ReleaseOutcome::Released) => (end.code, stopped),
        Ok(ReleaseOutcome::NotCurrent) if stopped.is_some() => (end.code, stopped),
        Ok(ReleaseOutcome::NotCurrent) => (EXIT_LOCK_LOST, Some(lost(key, end))),
        Ok(ReleaseOutcome::Over) if stopped.is_none() && end.lease_over.is_some() => {
            (EXIT_LOCK_LOST, Some(lost(key, end)))
        }
        Ok(ReleaseOutcome::Over) => (end.code, stopped),
        Err(error) if stopped.is_none() && end.lease_over.is_some() => {
            let (lost, error) = (lost(key, end), error.without_remedy());
            (EXIT_LOCK_LOST, Some(format!("{lost} (release: {error})")))
        }
        Err(error) => {
            let error = error.without_remedy();
            let release = format!("release: {error}; the lock ends with its lease");
            let line = stopped.map_or(release.clone(), |stopped| format!("{stopped}; {release}"));
            (end.code, Some(line))
        }
    }
}

/// The line about a lost lock: since when it was lost at the latest, and how the command ended.
fn lost(key: &str, end: CommandEnd) -> String {
    let since = match end.lease_over {
        Some(over) => format!(
            "its lease expired {} s before the command ended",
            tenths(over)
        ),
        None => format!(
            "someone else released its token, or a single server restarted, at the latest {} s \
             after the grant",
            tenths(end.held)
        ),
    };
    format!(
        "the lock {key:?} was lost while the command ran: {since}; others may hold it; the command \
         ended with {}",
        end.code
    )
}

/// Seconds with one decimal, rounded up: a loss is never reported as later than it was.
fn tenths(time: Duration) -> f64 {
    time.as_millis().div_ceil(100) as f64 / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "job";

    fn end(code: u8, lease_over_ms: Option<u64>) -> CommandEnd {
        CommandEnd {
            code,
            ending: match code {
                EXIT_LEASE_OVER => Ending::Stopped,
                _ => Ending::Exited,
            },
            interruption: None,
            has_killed_leftovers: false,
            held: Duration::from_millis(3_120),
            lease_over: lease_over_ms.map(Duration::from_millis),
            cause: StopCause::NotRenewed,
        }
    }

    #[test]
    fn a_lock_that_was_held_to_the_end_leaves_the_command_its_code() {
        let released = Ok(ReleaseOutcome::Released);
        for code in [0, 7, 143] {
            assert_eq!(exit_code(KEY, end(code, None), &released), (code, None));
            // Under `--on-lease-end warn` the grant may outlast the lease on this side.
            assert_eq!(exit_code(KEY, end(code, Some(20)), &released), (code, None));
        }
    }

    #[test]
    fn a_lock_that_was_released_from_outside_is_lost_whatever_the_command_says() {
        let gone = Ok(ReleaseOutcome::NotCurrent);
        for code in [0, 7] {
            let (exit, said) = exit_code(KEY, end(code, None), &gone);
            assert_eq!(exit, EXIT_LOCK_LOST);
            let said = said.expect("it is said");
            assert!(
                said.contains("at the latest 3.2 s after the grant"),
                "{said}"
            );
            assert!(said.ends_with(&format!("ended with {code}")), "{said}");
        }
    }

    #[test]
    fn a_lease_that_was_over_before_the_command_is_a_loss_unless_the_servers_say_otherwise() {
        let gone = Ok(ReleaseOutcome::NotCurrent);
        let over = Ok(ReleaseOutcome::Over);
        let unknown = Err(Error::Indeterminate);
        for released in [gone, over, unknown] {
            let (exit, said) = exit_code(KEY, end(0, Some(1_010)), &released);
            assert_eq!(exit, EXIT_LOCK_LOST);
            let said = said.expect("it is said");
            assert!(
                said.contains("expired 1.1 s before the command ended"),
                "{said}"
            );
        }
    }

    #[test]
    fn a_release_that_was_answered_at_the_second_try_is_no_loss_while_the_lease_ran() {
        let over = Ok(ReleaseOutcome::Over);
        assert_eq!(exit_code(KEY, end(7, None), &over), (7, None));
    }

    #[test]
    fn a_release_without_an_answer_while_the_lease_ran_is_no_loss() {
        let (exit, said) = exit_code(KEY, end(0, None), &Err(Error::Indeterminate));
        assert_eq!(exit, 0);
        assert!(said.is_some_and(|said| said.contains("ends with its lease")));
    }

    #[test]
    fn a_refused_renewal_is_a_loss_whatever_the_release_returns() {
        let end = CommandEnd {
            cause: StopCause::Refused,
            ..end(0, None)
        };
        for released in [Err(Error::Indeterminate), Ok(ReleaseOutcome::Released)] {
            assert_eq!(exit_code(KEY, end, &released).0, EXIT_LOCK_LOST);
        }
    }

    #[test]
    fn a_command_that_was_stopped_in_time_has_the_code_for_that() {
        let outcomes = [
            Ok(ReleaseOutcome::Released),
            Ok(ReleaseOutcome::NotCurrent),
            Ok(ReleaseOutcome::Over),
            Err(Error::Indeterminate),
        ];
        for released in outcomes {
            let (exit, said) = exit_code(KEY, end(EXIT_LEASE_OVER, None), &released);
            assert_eq!(exit, EXIT_LEASE_OVER);
            let said = said.expect("it is said");
            assert!(said.starts_with("the lease of \"job\" ended"), "{said}");
        }
    }
}
