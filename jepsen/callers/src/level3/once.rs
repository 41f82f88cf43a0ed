//! Hosts that run two jobs in every period: one at least once, the other at most once.
//!
//! A host turns to the next period only when a call has run this one or found its record. So a host
//! that gets through all periods proves that each of them has a record.
//!
//! In the workload `finishes` the work fills most of each period, so that an outage meets a run in
//! progress. Its lease is long enough for the checker `late_finish`.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use checker::Error;
use checker::history::{EventKind, MS, OnceEvent, OnceStep, REMEMBER_SECONDS};
use client::{Client, Once, OnceOutcome, Ticket};
use tokio::time::{sleep, timeout};

use crate::worker::{Clients, Worker};

/// The length of a period, in milliseconds.
pub const PERIOD_MS: u64 = 1000;

/// How far each host's wall clock is behind, in milliseconds. Those that are close wait for each
/// other's runs, and the others come when the record is old.
pub const CLOCKS_BEHIND_MS: [u64; 5] = [20_000, 0, 0, 200, 3_000];

/// The length of an outage that outlasts the leases of `finishes`, in milliseconds.
pub const OUTAGE_MS: Range<u64> = 16_000..22_000;

/// The two jobs of a workload.
#[derive(Clone, Copy)]
struct Jobs {
    /// The keys of the job that runs at least once, and of the other.
    keys: [&'static str; 2],
    lease: Duration,
    /// The longest work, in milliseconds.
    work_ms_max: u64,
}

const BRIEF: Jobs = Jobs {
    keys: ["job", "job-at-most-once"],
    lease: Duration::from_secs(2),
    work_ms_max: 400,
};

const BUSY: Jobs = Jobs {
    keys: ["busy-job", "busy-job-at-most-once"],
    lease: Duration::from_secs(15),
    work_ms_max: 1_800,
};

/// Starts all hosts in one process, without a last period.
pub(crate) fn start(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for behind_ms in CLOCKS_BEHIND_MS {
        start_host(clients, &client, behind_ms, u64::MAX);
    }
    Ok(())
}

/// Starts two runners of each job of `finishes`.
pub(crate) fn start_finishes(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for at_most_once in [false, false, true, true] {
        clients.spawn(|worker| run(worker, client.clone(), BUSY, at_most_once, 0, u64::MAX));
    }
    Ok(())
}

/// Starts one host, which works from its current period until `periods` have passed.
pub fn start_host(clients: &mut Clients, client: &Client, behind_ms: u64, periods: u64) {
    for at_most_once in [false, true] {
        clients.spawn(|worker| {
            run(
                worker,
                client.clone(),
                BRIEF,
                at_most_once,
                behind_ms,
                periods,
            )
        });
    }
}

async fn run(
    mut worker: Worker,
    client: Client,
    jobs: Jobs,
    at_most_once: bool,
    behind_ms: u64,
    periods: u64,
) {
    let recorder = Arc::clone(&worker.setup.connector.recorder);
    let mut period = (recorder.now() / MS).saturating_sub(behind_ms) / PERIOD_MS;
    for count in 0_u64.. {
        let due_ms = period * PERIOD_MS + behind_ms;
        worker
            .pause(due_ms.saturating_sub(recorder.now() / MS))
            .await;
        if period >= periods || !worker.goes_on() {
            return;
        }
        let runner = format!("{}-{count}", worker.id);
        match call(&mut worker, &client, jobs, at_most_once, period, &runner).await {
            true => period += 1,
            false => worker.pause_for(10..200).await,
        }
    }
}

/// Makes one call, and cancels some. Returns true if the period has a record.
async fn call(
    worker: &mut Worker,
    client: &Client,
    jobs: Jobs,
    at_most_once: bool,
    period: u64,
    runner: &str,
) -> bool {
    let job = jobs.keys[usize::from(at_most_once)];
    let once = Once::per(Duration::from_millis(PERIOD_MS))
        .at(UNIX_EPOCH + Duration::from_millis(period * PERIOD_MS))
        .remember(Duration::from_secs(REMEMBER_SECONDS))
        .wait(Duration::from_secs(5))
        .lease(jobs.lease)
        .label(runner);
    let once = if at_most_once {
        once.at_most_once()
    } else {
        once
    };
    let work_time = Duration::from_millis(worker.random.u64(..jobs.work_ms_max));
    let patience = match worker.chance(10) {
        true => Duration::from_millis(worker.random.u64(..jobs.work_ms_max)),
        false => Duration::MAX,
    };
    let recorder = &worker.setup.connector.recorder;
    let note = |runner: &str, step| {
        let (job, runner) = (job.into(), runner.into());
        recorder.write(EventKind::Once(OnceEvent {
            job,
            at_most_once,
            period,
            runner,
            step,
        }));
    };
    let work = async |ticket: &Ticket| {
        let token = ticket.token().get();
        note(runner, OnceStep::Started { token });
        sleep(work_time).await;
        // The time is read before the ticket, so a process that is paused in between claims less.
        let now = recorder.now();
        let held_until = if ticket.remaining().is_zero() { 0 } else { now };
        note(runner, OnceStep::Worked { token, held_until });
        if !ticket.is_lost() {
            let lease_left = u64::try_from(ticket.remaining().as_nanos()).unwrap_or(u64::MAX);
            note(runner, OnceStep::Finishing { lease_left });
        }
        Ok::<(), client::Error>(())
    };
    recorder.write(EventKind::Unlisted);
    match timeout(patience, client.once(job, once, work)).await {
        Ok(Ok(OnceOutcome::Ran(()))) => note(runner, OnceStep::Recorded { is_finished: true }),
        Ok(Ok(OnceOutcome::Skipped(label))) => {
            let (runner, outcome) = label.as_str().split_once(' ').unwrap_or_default();
            note(
                runner,
                OnceStep::Recorded {
                    is_finished: outcome != "started",
                },
            );
        }
        Ok(Err(client::Error::NotRecorded(_))) => {
            note(runner, OnceStep::Unrecorded);
            return false;
        }
        Ok(Err(_)) | Err(_) => return false,
    }
    true
}
