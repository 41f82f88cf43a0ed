//! `ticketing once`: runs a command on one of the hosts that call it for a period or an id.
//!
//! It is `lock --renew` with two more steps. After the grant it asks whether the run has a record,
//! and in place of the release it writes one. The other callers wait for the lock.
//!
//! Handles: a run that is skipped although it never got to its end. Only a command that ended by
//! itself is recorded. If it was stopped, interrupted or never started, the lock is released
//! without a record, and the next caller takes over.

mod records;

use std::time::{Duration, SystemTime};

use clap::ArgGroup;
use client::{Error, Once, Ticket};

use super::durations::{parse_long, parse_wait};
use super::lock::launch::CommandArgs;
use super::lock::{CommandEnd, Ending, LockArgs, LockedJob, StopArgs};
use super::lock_request::{
    CommonLockArgs, LockRequestArgs, STICKY_RIGHT_HINT, WaitStyle, check_visible,
};
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::{EXIT_LEASE_OVER, EXIT_LOCK_LOST, EXIT_SIGNAL, signal_code};
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;

/// The arguments of `once`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
#[command(group(ArgGroup::new("operator").args(["show", "forget"])))]
#[command(mut_arg("command", |command| {
    command.required(false).required_unless_present("operator").conflicts_with("operator")
}))]
#[command(mut_arg("output", |output| output.requires("show").help("Output format of --show")))]
#[command(mut_arg("json", |json| json.requires("show")))]
pub struct OnceArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Run once in each period of this length, such as 5m or 1d. Periods are counted from midnight
    /// UTC of 1 January 1970, on this host's clock
    #[arg(long, value_name = "DURATION", value_parser = parse_period,
          required_unless_present_any = ["id", "show"])]
    per: Option<Duration>,
    /// Run once for this id, such as a release. It has no space or `@`
    #[arg(long, value_name = "TEXT", conflicts_with = "per")]
    id: Option<String>,
    /// How long the run is remembered, up to 366 days [default: two periods and at least 5m, or 1d
    /// with --id]
    #[arg(long, value_name = "DURATION", value_parser = parse_long)]
    remember: Option<Duration>,
    /// Leave a run that fails unrecorded, so that the next caller runs the command again
    #[arg(long, conflicts_with = "at_most_once")]
    retry_failed: bool,
    /// Record the run before the command starts, so that no one takes over if this host dies
    #[arg(long)]
    at_most_once: bool,
    /// How long to wait while another run holds the key: seconds, a duration, or `forever`
    /// [default: one period, or forever with --id]
    #[arg(long, value_name = "DURATION", value_parser = parse_wait)]
    wait: Option<Duration>,
    #[command(flatten)]
    common: CommonLockArgs,
    #[command(flatten)]
    stop: StopArgs,
    /// Print who ran the job and how it ended. Without --per or --id, list all its records through
    /// the admin endpoints in TICKETING_ADMIN_ADDRS
    #[arg(long)]
    show: bool,
    #[command(flatten)]
    format: FormatArgs,
    /// Delete the run's record, so that the next caller runs the command again
    #[arg(long)]
    forget: bool,
    /// The job's name, which is also the key of its lock
    key: String,
    #[command(flatten)]
    command: CommandArgs,
}

impl OnceArgs {
    /// Returns the run that the flags name. Its period is the current one, whenever it begins.
    fn named_run(&self) -> Option<Once> {
        let period = self.per.map(|per| Once::per(per).at(SystemTime::now()));
        let mut run = period.or_else(|| self.id.clone().map(Once::id))?;
        if let Some(remember) = self.remember {
            run = run.remember(remember);
        }
        Some(if self.at_most_once {
            run.at_most_once()
        } else {
            run
        })
    }

    /// Returns the outcome for the record, or `None` if the run is left to the next caller.
    fn outcome(&self, end: CommandEnd) -> Option<String> {
        if end.is_interrupted || self.retry_failed && end.code != 0 {
            return None;
        }
        match end.ending {
            Ending::NotStarted | Ending::Stopped => None,
            Ending::Exited if end.code == 0 => Some("ok".to_owned()),
            Ending::Exited => Some(format!("exit {}", end.code)),
            Ending::Signalled => Some(format!("signal {}", end.code - EXIT_SIGNAL)),
        }
    }
}

/// Runs the command unless the run has a record, or shows or deletes records.
pub fn run(args: &OnceArgs) -> Result<(), CliError> {
    let Some(run) = args.named_run() else {
        return block_on(records::show_all(&args.connect, &args.key, args.format));
    };
    if !(args.show || args.forget) {
        check_visible("the key", &args.key)?;
        if let Some(id) = &args.id {
            check_visible("--id", id)?;
        }
    }
    let record = run.record_key(&args.key).map_err(CliError::usage)?;
    if args.show {
        block_on(records::show(&args.connect, &record, args.format))
    } else if args.forget {
        block_on(records::forget(&args.connect, &record))
    } else {
        block_on(run_once(args, run, record.as_str()))
    }
}

async fn run_once(args: &OnceArgs, run: Once, record: &str) -> Result<(), CliError> {
    let wait = args.wait.or(args.per).unwrap_or(Duration::MAX);
    let request = LockRequestArgs::exclusive(wait, args.common.clone());
    let run = run.label(request.label(std::process::id()).as_str());
    let lock = LockArgs::renewing(
        args.connect.clone(),
        request.clone(),
        args.stop.clone(),
        args.key.clone(),
        args.command.clone(),
    );
    let mut job = LockedJob::new(&lock)?;
    let tickets = job.acquire(WaitStyle::Scheduled).await?;
    let mut ticket = tickets.into_iter().next().expect("there is one key");
    let is_due = begin(args, &mut job, &mut ticket, run).await;
    if is_due != Ok(true) {
        // If the release fails, the lease ends the grant.
        let _ = ticket.release().await;
        return is_due.map(drop);
    }
    request.warn_if_volatile(&job.client, "the record of this run");
    let tickets = ticket.into();
    let end = job.run_command(&tickets).await?;
    let Some(outcome) = args.outcome(end) else {
        if args.at_most_once {
            complain!("{record:?} stays recorded as started: `once --forget` lets it run again");
        }
        return job.release(tickets, end).await;
    };
    let ticket = tickets.into_iter().next().expect("there is one key");
    let Err(error) = ticket.finish_run(&outcome).await else {
        return exit_with(end.code);
    };
    let cause = match &error {
        Error::NotRecorded(cause) => cause,
        other => other,
    };
    let failure = match cause.is_lock_lost() {
        true => CliError::new(EXIT_LOCK_LOST, cause),
        false => CliError::unavailable(diagnose(&args.connect, &job.client, cause).await),
    };
    let consequence = match args.at_most_once {
        true => "may stay recorded as started",
        false => "is not known to be recorded, and may run again",
    };
    let code = end.code;
    complain!("the command ended with {code}, but {record:?} {consequence}: {failure}");
    // Sends the release that the failed finish has left in the background.
    job.client.close().await;
    exit_with(failure.code())
}

/// Begins the run. Returns false if it has a record. A signal ends the wait for the reply.
async fn begin(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    ticket: &mut Ticket,
    run: Once,
) -> Result<bool, CliError> {
    let begun = tokio::select! {
        biased;
        begun = ticket.begin_run(run) => begun,
        signal = job.signals.next() => {
            return Err(CliError::silent(signal_code(signal.signal.as_raw())));
        }
    };
    let error = match begun {
        Ok(record) => return Ok(record.is_none()),
        Err(error) => error,
    };
    let failure = diagnose(&args.connect, &job.client, &error).await;
    let (code, hint) = match error {
        Error::Forbidden => (failure.code(), format!(": a record of {STICKY_RIGHT_HINT}")),
        Error::Busy => {
            let hint = ": this identity needs room for a second key, and KEY@ID must not be a lock";
            (failure.code(), hint.to_owned())
        }
        _ if error.is_lock_lost() => (EXIT_LEASE_OVER, String::new()),
        _ => (failure.code(), String::new()),
    };
    let message = format!("the command was not started: {failure}{hint}");
    Err(CliError::new(code, message))
}

/// Parses a period. A month or a year would be an average, and drift against the calendar.
fn parse_period(text: &str) -> Result<Duration, String> {
    let mut units = text.split(|letter: char| !letter.is_ascii_alphabetic());
    if units.any(|unit| {
        ["M", "mon", "y"]
            .iter()
            .any(|start| unit.starts_with(start))
    }) {
        return Err("months and years vary in length: use --id, such as `--id 2027-01`".into());
    }
    parse_long(text)
}
