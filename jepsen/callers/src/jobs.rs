//! Runners that bring their jobs into every state. Their wall clock is the time of the history.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use checker::Error;
use checker::history::{EventKind, JobEvent, JobStep, REMEMBER_SECONDS, S};
use client::{Client, Once, OnceOutcome, Ticket};
use tokio::time::{sleep, timeout};

use crate::worker::{Clients, Worker};

/// A key, whether its failures are retried, and its limit on attempts.
type Job = (&'static str, bool, Option<u16>);

const JOBS: [Job; 4] = [
    ("plain", false, None),
    ("retried", true, None),
    ("limited", false, Some(2)),
    ("limited-retried", true, Some(3)),
];

const PERIOD_SECONDS: u64 = 2;
const GRACE_SECONDS: u64 = 1;

/// The longest work, in milliseconds.
const WORK_MS_MAX: u64 = 300;

pub(crate) fn start(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for (phase, job) in (0..).zip(JOBS) {
        for _ in 0..2 {
            clients.spawn(|worker| run(worker, client.clone(), job, phase));
        }
    }
    Ok(())
}

async fn run(mut worker: Worker, client: Client, job: Job, phase: u64) {
    while worker.goes_on() {
        let id = worker.setup.connector.recorder.now() / S / PERIOD_SECONDS;
        // All runners miss the same two periods of six, so the job becomes overdue.
        if (id + phase) % 6 < 4 {
            call(&mut worker, &client, job, id).await;
        }
        worker.pause_for(10..800).await;
    }
}

async fn call(worker: &mut Worker, client: &Client, (job, retries, attempts_max): Job, id: u64) {
    let recorder = Arc::clone(&worker.setup.connector.recorder);
    let runner = format!("{}-{}", worker.id, recorder.now());
    let due_s = (id + 1) * PERIOD_SECONDS;
    let mut once = Once::id(id.to_string())
        .due(UNIX_EPOCH + Duration::from_secs(due_s))
        .grace(Duration::from_secs(GRACE_SECONDS))
        .remember(Duration::from_secs(REMEMBER_SECONDS))
        .wait(Duration::from_secs(5))
        .lease(Duration::from_secs(2))
        .label(&runner);
    if retries {
        once = once.retry_failed();
    }
    if let Some(limit) = attempts_max {
        once = once.max_attempts(limit);
    }
    let [work_time, patience] =
        [(); 2].map(|()| Duration::from_millis(worker.random.u64(..WORK_MS_MAX)));
    let patience = if worker.chance(40) {
        patience
    } else {
        Duration::MAX
    };
    let is_ok = worker.chance(40);
    let note = |runner: &str, step| {
        let (job, runner) = (job.into(), runner.into());
        recorder.write(EventKind::Job(JobEvent { job, runner, step }));
    };
    let work = async |ticket: &Ticket| {
        let run = ticket.run().expect("the work has a run");
        if let Some(attempt) = run.attempt {
            let last_success = run.last_success.as_ref().and_then(|id| id.parse().ok());
            let started = JobStep::Started {
                token: ticket.token().get(),
                attempt,
                last_success,
            };
            note(&runner, started);
        }
        sleep(work_time).await;
        // The time is read before the ticket, so a process that is paused in between claims less.
        let now = recorder.now();
        let held_until = if ticket.remaining().is_zero() { 0 } else { now };
        note(&runner, JobStep::Worked { is_ok, held_until });
        is_ok
            .then_some(())
            .ok_or(Box::<dyn std::error::Error + Send + Sync>::from(
                "it failed",
            ))
    };
    let called = JobStep::Called {
        id,
        late_s: due_s + GRACE_SECONDS,
        attempts_max,
    };
    note(&runner, called);
    recorder.write(EventKind::Unlisted);
    match timeout(patience, client.once(job, once, work)).await {
        Ok(Ok(OnceOutcome::Ran(()))) => note(&runner, JobStep::Confirmed),
        Ok(Ok(OnceOutcome::Skipped(label))) => {
            note(&runner, JobStep::Skipped);
            if let Some((other, "ok" | "failed")) = label.as_str().split_once(' ') {
                note(other, JobStep::Confirmed);
            }
        }
        Ok(Err(_)) | Err(_) => {}
    }
}
