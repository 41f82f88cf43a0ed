//! How `lock` and `acquire` ask for a lock: the flags, the wait, and the meaning of a refusal.
//!
//! Fault answered: scripts that act on "others hold the lock" where no server could say so. With no
//! quorum nothing is known of the lock, and a job that is skipped because another host runs it must
//! not be skipped by all. So only the answer of a server that leads ends in [`EXIT_NOT_ACQUIRED`].
//! That answer is waited for, up to a second after the wait. If the leader crashes the next one is
//! asked, but its answer is no proof: the lock may be held by the grant that the crashed leader did
//! not tell of.

use std::time::Duration;

use client::{Client, Error, Ticket};
use tokio::time::sleep;
use wire::LEASE_SECONDS_MAX;

use super::connect::ConnectArgs;
use super::diagnosis::explain;
use super::exit::{EXIT_NOT_ACQUIRED, error_code, signal_code};
use super::holder;
use super::signals::Signals;

/// The time after which a wait is told on standard error.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// The answer to a duration that is no number.
const NO_SECONDS: &str = "a whole number of seconds is wanted, without a unit, such as 30";

/// How long a single try may take to reach a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The flags about the lock itself.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct LockRequestArgs {
    /// How long to wait for the lock, in seconds, 0 to 255, counted from when a server is reached;
    /// 0: try once
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = parse_wait)]
    wait: u8,
    /// How long the lock is held at most, in seconds, 1 to 250
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = parse_lease)]
    lease: u8,
    /// Don't ask again when the connection is lost before the answer came, as when the leader
    /// crashes; end with 69
    #[arg(long)]
    once: bool,
    /// The exit code when others hold the lock until the wait is over, instead of 75
    #[arg(long, visible_alias = "skip-code", value_name = "CODE")]
    conflict_exit_code: Option<u8>,
    /// Print nothing about waiting, or about others holding the lock; errors are still printed
    #[arg(long, short)]
    quiet: bool,
}

impl LockRequestArgs {
    /// Returns how long the lock is held at most.
    pub(super) fn lease(&self) -> Duration {
        Duration::from_secs(self.lease.into())
    }

    /// Waits for the lock, with `budget` of the lease left. Without it, returns the exit code and
    /// leaves nothing queued. A signal ends the wait.
    pub(super) async fn acquire(
        &self,
        connect: &ConnectArgs,
        client: &Client,
        key: &str,
        budget: Duration,
        signals: &mut Signals,
    ) -> Result<Ticket, u8> {
        let outcome = tokio::select! {
            biased;
            signal = signals.next() => Err(signal_code(signal.signal.as_raw())),
            outcome = async {
                match self.ask(connect, client, key, budget).await {
                    Ok(ticket) => Ok(ticket),
                    Err(error) => Err(self.refused(&error, connect, client, key).await),
                }
            } => outcome,
        };
        // One that came together with the grant: the work has not begun yet.
        let outcome = match signals.pending() {
            Some(signal) => Err(signal_code(signal.signal.as_raw())),
            None => outcome,
        };
        if outcome.is_err() {
            // Withdraws the queued request. A second signal ends the wait for that.
            tokio::select! {
                () = client.close() => {}
                _ = signals.next() => {}
            }
        }
        outcome
    }

    /// Asks for the lock, and says so when that takes a while.
    async fn ask(
        &self,
        connect: &ConnectArgs,
        client: &Client,
        key: &str,
        budget: Duration,
    ) -> Result<Ticket, Error> {
        let wait = Duration::from_secs(self.wait.into());

        let ticket = async {
            // The wait for the lock begins when there is a server to ask.
            let connect_timeout = match self.wait {
                0 => CONNECT_TIMEOUT,
                _ => wait,
            };
            client.wait_ready(connect_timeout).await?;
            let mut request = client
                .lock(key, budget)
                .wait(wait)
                .lease(self.lease())
                .await_answer();
            if !self.once {
                let notice: fn() =
                    || complain!("the connection was lost before the answer came: asking again");
                request = request.ask_again(if self.quiet { || {} } else { notice });
            }
            request.await
        };
        tokio::pin!(ticket);
        tokio::select! {
            biased;
            outcome = &mut ticket => return outcome,
            () = sleep(NOTICE_AFTER), if wait > NOTICE_AFTER && !self.quiet => {}
        }
        if client.is_connected() {
            complain!("waiting for the lock {key:?}, for up to {} s", self.wait);
            tokio::select! {
                biased;
                outcome = &mut ticket => return outcome,
                Some(line) = holder::line(connect, key) => complain!("{line}"),
            }
        } else {
            complain!("waiting for the lock {key:?}: no server can be reached yet");
        }
        ticket.await
    }

    async fn refused(
        &self,
        error: &Error,
        connect: &ConnectArgs,
        client: &Client,
        key: &str,
    ) -> u8 {
        let code = error_code(error);
        let is_conflict = matches!(error, Error::Timeout);
        let exit_code = self
            .conflict_exit_code
            .filter(|_| is_conflict)
            .unwrap_or(code);
        if is_conflict && self.quiet {
            return exit_code;
        }
        let reason = explain(connect, client, error).await;
        if code == EXIT_NOT_ACQUIRED {
            let cause = match error {
                Error::Timeout => ", and others held it",
                Error::Busy => ", or this identity may not have it",
                _ => "",
            };
            complain!("the lock {key:?} was not acquired: {reason}{cause}");
        } else {
            complain!("{reason}");
        }
        exit_code
    }
}

fn parse_lease(text: &str) -> Result<u8, String> {
    let longer = "a grant can't be renewed, so longer work has to be split";
    parse_seconds(text, 1, LEASE_SECONDS_MAX).map_err(|error| match error {
        None => NO_SECONDS.to_owned(),
        Some(range) => format!("{range}: {longer}"),
    })
}

fn parse_wait(text: &str) -> Result<u8, String> {
    let parsed = parse_seconds(text, 0, u8::MAX);
    parsed.map_err(|range| range.unwrap_or_else(|| NO_SECONDS.to_owned()))
}

/// Reads a whole number of seconds. The error is the range that it is out of, if it is a number.
fn parse_seconds(text: &str, min: u8, max: u8) -> Result<u8, Option<String>> {
    let Ok(number) = text.parse::<u64>() else {
        return Err(None);
    };
    let seconds = u8::try_from(number).ok();
    let seconds = seconds.filter(|seconds| (min..=max).contains(seconds));
    seconds.ok_or_else(|| Some(format!("it must be {min} to {max} seconds")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_asked_for_in_words() {
        assert_eq!((parse_lease("250"), parse_wait("0")), (Ok(250), Ok(0)));
        let unit = "a whole number of seconds is wanted, without a unit, such as 30";
        for text in ["30s", "1m", "", "-1", "0.5"] {
            assert_eq!(parse_lease(text), Err(unit.to_owned()), "{text:?}");
            assert_eq!(parse_wait(text), Err(unit.to_owned()), "{text:?}");
        }
        let lease = parse_lease("3600").expect_err("an hour");
        assert!(lease.starts_with("it must be 1 to 250 seconds: a grant can't be renewed"));
        assert_eq!(
            parse_wait("256"),
            Err("it must be 0 to 255 seconds".to_owned())
        );
    }
}
