//! The flags that describe a lock, and how to wait for it.

use std::time::Duration;

use client::{Client, Label};
use wire::{HOLDERS_MAX, HolderName, Limit};

use crate::cli::locks::durations::{parse_lease, parse_wait};
use crate::cli::locks::holder;
use crate::cli::locks::names::NameArgs;

const LEASE_DEFAULT: Duration = Duration::from_secs(30);

/// The flags about the lock itself.
#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli::locks) struct LockRequestArgs {
    /// How long to wait for the lock, counted from when a server is reachable: seconds, a duration
    /// such as 10m, or `forever`; 0: try once
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = parse_wait)]
    pub(super) wait: Duration,
    #[command(flatten)]
    pub(super) common: CommonLockArgs,
    /// Acquire a read lock: shared with other readers, never with an exclusive holder
    #[arg(long, conflicts_with = "permits")]
    shared: bool,
    /// Use the lock as a semaphore with at most N holders at a time, 1 to 1024. Each gets a slot
    /// from 0 to N-1 that no other holder has
    #[arg(long, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(HOLDERS_MAX)))]
    pub(super) permits: Option<u16>,
    /// Queue ahead of ordinary waiters, and behind earlier urgent ones. The holder keeps its lock.
    /// An identity needs the right `urgent`
    #[arg(long)]
    pub(super) urgent: bool,
    /// Don't retry: exit with 69 if the connection is lost before the reply, as in a leader crash,
    /// and with 75 if the server is busy
    #[arg(long)]
    no_retry: bool,
}

/// The flags that `once` has as well.
#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli::locks) struct CommonLockArgs {
    /// How soon the lock is free if this host dies, 1 to 250 seconds. The lease is renewed for as
    /// long as the command runs, so use --max-hold to limit the command [default: 30]
    #[arg(long, value_name = "DURATION", value_parser = parse_lease)]
    lease: Option<Duration>,
    /// Describes the holder to others, in up to 128 bytes [default: USER@HOST pid N]
    #[arg(long, value_name = "TEXT")]
    pub(super) label: Option<Label>,
    /// Exit code to use instead of 75 if the wait times out because the lock is held
    #[arg(long, visible_alias = "skip-code", value_name = "CODE")]
    conflict_exit_code: Option<u8>,
    /// Suppress messages about waiting and contention; errors are still printed
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    pub(in crate::cli::locks) names: NameArgs,
}

impl LockRequestArgs {
    /// Returns the flags of an exclusive lock with retries.
    pub(in crate::cli::locks) fn exclusive(wait: Duration, common: CommonLockArgs) -> Self {
        Self {
            wait,
            common,
            shared: false,
            permits: None,
            urgent: false,
            no_retry: false,
        }
    }

    pub(in crate::cli::locks) fn names(&self) -> NameArgs {
        self.common.names
    }

    pub(super) fn retries(&self) -> bool {
        !self.no_retry
    }

    /// Returns true if only errors are to be printed.
    pub(in crate::cli::locks) fn is_quiet(&self) -> bool {
        self.common.quiet
    }

    /// Prints a warning if the server has reported that a restart forgets `what`.
    pub(in crate::cli::locks) fn warn_if_volatile(&self, client: &Client, what: &str) {
        if !self.common.quiet {
            warn_if_volatile(client, what);
        }
    }

    /// Returns how long the lock is held without a renewal.
    pub(in crate::cli::locks) fn lease(&self) -> Duration {
        self.common.lease.unwrap_or(LEASE_DEFAULT)
    }

    /// Returns true if `--lease` is given.
    pub(in crate::cli::locks) fn has_lease(&self) -> bool {
        self.common.lease.is_some()
    }

    /// Returns the exit code that the user chose for a wait that times out.
    pub(in crate::cli::locks) fn conflict_exit_code(&self) -> Option<u8> {
        self.common.conflict_exit_code
    }

    /// Returns true if the lock is used as a semaphore.
    pub(in crate::cli::locks) fn has_permits(&self) -> bool {
        self.permits.is_some()
    }

    /// Returns the number of holders that the request accepts.
    pub(in crate::cli::locks) fn limit(&self) -> Limit {
        match (self.shared, self.permits) {
            (true, _) => Limit::SHARED,
            (_, Some(permits)) => Limit::new(permits).expect("its range was checked"),
            (_, None) => Limit::EXCLUSIVE,
        }
    }

    /// Returns the label, which by default names the process `pid` and any holder name.
    pub(in crate::cli::locks) fn label(&self, pid: u32, name: Option<&HolderName>) -> Label {
        self.common
            .label
            .clone()
            .unwrap_or_else(|| holder::default_label(pid, name))
    }
}

/// Prints a warning if the server has reported that a restart forgets `what`.
pub(in crate::cli::locks) fn warn_if_volatile(client: &Client, what: &str) {
    if client.is_volatile() {
        complain!(
            "warning: this server runs in single mode, so a restart forgets {what}. A cluster of \
             one node keeps it"
        );
    }
}
