//! How `lock` and `acquire` ask for a lock: the flags, the wait, and the meaning of a refusal.
//!
//! Fault answered: scripts that act on "others hold the lock" where no server could say so. With no
//! quorum nothing is known of the lock, and a job that is skipped because another host runs it must
//! not be skipped by all. So only the answer of a server that leads ends in [`EXIT_NOT_ACQUIRED`].
//! That answer is waited for, up to 1.5 s after the wait. If the leader crashes the request is
//! repeated on the next one, and a busy server is retried until the wait has expired.

use std::time::Duration;

use client::{
    Acquire, AcquireError, BusyCause, Client, Error, KEYS_MAX, Key, Label, StickyGrant, TicketSet,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use wire::{HOLDERS_MAX, HolderName, Limit};

use super::durations::{parse_lease, parse_wait};
use super::{holder, outage};
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::{diagnose, misconfiguration};
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_NOT_ACQUIRED, error_code};
use crate::cli::output::is_watched;
use crate::cli::signals::Signals;

/// The time after which a wait is told on standard error.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// How long a single try may take to reach a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Gets the cause of each busy reply that is retried.
type BusySender = watch::Sender<Option<BusyCause>>;

/// The flags about the lock itself.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct LockRequestArgs {
    /// How long to wait for the lock, counted from when a server is reachable: seconds, a duration
    /// such as 10m, or `forever`; 0: try once
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = parse_wait)]
    wait: Duration,
    #[command(flatten)]
    common: CommonLockArgs,
    /// Acquire a read lock: shared with other readers, never with an exclusive holder
    #[arg(long, conflicts_with = "permits")]
    shared: bool,
    /// Use the lock as a semaphore with at most N holders at a time, 1 to 1024. Each gets a slot
    /// from 0 to N-1 that no other holder has
    #[arg(long, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(HOLDERS_MAX)))]
    permits: Option<u16>,
    /// Queue ahead of ordinary waiters, and behind earlier urgent ones. The holder keeps its lock.
    /// An identity needs the right `urgent`
    #[arg(long)]
    urgent: bool,
    /// Don't retry: exit with 69 if the connection is lost before the reply, as in a leader crash,
    /// and with 75 if the server is busy
    #[arg(long)]
    no_retry: bool,
}

/// The flags that `once` has as well.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct CommonLockArgs {
    /// How long the lock is held unless it is renewed, 1 to 250 seconds
    #[arg(long, value_name = "DURATION", default_value = "30", value_parser = parse_lease)]
    lease: Duration,
    /// Describes the holder to others, in up to 128 bytes [default: USER@HOST pid N]
    #[arg(long, value_name = "TEXT")]
    label: Option<Label>,
    /// Exit code to use instead of 75 if the wait times out because the lock is held
    #[arg(long, visible_alias = "skip-code", value_name = "CODE")]
    conflict_exit_code: Option<u8>,
    /// Suppress messages about waiting and contention; errors are still printed
    #[arg(long, short)]
    quiet: bool,
}

impl LockRequestArgs {
    /// Returns the flags of an exclusive lock with retries.
    pub(super) fn exclusive(wait: Duration, common: CommonLockArgs) -> Self {
        Self {
            wait,
            common,
            shared: false,
            permits: None,
            urgent: false,
            no_retry: false,
        }
    }

    fn retries(&self) -> bool {
        !self.no_retry
    }

    /// Returns true if only errors are to be printed.
    pub(super) fn is_quiet(&self) -> bool {
        self.common.quiet
    }

    /// Prints a warning if the server has reported that a restart forgets `what`.
    pub(super) fn warn_if_volatile(&self, client: &Client, what: &str) {
        if !self.common.quiet {
            warn_if_volatile(client, what);
        }
    }

    /// Returns how long the lock is held without a renewal.
    pub(super) fn lease(&self) -> Duration {
        self.common.lease
    }

    /// Returns the exit code that the user chose for a wait that times out.
    pub(super) fn conflict_exit_code(&self) -> Option<u8> {
        self.common.conflict_exit_code
    }

    /// Returns true if the lock is used as a semaphore.
    pub(super) fn has_permits(&self) -> bool {
        self.permits.is_some()
    }

    /// Returns the number of holders that the request accepts.
    pub(super) fn limit(&self) -> Limit {
        match (self.shared, self.permits) {
            (true, _) => Limit::SHARED,
            (_, Some(permits)) => Limit::new(permits).expect("its range was checked"),
            (_, None) => Limit::EXCLUSIVE,
        }
    }

    /// Returns the label, which by default names the process `pid` and any holder name.
    pub(super) fn label(&self, pid: u32, name: Option<&HolderName>) -> Label {
        self.common
            .label
            .clone()
            .unwrap_or_else(|| holder::default_label(pid, name))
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
    pub(super) max_hold: Option<Duration>,
    /// A key that an enclosing `lock` holds. Waiting for it is useless, so there is one try.
    pub(super) held_by_parent: Option<&'a Key>,
    pub(super) style: WaitStyle<'a>,
}

impl LockRequest<'_> {
    /// Waits for the locks. Without them, leaves nothing queued. A signal ends the wait.
    pub(super) async fn acquire(&self, signals: &mut Signals) -> Result<TicketSet, CliError> {
        if !self.flags.retries() && self.flags.wait > Duration::from_secs(u8::MAX.into()) {
            return Err(CliError::usage(
                "--wait must be 0 to 255 seconds with --no-retry: a longer wait needs retries",
            ));
        }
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
            request.detailed().await
        })
        .await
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
        (self.style == WaitStyle::Interactive || is_watched()) && !self.flags.common.quiet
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

    async fn refused(&self, failed: &AcquireError) -> CliError {
        let error = &failed.error;
        let code = error_code(error);
        let is_conflict = matches!(error, Error::Timeout);
        let exit_code = self
            .flags
            .common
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
        if is_conflict && self.flags.common.quiet {
            return CliError::silent(exit_code);
        }
        let reason = diagnose(self.connect, self.client, error).await;
        let cause = match (error, failed.busy_cause) {
            (Error::Timeout, _) => {
                let (keys, permits) = (self.keys, self.flags.permits);
                let held =
                    holder::explain_refusal(self.connect, self.client, keys, &self.label, permits)
                        .await;
                format!(", and others held it{held}")
            }
            (Error::Busy, Some(cause)) => format!(": {cause}"),
            (Error::Busy, None) => ", or this identity may not have it".to_owned(),
            (Error::Forbidden, _) if self.flags.urgent => {
                "; --urgent needs the right `urgent`".to_owned()
            }
            (Error::Unsupported, _) if self.flags.urgent => ", or leave out --urgent".to_owned(),
            (Error::InsufficientLease { .. }, _)
                if self.max_hold.is_some() && self.keys.len() > 1 =>
            {
                ": --max-hold includes the wait for the later keys".to_owned()
            }
            _ => String::new(),
        };
        if code == EXIT_NOT_ACQUIRED
            || matches!(
                error,
                Error::Forbidden | Error::HeldByName | Error::Unsupported
            )
        {
            let verb = if self.keys.len() > 1 { "were" } else { "was" };
            let subject = self.subject();
            CliError::new(
                exit_code,
                format!("{subject} {verb} not acquired: {reason}{cause}"),
            )
        } else if matches!(error, Error::Indeterminate)
            && self.flags.retries()
            && failed.obstacle.is_none()
        {
            // A lost connection would have been retried, so it is the wait that has ended.
            let message = format!(
                "{reason}: the wait for {} ended without a reply from a leader. The cluster has \
                 stalled or lost its quorum, or this host is overloaded or cut off from it",
                self.subject()
            );
            CliError::new(exit_code, message)
        } else {
            CliError::new(exit_code, reason)
        }
    }
}

/// Refuses a name that looks like another one, and would silently be a second lock. Only acquires
/// check this, so that a lock under such a name can still be inspected and released.
pub(super) fn check_visible(what: &str, name: &str) -> Result<(), CliError> {
    crate::input::key::check_visible(name)
        .map_err(|fault| CliError::usage(format!("{what} is {name:?}: {fault}")))
}

/// Returns `key` and `others` in the order given. One that is named twice is acquired once.
pub(super) fn parse_keys(key: &str, others: &[String]) -> Result<Vec<Key>, CliError> {
    if others.len() >= KEYS_MAX {
        return Err(CliError::usage(format!(
            "--also is given {} times: at most {KEYS_MAX} keys can be locked together",
            others.len()
        )));
    }
    check_visible("the key", key)?;
    let mut keys = vec![Key::try_from(key).map_err(CliError::usage)?];
    for other in others {
        check_visible("--also", other)?;
        keys.push(
            Key::try_from(other)
                .map_err(|error| CliError::usage(format!("--also is {other:?}: {error}")))?,
        );
    }
    Ok(keys)
}

/// Prints a warning if the server has reported that a restart forgets `what`.
pub(super) fn warn_if_volatile(client: &Client, what: &str) {
    if client.is_volatile() {
        complain!(
            "warning: this server runs in single mode, so a restart forgets {what}. A cluster of \
             one node keeps it"
        );
    }
}
