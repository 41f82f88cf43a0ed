//! `ticketing once`: runs a command on one of the hosts that call it for the same run.
//!
//! It is `lock` with two more steps. After the grant it asks whether the run has a record,
//! and in place of the release it writes one. The other callers wait for the lock.
//!
//! Handles: a run that is skipped although it never got to its end. Only a command that ended by
//! itself is recorded. If it was stopped, interrupted or never started, the lock is released
//! without a record, and the next caller takes over. The job keeps the reason, if there is one.
//!
//! Handles: a caller that waits for so long that the run's record is written and expires meanwhile.
//! A missing record then proves nothing, so that caller fails.
//!
//! Handles: a job that takes its host down, and then each host that takes over. With
//! `--max-attempts` the record is written before the command starts, and counts the attempts.
//!
//! Handles: a retried pod or CI job that turns green, and `once A && once B` after A has failed.
//! The exit code is 0 only if the run is recorded as `ok`, for the runner and for those that skip.

mod naming;
mod notices;
mod records;
mod work;
mod zone;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::ArgGroup;
use client::{Begun, RunDecision};
use client::{Error, FOREVER, Label, Once, RunOutcome};
use tokio::time::sleep;
use wire::{ATTEMPTS_MAX, GRACE_SECONDS_MAX};

use self::naming::NamingArgs;
use super::durations::{parse_wait, parse_whole};
use super::lock::launch::CommandArgs;
use super::lock::{LockArgs, LockedJob, SharedInstant, StopArgs};
use super::lock_request::{CommonLockArgs, LockRequestArgs, WaitStyle};
use super::names::check_name;
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::{EXIT_LEASE_OVER, EXIT_NOT_ACQUIRED};
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;
use crate::cli::signals::Received;
use crate::schedule::NamedRun;

/// The arguments of `once`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
#[command(override_usage = "ticketing once [OPTIONS] <KEY> [-c <LINE> | -- <COMMAND>...]")]
#[command(group(ArgGroup::new("operator").args(["show", "forget"])))]
#[command(mut_arg("command", |command| {
    command.required_unless_present("operator").conflicts_with("operator")
        .help("Command to run, after `--`; it gets the run's id in TICKETING_RUN, TICKETING_ATTEMPT, \
               TICKETING_LAST_SUCCESS, and the variables of `lock`")
}))]
#[command(mut_arg("line", |line| line.conflicts_with("operator")))]
// This flag does not apply to a skip, so the help leaves out its misleading alias.
#[command(mut_arg("conflict_exit_code", |code| code.visible_alias(None).alias("skip-code")))]
#[command(mut_arg("output", |output| output.requires("show").help("Output format of --show")))]
#[command(mut_arg("json", |json| json.requires("show")))]
pub struct OnceArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    naming: NamingArgs,
    /// How late the next run may begin before `ticketing jobs` and the alerts report the job as
    /// overdue. It is due at the next tick, or at the end of the next period [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_grace, conflicts_with = "id")]
    grace: Option<Duration>,
    /// Leave a run that fails unrecorded, so that the next caller runs the command again
    #[arg(long, conflicts_with = "at_most_once")]
    retry_failed: bool,
    /// Record the run before the command starts, so that no one takes over if this host dies
    #[arg(long)]
    at_most_once: bool,
    /// Start the run at most N times on all hosts together, 1 to 1000: after a crash, and with
    /// --retry-failed after a failure
    #[arg(long, value_name = "N", conflicts_with = "at_most_once",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(ATTEMPTS_MAX)))]
    max_attempts: Option<u16>,
    /// How long to wait while another run holds the key: seconds, a duration, or `forever`
    /// [default: until the next tick, one period with --per, or forever with --id]
    #[arg(long, value_name = "DURATION", value_parser = parse_wait)]
    wait: Option<Duration>,
    #[command(flatten)]
    common: CommonLockArgs,
    #[command(flatten)]
    stop: StopArgs,
    /// Print who ran the job and how it ended. Without --schedule, --per or --id, list all its
    /// records through the admin endpoints in TICKETING_ADMIN_ADDRS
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
    /// Returns the options of the begin.
    fn describe(&self, run: &NamedRun, label: &Label) -> Once {
        let mut once = Once::id(&run.id)
            .remember(run.remember)
            .wait(run.wait.unwrap_or(FOREVER))
            .label(label.as_str());
        if let Some(due) = run.due {
            once = once.due(UNIX_EPOCH + Duration::from_secs(due));
            if let Some(grace) = self.grace {
                once = once.grace(grace);
            }
        }
        if let Some(ticks) = run.ticks {
            once = once.ticks(ticks, run.late);
        }
        match self.max_attempts {
            Some(attempts) => once.max_attempts(attempts),
            None if self.at_most_once => once.at_most_once(),
            None => once,
        }
    }

    /// Reports a run that has begun, and that this caller does not record as ended.
    fn report_unfinished(&self, run: &client::Run, state: RunOutcome) {
        match self.max_attempts {
            // A cluster that does not count attempts accepts only a limit of 1.
            Some(max) => notices::attempt_used(&self.key, &run.id, run.attempt.unwrap_or(1), max),
            None => notices::unfinished(&self.key, &run.id, self.at_most_once.then_some(state)),
        }
    }
}

fn parse_grace(text: &str) -> Result<Duration, String> {
    let grace = parse_whole(text)?;
    if grace.as_secs() > GRACE_SECONDS_MAX.into() {
        return Err("it must be at most 366 days".to_owned());
    }
    Ok(grace)
}

/// Runs the command unless the run has a record, or shows or deletes records.
pub fn run(args: &OnceArgs) -> Result<(), CliError> {
    // The run is the one of this moment, however long the wait takes.
    let now = SystemTime::now();
    let record_of = |id: &str| Once::id(id).record_key(&args.key).map_err(CliError::usage);
    if args.show && !args.naming.is_given() {
        return block_on(records::show_all(&args.connect, &args.key, args.format));
    }
    if args.show || args.forget {
        let record = record_of(&args.naming.id_at(now)?)?;
        return match args.show {
            true => block_on(records::show(&args.connect, &record, args.format)),
            false => block_on(records::forget(&args.connect, &record)),
        };
    }
    let mut run = args.naming.run_at(now)?;
    run.wait = args.wait.or(run.wait);
    check_name("the key", &args.key)?;
    check_name("--id", &run.id)?;
    block_on(run_once(args, &run, record_of(&run.id)?.as_str()))
}

async fn run_once(args: &OnceArgs, run: &NamedRun, record: &str) -> Result<(), CliError> {
    // An early call continues as if it had been made at its tick.
    let called = SharedInstant::now() + run.early;
    if run.outlasts_record {
        complain!(
            "warning: a record lasts at most 366 days, so {record:?} can be repeated before the \
             next run is due"
        );
    }
    let request = LockRequestArgs::exclusive(run.wait.unwrap_or(FOREVER), args.common.clone());
    let lock = LockArgs::renewing(
        args.connect.clone(),
        request.clone(),
        args.stop.clone(),
        args.key.clone(),
        args.command.clone(),
    );
    let mut job = LockedJob::new(&lock)?;
    let result = run_or_skip(args, &mut job, &request, run, record, called).await;
    result.map_err(|error| job.note_ctrl_c(error))
}

async fn run_or_skip(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    request: &LockRequestArgs,
    run: &NamedRun,
    record: &str,
    called: SharedInstant,
) -> Result<(), CliError> {
    if !run.early.is_zero() {
        notices::early(record, run.early, request.is_quiet());
        unless_signalled(job, sleep(run.early)).await?;
    }
    let tickets = job.acquire(WaitStyle::Scheduled { record }).await?;
    let mut ticket = tickets.into_iter().next().expect("there is one key");
    let once = args.describe(run, &request.label(std::process::id(), None));
    let is_too_late = || called.elapsed() >= run.remember;
    let begun = ticket.begin_run_in_time(once, is_too_late);
    let decision = begin(args, job, begun).await.map(|begun| {
        if let Some(warning) = begun.warning.filter(|_| !request.is_quiet()) {
            let zones = args.naming.zone_hint(&warning).unwrap_or_default();
            complain!("warning: {record:?}: {warning}{zones}");
        }
        begun.decision
    });
    let result = match decision {
        Ok(RunDecision::Work) => {
            request.warn_if_volatile(&job.client, "the record of this run");
            return work::work(args, job, ticket, record).await;
        }
        Ok(RunDecision::Skip { label, is_peek }) => {
            let label = label.as_str();
            if records::outcome_of(label) == RunOutcome::Ok {
                notices::skipped_success(&args.key, &run.id, label, request.is_quiet());
                Ok(())
            } else if is_peek && args.max_attempts.is_some() {
                // A peek has not asked for an attempt, so there may be one left.
                Err(waited_too_long(record, run.remember))
            } else {
                Err(notices::skipped_failure(&args.key, &run.id, label))
            }
        }
        Ok(RunDecision::TooLate { wrote_record }) => {
            if wrote_record {
                args.report_unfinished(ticket.run().expect("it has begun"), RunOutcome::Started);
            }
            Err(waited_too_long(record, run.remember))
        }
        Err(error) => Err(error.context(&format!("{record:?}"))),
    };
    let code = result.map_or_else(CliError::report, |()| 0);
    // If the release fails, the lease ends the grant.
    let _ = ticket.release().await;
    // A signal that came with the reply or after it decides the exit code, as one before it does.
    exit_with(job.signals.pending().map_or(code, Received::exit_code))
}

/// Waits for `future`. A signal ends the wait, and the call.
async fn unless_signalled<T>(
    job: &mut LockedJob<'_>,
    future: impl Future<Output = T>,
) -> Result<T, CliError> {
    tokio::select! {
        biased;
        output = future => Ok(output),
        signal = job.signals.next() => Err(CliError::silent(signal.exit_code())),
    }
}

/// Waits for the reply to the begin, and words its error. A signal ends the wait.
async fn begin(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    begun: impl Future<Output = Result<Begun, Error>>,
) -> Result<Begun, CliError> {
    let error = match unless_signalled(job, begun).await? {
        Ok(begun) => return Ok(begun),
        Err(error) => error,
    };
    let failure = diagnose(&args.connect, &job.client, &error).await;
    let (code, hint) = match error {
        Error::Forbidden => (
            failure.code(),
            ": the record is a lock on KEY@ID for --remember",
        ),
        Error::Busy => {
            let hint = ": this identity needs room for a second key, and KEY@ID must not be a lock";
            (failure.code(), hint)
        }
        Error::Unsupported if args.max_attempts > Some(1) => {
            (failure.code(), ", or leave out --max-attempts")
        }
        _ if error.is_lock_lost() => (EXIT_LEASE_OVER, ""),
        _ => (failure.code(), ""),
    };
    let message = format!("the command was not started: {failure}{hint}");
    Err(CliError::new(code, message))
}

fn waited_too_long(record: &str, remember: Duration) -> CliError {
    let message = format!(
        "the command was not started: this call has waited longer than --remember ({} s), so \
         {record:?} may have run and been forgotten meanwhile",
        remember.as_secs()
    );
    CliError::new(EXIT_NOT_ACQUIRED, message)
}
