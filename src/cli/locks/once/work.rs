//! Runs the command of a run that has begun, and reports its outcome to the cluster.
//!
//! Handles: a command that ends during an outage. Its finish is sent until a leader answers, or a
//! signal ends that. The cluster refuses a finish whose grant has ended, so a late one is safe.
//!
//! Handles: a command that exits 0 while its work still runs, and is then killed. The run is
//! reported as failed. But some commands leave a helper behind on purpose, so the record is final.

use std::convert::Infallible;
use std::time::Duration;

use client::{Error, Key, RunOutcome, Ticket};
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::time::sleep;

use super::args::OnceArgs;
use super::notices;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::{EXIT_FAILURE, EXIT_LOCK_LOST, EXIT_SIGNAL, signal_code};
use crate::cli::locks::lock::{CommandEnd, Ending, LockedJob};
use crate::cli::locks::outage;
use crate::cli::signals::Received;

/// A command that dies of one of these was asked to stop. A service manager signals all processes
/// of a unit, so the command may be gone before this process gets its own signal.
const STOP_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::HUP];

/// The end of the label, and the job's reason, if processes outlasted a command that exited 0.
const LEFTOVERS_OUTCOME: &str = "leftover processes killed";

/// How long a finish is still tried after a signal. The work is done, and a deploy that stops this
/// host at that moment must not get it repeated, even during a failover.
const FINISH_GRACE: Duration = Duration::from_secs(5);

/// Returns the end of the record's label, or `None` if the command did not end by itself.
fn outcome(end: CommandEnd) -> Option<String> {
    let is_cause = |signal: &Signal| signal_code(signal.as_raw()) == end.code;
    match end.ending {
        _ if end.interruption.is_some() => None,
        Ending::NotStarted | Ending::Stopped => None,
        Ending::Exited if end.code == 0 && end.has_killed_leftovers => {
            Some(LEFTOVERS_OUTCOME.to_owned())
        }
        Ending::Exited if end.code == 0 => Some("ok".to_owned()),
        Ending::Exited => Some(format!("exit {}", end.code)),
        Ending::Signalled if STOP_SIGNALS.iter().any(is_cause) => None,
        Ending::Signalled => Some(format!("signal {}", end.code - EXIT_SIGNAL)),
    }
}

/// Runs the command of a run that has begun, and reports its end.
pub(super) async fn work(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    ticket: Ticket,
    record: &str,
) -> Result<(), CliError> {
    let run = ticket.run().expect("it has begun").clone();
    let variables = [
        ("TICKETING_RUN", Some(run.id.clone())),
        ("TICKETING_ATTEMPT", run.attempt.map(|it| it.to_string())),
        ("TICKETING_LAST_SUCCESS", run.last_success.clone()),
    ];
    let tickets = ticket.into();
    let end = job.run_command(&tickets, &variables).await;
    let end = end.inspect_err(|_| args.report_unfinished(&run, RunOutcome::Started))?;
    let ticket = tickets.into_iter().next().expect("there is one key");
    let (released, state) = match (outcome(end), end.failure_reason()) {
        (Some(outcome), _) if args.retry_failed && end.code != 0 => {
            (ticket.fail_run(&outcome).await, RunOutcome::Failed)
        }
        (Some(outcome), _) => return finish(args, job, ticket, record, &outcome, end.code).await,
        (None, Some(reason)) => (ticket.fail_run_because(reason).await, RunOutcome::Failed),
        (None, None) => (ticket.release().await, RunOutcome::Started),
    };
    let result = job.exit(end, &released);
    args.report_unfinished(&run, state);
    // A command that traps its signal may exit 0 with its work undone.
    let code = end.interruption.map_or(EXIT_FAILURE, Received::exit_code);
    result.and(exit_with(code))
}

/// Records the outcome of a command that ended with `code`, and releases the key.
async fn finish(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    ticket: Ticket,
    record: &str,
    outcome: &str,
    code: u8,
) -> Result<(), CliError> {
    let key = ticket.key().clone();
    let finished = async {
        match outcome {
            LEFTOVERS_OUTCOME => {
                ticket
                    .finish_run_as_failed(outcome, LEFTOVERS_OUTCOME)
                    .await
            }
            _ => ticket.finish_run(outcome).await,
        }
    };
    let failure = match await_leader(args, job, &key, code, finished).await {
        Ok(Ok(())) if outcome == LEFTOVERS_OUTCOME => {
            return Err(notices::counts_as_failed(record));
        }
        Ok(Ok(())) => return exit_with(code),
        Ok(Err(error)) => not_recorded(args, job, &error).await,
        Err(signal) => CliError::new(signal.exit_code(), "a signal ended the wait for a leader"),
    };
    let consequence = match args.at_most_once {
        true => "may stay recorded as started",
        false => "is not known to be recorded, and may run again",
    };
    complain!("the command ended with {code}, but {record:?} {consequence}: {failure}");
    // Sends the release that the failed finish has left in the background.
    tokio::select! {
        () = job.client.close() => {}
        _ = job.signals.next() => {}
    }
    Err(job.signals.note_ctrl_c(CliError::silent(failure.code())))
}

/// Waits for the reply to a finish, until [`FINISH_GRACE`] after a signal that asks to stop.
async fn await_leader(
    args: &OnceArgs,
    job: &mut LockedJob<'_>,
    key: &Key,
    code: u8,
    finish: impl Future<Output = Result<(), Error>>,
) -> Result<Result<(), Error>, Received> {
    let signalled = async {
        loop {
            let signal = job.signals.next().await;
            if signal.asks_to_stop() {
                sleep(FINISH_GRACE).await;
                return signal;
            }
        }
    };
    // Otherwise the wait looks like a command that hangs.
    let notice = async {
        sleep(outage::patience()).await;
        complain!("the command has ended with {code}: waiting for the cluster to record that");
        std::future::pending::<Infallible>().await
    };
    // A finish is never refused as busy.
    let (_, busy) = watch::channel(None);
    tokio::select! {
        biased;
        reply = finish => Ok(reply),
        signal = signalled => Err(signal),
        never = notice => match never {},
        never = outage::report(&args.connect, &job.client, key, busy) => match never {},
    }
}

async fn not_recorded(args: &OnceArgs, job: &LockedJob<'_>, error: &Error) -> CliError {
    let cause = match error {
        Error::NotRecorded(cause) => cause,
        other => other,
    };
    match cause.is_lock_lost() {
        true => CliError::new(EXIT_LOCK_LOST, cause.without_remedy()),
        false => CliError::unavailable(diagnose(&args.connect, &job.client, cause).await),
    }
}
