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

mod args;
mod naming;
mod notices;
mod records;
mod work;
mod zone;

use std::time::{Duration, SystemTime};

use client::{Error, FOREVER, Once, RunDecision, RunOutcome};
use ticketing_server::schedule::NamedRun;
use tokio::time::sleep;

pub use self::args::OnceArgs;
use super::lock::{LockArgs, LockedJob, SharedInstant};
use super::lock_request::{LockRequestArgs, WaitStyle};
use crate::cli::diagnosis::diagnose;
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::{EXIT_LEASE_OVER, EXIT_NOT_ACQUIRED};
use crate::cli::runtime::block_on;
use crate::cli::signals::Received;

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
    run.check_remembered().map_err(CliError::usage)?;
    run.wait = args.wait.or(run.wait);
    args.common.names.check("the key", &args.key)?;
    args.common.names.check("--id", &run.id)?;
    block_on(run_once(args, &run, record_of(&run.id)?.as_str()))
}

async fn run_once(args: &OnceArgs, run: &NamedRun, record: &str) -> Result<(), CliError> {
    // An early call continues as if it had been made at its tick.
    let called = SharedInstant::now() + run.early;
    let request = LockRequestArgs::exclusive(run.wait.unwrap_or(FOREVER), args.common.clone());
    let lock = LockArgs::renewing(
        args.connect.clone(),
        request.clone(),
        args.stop.clone(),
        args.key.clone(),
        args.command.clone(),
    );
    let mut job = LockedJob::new(&lock)?;
    let result = match args.dry_run {
        true => dry_run(args, &mut job, &request, run, record).await,
        false => run_or_skip(args, &mut job, &request, run, record, called).await,
    };
    result.map_err(|error| job.note_ctrl_c(error))
}

async fn dry_run(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    request: &LockRequestArgs,
    run: &NamedRun,
    record: &str,
) -> Result<(), CliError> {
    job.check_locks(WaitStyle::Scheduled { record }).await?;
    let (client, key) = (
        job.client.clone(),
        args.key.parse().map_err(CliError::usage)?,
    );
    let once = args.describe(run, &request.label(std::process::id(), None));
    let checked = begin(args, job, client.check_run(key, once)).await;
    checked.map_err(|error| error.context(&format!("{record:?}")))?;
    job.end_dry_run(&format!("run {record}"))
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
async fn begin<T>(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    begun: impl Future<Output = Result<T, Error>>,
) -> Result<T, CliError> {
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
