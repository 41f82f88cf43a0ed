//! How `lock` and `acquire` ask for a lock: the flags, the wait, and the meaning of a refusal.
//!
//! Fault answered: scripts that act on "others hold the lock" where no server could say so. With no
//! quorum nothing is known of the lock, and a job that is skipped because another host runs it must
//! not be skipped by all. So only the answer of a server that leads ends in [`EXIT_NOT_ACQUIRED`].
//! That answer is waited for, up to a second after the wait. If the leader crashes the request is
//! repeated on the next one, and a busy server is retried until the wait has expired.

use std::time::Duration;

use client::{AcquireError, BusyCause, Client, Error, KEYS_MAX, Key, Label, TicketSet};
use tokio::sync::watch;
use tokio::time::sleep;
use wire::LEASE_SECONDS_MAX;
use wire::level2::{HOLDERS_MAX, Limit};

use super::holder;
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_NOT_ACQUIRED, error_code, signal_code};
use crate::cli::signals::Signals;

/// The time after which a wait is told on standard error.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// The answer to a duration that is no number.
const NO_SECONDS: &str = "expected a whole number of seconds without a unit, such as 30";

/// The lease of a request that names none.
pub(super) const LEASE_SECONDS_DEFAULT: u8 = 30;

/// How long a single try may take to reach a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The flags about the lock itself.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct LockRequestArgs {
    /// How long to wait for the lock, in seconds or `forever`, counted from when a server is
    /// reachable; 0: try once
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = parse_wait)]
    wait: Duration,
    /// How long the lock is held unless it is renewed, in seconds, 1 to 250
    #[arg(long, value_name = "SECONDS", default_value_t = LEASE_SECONDS_DEFAULT,
          value_parser = parse_lease)]
    lease: u8,
    /// Describes the holder to others, in up to 128 bytes [default: USER@HOST pid N]
    #[arg(long, value_name = "TEXT")]
    label: Option<Label>,
    /// Acquire a read lock: shared with other readers, never with an exclusive holder
    #[arg(long, conflicts_with = "permits")]
    shared: bool,
    /// Use the lock as a semaphore with at most N holders at a time, 1 to 1024
    #[arg(long, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(HOLDERS_MAX)))]
    permits: Option<u16>,
    /// Don't retry: exit with 69 if the connection is lost before the reply, as in a leader crash,
    /// and with 75 if the server is busy
    #[arg(long)]
    once: bool,
    /// Exit code to use instead of 75 if the wait times out because the lock is held
    #[arg(long, visible_alias = "skip-code", value_name = "CODE")]
    conflict_exit_code: Option<u8>,
    /// Suppress messages about waiting and contention; errors are still printed
    #[arg(long, short)]
    quiet: bool,
}

impl LockRequestArgs {
    /// Returns how long the lock is held without a renewal.
    pub(super) fn lease(&self) -> Duration {
        Duration::from_secs(self.lease.into())
    }

    /// Returns the number of holders that the request accepts.
    pub(super) fn limit(&self) -> Limit {
        match (self.shared, self.permits) {
            (true, _) => Limit::SHARED,
            (_, Some(permits)) => Limit::new(permits).expect("its range was checked"),
            (_, None) => Limit::EXCLUSIVE,
        }
    }

    /// Returns the label, which by default names the process `pid`.
    pub(super) fn label(&self, pid: u32) -> Label {
        self.label
            .clone()
            .unwrap_or_else(|| holder::default_label(pid))
    }
}

/// How long a grant is renewed automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewal {
    Never,
    /// Until the lease has expired by this machine's clock.
    UntilExpired,
    /// Also after that, because the work continues. Cluster time stands still while no node runs,
    /// so the grant may have outlasted an outage, and a renewal never revives one that has ended.
    UntilRefused,
}

/// One request for one or several locks.
pub(super) struct LockRequest<'a> {
    pub(super) flags: &'a LockRequestArgs,
    pub(super) connect: &'a ConnectArgs,
    pub(super) client: &'a Client,
    pub(super) keys: &'a [Key],
    pub(super) label: Label,
    /// How much of the lease must be left when the grant arrives.
    pub(super) budget: Duration,
    pub(super) renewal: Renewal,
    pub(super) max_hold: Option<Duration>,
    /// A key that an enclosing `lock` holds. Waiting for it is useless, so there is one try.
    pub(super) held_by_parent: Option<&'a Key>,
}

impl LockRequest<'_> {
    /// Waits for the locks. Without them, leaves nothing queued. A signal ends the wait.
    pub(super) async fn acquire(&self, signals: &mut Signals) -> Result<TicketSet, CliError> {
        if self.flags.once && self.flags.wait > Duration::from_secs(u8::MAX.into()) {
            return Err(CliError::usage(
                "--wait must be 0 to 255 seconds with --once: a longer wait needs retries",
            ));
        }
        let outcome = tokio::select! {
            biased;
            signal = signals.next() => Err(signal_code(signal.signal.as_raw())),
            outcome = async {
                match self.ask().await {
                    Ok(tickets) => Ok(tickets),
                    // Printed now, because withdrawing the request below may take a while.
                    Err(error) => Err(self.refused(&error).await.report()),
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
                () = self.client.close() => {}
                _ = signals.next() => {}
            }
        }
        outcome.map_err(CliError::silent)
    }

    /// Asks for the locks, and reports when that takes a while.
    async fn ask(&self) -> Result<TicketSet, AcquireError> {
        let (wait, client) = (self.flags.wait, self.client);
        let (busy_sender, busy_cause) = watch::channel(None);
        let tickets = self.send(busy_sender);
        tokio::pin!(tickets);
        tokio::select! {
            biased;
            outcome = &mut tickets => return outcome,
            () = sleep(NOTICE_AFTER), if wait > NOTICE_AFTER && !self.flags.quiet => {}
        }
        let waiting = format!("waiting for {}", self.subject());
        if !client.is_connected() {
            complain!("{waiting}: no server can be reached yet");
            return tickets.await;
        }
        match wait {
            Duration::MAX => complain!("{waiting}, without a time limit"),
            _ => complain!("{waiting}, for up to {} s", wait.as_secs()),
        }
        if let Some(cause) = *busy_cause.borrow() {
            complain!("the server is busy: {cause}");
        }
        tokio::select! {
            biased;
            outcome = &mut tickets => return outcome,
            lines = holder::lines(self.connect, client, self.keys, &self.label) => {
                lines.iter().for_each(|line| complain!("{line}"));
            }
        }
        tickets.await
    }

    /// Sends the request. `busy_cause` gets the cause of each busy reply that is retried.
    async fn send(
        &self,
        busy_cause: watch::Sender<Option<BusyCause>>,
    ) -> Result<TicketSet, AcquireError> {
        let flags = self.flags;
        // The wait for the lock begins when there is a server to ask.
        let connect_timeout = match flags.wait {
            Duration::ZERO => CONNECT_TIMEOUT,
            wait => wait,
        };
        self.client.wait_ready(connect_timeout).await?;
        let mut request = self
            .client
            .lock_all(self.keys, self.budget)
            .wait(self.held_by_parent.map_or(flags.wait, |_| Duration::ZERO))
            .lease(flags.lease())
            .label(self.label.as_str())
            .permits(flags.limit().get().into())
            .await_answer();
        request = match self.renewal {
            Renewal::Never => request,
            // The supervisor stops the command in time, so no early lost signal is needed.
            Renewal::UntilExpired => request.renew().notice(Duration::ZERO),
            Renewal::UntilRefused => request.renew_until_refused(),
        };
        if let Some(max_hold) = self.max_hold {
            request = request.max_hold(max_hold);
        }
        if !flags.once {
            let is_quiet = flags.quiet;
            request = request.on_retry(move |failed| {
                busy_cause.send_replace(failed.busy_cause);
                if !is_quiet && !failed.error.is_definitive() {
                    complain!("the connection was lost before the reply arrived: retrying");
                }
            });
        }
        request.detailed().await
    }

    /// Returns `the lock "a"` or `the locks "a", "b"`.
    fn subject(&self) -> String {
        let keys: Vec<_> = self.keys.iter().map(|key| format!("{key:?}")).collect();
        let plural = if keys.len() > 1 { "s" } else { "" };
        format!("the lock{plural} {}", keys.join(", "))
    }

    async fn refused(&self, failed: &AcquireError) -> CliError {
        let error = &failed.error;
        let code = error_code(error);
        let is_conflict = matches!(error, Error::Timeout);
        let exit_code = self
            .flags
            .conflict_exit_code
            .filter(|_| is_conflict)
            .unwrap_or(code);
        if let Some(key) = self.held_by_parent.filter(|_| is_conflict) {
            let message = format!(
                "the lock {key:?} is held by the `ticketing lock` that runs this command: locks \
                 are not reentrant, so it would wait for itself"
            );
            return CliError::new(exit_code, message);
        }
        if is_conflict && self.flags.quiet {
            return CliError::silent(exit_code);
        }
        let reason = diagnose(self.connect, self.client, error).await;
        let cause = match (error, failed.busy_cause) {
            (Error::Timeout, _) => ", and others held it".to_owned(),
            (Error::Busy, Some(cause)) => format!(": {cause}"),
            (Error::Busy, None) => ", or this identity may not have it".to_owned(),
            (Error::InsufficientLease { .. }, _)
                if self.max_hold.is_some() && self.keys.len() > 1 =>
            {
                ": --max-hold includes the wait for the later keys".to_owned()
            }
            _ => String::new(),
        };
        if code == EXIT_NOT_ACQUIRED || matches!(error, Error::Forbidden | Error::Unsupported) {
            let verb = if self.keys.len() > 1 { "were" } else { "was" };
            let subject = self.subject();
            CliError::new(
                exit_code,
                format!("{subject} {verb} not acquired: {reason}{cause}"),
            )
        } else {
            CliError::new(exit_code, reason)
        }
    }
}

/// Returns `key` and `others` in the order given. One that is named twice is acquired once.
pub(super) fn parse_keys(key: &str, others: &[String]) -> Result<Vec<Key>, CliError> {
    if others.len() >= KEYS_MAX {
        return Err(CliError::usage(format!(
            "--also is given {} times: at most {KEYS_MAX} keys can be locked together",
            others.len()
        )));
    }
    let mut keys = vec![Key::try_from(key).map_err(CliError::usage)?];
    for other in others {
        keys.push(
            Key::try_from(other)
                .map_err(|error| CliError::usage(format!("--also is {other:?}: {error}")))?,
        );
    }
    Ok(keys)
}

pub(super) fn parse_lease(text: &str) -> Result<u8, String> {
    let seconds: u64 = text.parse().map_err(|_| NO_SECONDS)?;
    let lease = u8::try_from(seconds).ok();
    let lease = lease.filter(|seconds| (1..=LEASE_SECONDS_MAX).contains(seconds));
    lease.ok_or_else(|| {
        format!("it must be 1 to {LEASE_SECONDS_MAX} seconds: for longer work, use `lock --renew`")
    })
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    if text.eq_ignore_ascii_case("forever") {
        return Ok(Duration::MAX);
    }
    let seconds = text
        .parse()
        .map_err(|_| format!("{NO_SECONDS}, or `forever`"))?;
    Ok(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_asked_for_in_words() {
        assert_eq!(
            (parse_lease("250"), parse_wait("0")),
            (Ok(250), Ok(Duration::ZERO))
        );
        let unit = "expected a whole number of seconds without a unit, such as 30";
        for text in ["30s", "1m", "", "-1", "0.5"] {
            assert_eq!(parse_lease(text), Err(unit.to_owned()), "{text:?}");
            assert_eq!(
                parse_wait(text),
                Err(format!("{unit}, or `forever`")),
                "{text:?}"
            );
        }
        let lease = parse_lease("3600").expect_err("an hour");
        assert_eq!(
            lease,
            "it must be 1 to 250 seconds: for longer work, use `lock --renew`"
        );
        assert_eq!(parse_wait("3600"), Ok(Duration::from_secs(3600)));
        assert_eq!(parse_wait("Forever"), Ok(Duration::MAX));
    }
}
