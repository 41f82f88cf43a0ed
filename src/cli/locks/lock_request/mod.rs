//! How `lock` and `acquire` wait for a lock.
//!
//! Handles: *an outage that a script mistakes for a held lock.* Without a quorum nothing is known
//! about the lock. If each host then assumed that another one runs the job, all of them would skip
//! it. So only a reply from the leader leads to exit code 75. The command waits for that reply for
//! up to 1.5 s after its wait has expired. If the leader crashes the request is repeated on the
//! next one, and a busy server is retried until the wait has expired.

#[cfg(target_os = "linux")]
mod dry_run;
mod flags;
mod refusal;

use std::time::Duration;

use client::{Acquire, AcquireError, BusyCause, Client, Error, Key, Label, StickyGrant, TicketSet};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

#[cfg(target_os = "linux")]
pub(super) use self::flags::CommonLockArgs;
pub(super) use self::flags::{LockRequestArgs, warn_if_volatile};
use super::{holder, outage};
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::{diagnose, misconfiguration};
use crate::cli::error::CliError;
use crate::cli::output::is_watched;
use crate::cli::signals::Signals;

/// The time after which a wait is told on standard error.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// How long a single try may take to reach a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Gets the cause of each busy reply that is retried.
type BusySender = watch::Sender<Option<BusyCause>>;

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

/// How a wait is counted and reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitStyle<'a> {
    /// It starts once a server is reached, and a long one is reported.
    Interactive,
    /// It starts at once, because a longer wait than asked for could outlast the record of the run.
    /// Waiting for a holder is normal for a scheduled job, and is reported only on a terminal.
    Scheduled { record: &'a str },
}

impl WaitStyle<'_> {
    /// Adds the run's name to an error, so that cron's mail tells which run is affected.
    fn name_run(self, error: CliError) -> CliError {
        match self {
            Self::Interactive => error,
            Self::Scheduled { record } => error.context(&format!("{record:?}")),
        }
    }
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
    /// True if a server that cannot renew may grant a plain lease instead.
    pub(super) is_renewal_optional: bool,
    pub(super) max_hold: Option<Duration>,
    /// A key that an enclosing `lock` holds. Waiting for it is useless, so there is one try.
    pub(super) held_by_parent: Option<&'a Key>,
    pub(super) style: WaitStyle<'a>,
}

impl LockRequest<'_> {
    /// Waits for the locks. Without them, leaves nothing queued. A signal ends the wait.
    pub(super) async fn acquire(&self, signals: &mut Signals) -> Result<TicketSet, CliError> {
        self.check_wait()?;
        self.wait_for(signals, async |busy_cause| {
            let wait = self.reach_server().await?;
            let request = self.client.lock_all(self.keys, self.budget);
            let request = self.with_flags(request, wait, busy_cause);
            let mut request = request.lease(self.flags.lease());
            request = match self.renewal {
                Renewal::Never => request,
                // The supervisor stops the command in time, so no early lost signal is needed.
                Renewal::UntilExpired => request.renew().notice(Duration::ZERO),
                Renewal::UntilRefused => request.renew_until_refused(),
            };
            if let Some(max_hold) = self.max_hold {
                request = request.max_hold(max_hold);
            }
            if self.is_renewal_optional {
                request = request.renew_if_supported();
            }
            request.detailed().await
        })
        .await
    }

    fn check_wait(&self) -> Result<(), CliError> {
        if !self.flags.retries() && self.flags.wait > Duration::from_secs(u8::MAX.into()) {
            return Err(CliError::usage(
                "--wait must be 0 to 255 seconds with --no-retry: a longer wait needs retries",
            ));
        }
        Ok(())
    }

    /// Waits for the only key under the name `holder`, as [`Self::acquire`] does.
    pub(super) async fn acquire_sticky(
        &self,
        holder: &str,
        signals: &mut Signals,
    ) -> Result<StickyGrant, CliError> {
        let (key, lease) = (&self.keys[0], self.flags.lease());
        self.wait_for(signals, async |busy_cause| {
            let wait = self.reach_server().await?;
            let mut request = self.client.acquire_sticky(key, holder, lease);
            // The default label must not replace one that an earlier call has given.
            if self.flags.common.label.is_none() {
                request = request.keep_label();
            }
            self.with_flags(request, wait, busy_cause).detailed().await
        })
        .await
    }

    /// Runs `send` until it ends or a signal comes, and reports a failure.
    async fn wait_for<T>(
        &self,
        signals: &mut Signals,
        send: impl AsyncFnOnce(BusySender) -> Result<T, AcquireError>,
    ) -> Result<T, CliError> {
        let outcome = tokio::select! {
            biased;
            signal = signals.next() => Err(signal.exit_code()),
            outcome = async {
                match self.ask(send).await {
                    Ok(tickets) => Ok(tickets),
                    // Printed now, because withdrawing the request below may take a while.
                    Err(error) => Err(self.style.name_run(self.refused(&error).await).report()),
                }
            } => outcome,
        };
        // One that came together with the grant: the work has not begun yet.
        let outcome = match signals.pending() {
            Some(signal) => Err(signal.exit_code()),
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
    async fn ask<T>(
        &self,
        send: impl AsyncFnOnce(BusySender) -> Result<T, AcquireError>,
    ) -> Result<T, AcquireError> {
        let (wait, client) = (self.flags.wait, self.client);
        let (busy_sender, busy_cause) = watch::channel(None);
        let outages = outage::report(self.connect, client, &self.keys[0], busy_cause.clone());
        let tickets = async {
            tokio::select! {
                biased;
                outcome = send(busy_sender) => outcome,
                never = outages => match never {},
            }
        };
        tokio::pin!(tickets);
        tokio::select! {
            biased;
            outcome = &mut tickets => return outcome,
            () = sleep(NOTICE_AFTER), if wait > NOTICE_AFTER && self.reports_progress() => {}
        }
        let waiting = format!("waiting for {}", self.subject());
        if let Err(error) = client.wait_ready(Duration::ZERO).await {
            tokio::select! {
                biased;
                outcome = &mut tickets => return outcome,
                reason = diagnose(self.connect, client, &error) => complain!("{waiting}: {reason}"),
            }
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

    fn reports_progress(&self) -> bool {
        (self.style == WaitStyle::Interactive || is_watched()) && !self.flags.is_quiet()
    }

    /// Waits until there is a server to ask, and returns the wait for the lock.
    async fn reach_server(&self) -> Result<Duration, Error> {
        let (wait, started) = (self.flags.wait, Instant::now());
        let connect_timeout = match wait {
            Duration::ZERO => CONNECT_TIMEOUT,
            wait => wait,
        };
        tokio::select! {
            biased;
            ready = self.client.wait_ready(connect_timeout) => ready?,
            // Only here: settings that have reached a server were right, and may be so again.
            () = misconfiguration(self.connect) => return Err(Error::NotConnected),
        }
        Ok(match self.style {
            _ if self.held_by_parent.is_some() => Duration::ZERO,
            WaitStyle::Interactive => wait,
            WaitStyle::Scheduled { .. } => wait.saturating_sub(started.elapsed()),
        })
    }

    /// Sets the options that every kind of request has.
    fn with_flags<Held>(
        &self,
        request: Acquire<Held>,
        wait: Duration,
        busy_cause: BusySender,
    ) -> Acquire<Held> {
        let mut request = request
            .wait(wait)
            .announce_wait()
            .label(self.label.as_str())
            .permits(self.flags.limit().get().into())
            .await_answer();
        if self.flags.urgent {
            request = request.urgent();
        }
        if !self.flags.retries() {
            return request;
        }
        let reports_progress = self.reports_progress();
        request.on_retry(move |failed| {
            busy_cause.send_replace(failed.busy_cause);
            if reports_progress && !failed.error.is_definitive() {
                complain!("the connection was lost before the reply arrived: retrying");
            }
        })
    }

    /// Returns `the lock "a"` or `the locks "a", "b"`.
    fn subject(&self) -> String {
        let keys: Vec<_> = self.keys.iter().map(|key| format!("{key:?}")).collect();
        let plural = if keys.len() > 1 { "s" } else { "" };
        format!("the lock{plural} {}", keys.join(", "))
    }
}
