//! Runners that bring their jobs into every state. They deliver the runs of a schedule late, twice
//! and out of order, and from clocks that are days apart.
//!
//! The schedule has a tick in every minute of [`wall_ms`]. A runner takes the key and begins the
//! run in two steps, as the command line does, so the history has the token of every begin.

use std::time::{Duration, UNIX_EPOCH};

use checker::Error;
use checker::history::{
    EventKind, JobCall, JobCaller, JobEvent, JobStep, REMEMBER_SECONDS, Recorder, wall_ms,
};
use client::{Client, Once, RunDecision, Ticket};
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

const GRACE_SECONDS: u64 = 30;
const DAY_MINUTES: u64 = 24 * 60;

/// How far a wrong clock is ahead. No run lasts until then, also not on the fast clock.
const AHEAD_MINUTES: u64 = 3 * DAY_MINUTES;

/// How far a wrong clock is behind. It never names a run whose record has expired.
const BEHIND_MINUTES: u64 = 30 * DAY_MINUTES;

/// Backfills and wrong clocks name the same run for so long, which repeats it and saves records.
const SAME_RUN_MINUTES: u64 = 5;

const LEASE: Duration = Duration::from_secs(2);
const WAIT: Duration = Duration::from_secs(5);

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
        let plan = JobCall {
            attempts_max: job.2,
            ..draw(&mut worker, phase)
        };
        let [work_time, patience] =
            [(); 2].map(|()| Duration::from_millis(worker.random.u64(..WORK_MS_MAX)));
        let patience = match worker.chance(25) {
            true => patience,
            false => Duration::MAX,
        };
        let is_ok = worker.chance(60);
        let recorder = &worker.setup.connector.recorder;
        let runner = Runner {
            label: format!("{}-{}", worker.id, recorder.now()),
            recorder,
            job,
            work_time,
            is_ok,
        };
        // The history has all that a call has learned before an error.
        let _ = timeout(patience, runner.call(&client, plan)).await;
        worker.pause_for(10..800).await;
    }
}

/// Chooses the next call of a job.
fn draw(worker: &mut Worker, phase: u64) -> JobCall {
    let now = wall_ms(worker.setup.connector.recorder.now()) / 60_000;
    // All runners miss the same two ticks of six, so the job is overdue while duplicates arrive.
    let newest = now - ((now + phase) % 6).saturating_sub(3);
    let rounded = |minute: u64| minute - minute % SAME_RUN_MINUTES;
    let lacks_tick = worker.chance(30);
    let scheduled = |minute: u64, clock: u64| {
        let (caller, due) = match lacks_tick {
            true => (JobCaller::WithoutTick, minute.max(clock) + 1),
            false => (JobCaller::Current, minute + 1),
        };
        JobCall {
            late_s: Some(due * 60 + GRACE_SECONDS),
            ..of_minute(minute, caller)
        }
    };
    let random = &mut worker.random;
    match random.u8(..100) {
        0..48 => scheduled(newest, now),
        48..70 => scheduled(newest - random.u64(1..6), now),
        70..75 => scheduled(rounded(now - BEHIND_MINUTES), now - BEHIND_MINUTES),
        // A clock that is up to two minutes ahead is believed.
        75 => scheduled(newest + random.u64(1..=2), now),
        76 => {
            // Real servers are far ahead of `wall_ms`. In the simulation it is the system's clock.
            let system = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 60;
            scheduled(rounded(system + AHEAD_MINUTES), system + AHEAD_MINUTES)
        }
        77..84 => of_minute(newest - random.u64(..3), JobCaller::ByHand),
        84..91 => of_minute(newest - random.u64(..6), JobCaller::Peek),
        _ => JobCall {
            id: format!("backfill-{}", rounded(now) + random.u64(..2)).into(),
            caller: JobCaller::ByHand,
            ..JobCall::default()
        },
    }
}

/// Returns a call of the run of a minute from 1970, without a due time.
fn of_minute(minute: u64, caller: JobCaller) -> JobCall {
    JobCall {
        id: schedule_id(minute).into(),
        caller,
        tick_s: Some(minute * 60),
        ..JobCall::default()
    }
}

/// Returns the id that a schedule gives to a minute from 1970, such as `2027-03-28T23:30Z`.
fn schedule_id(minute: u64) -> String {
    let (mut year, mut month, mut day) = (1970_u64, 1, minute / DAY_MINUTES);
    loop {
        let is_leap = year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 });
        let days = match month {
            2 => 28 + u64::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if day < days {
            let (day, hour, minute) = (day + 1, minute / 60 % 24, minute % 60);
            return format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}Z");
        }
        (year, month, day) = (year + month / 12, month % 12 + 1, day - days);
    }
}

/// One call, and the work that it does if it gets to.
struct Runner<'a> {
    recorder: &'a Recorder,
    job: Job,
    label: String,
    work_time: Duration,
    is_ok: bool,
}

impl Runner<'_> {
    async fn call(&self, client: &Client, plan: JobCall) -> Result<(), client::Error> {
        let (once, is_peek) = (self.once(&plan), plan.caller == JobCaller::Peek);
        self.note(&self.label, JobStep::Called(plan));
        self.recorder.write(EventKind::Unlisted);
        let acquire = client.lock(self.job.0, LEASE / 3).lease(LEASE).wait(WAIT);
        let acquire = acquire.label(self.label.as_str()).renew().retry();
        let mut ticket = acquire.await_answer().await?;
        let token = ticket.token().get();
        self.note(&self.label, JobStep::Granted { token });
        match ticket.begin_run_in_time(once, || is_peek).await?.decision {
            RunDecision::Work => return self.work(ticket).await,
            RunDecision::Skip { label, .. } => {
                self.note(&self.label, JobStep::Skipped);
                if let Some((other, "ok" | "failed")) = label.as_str().split_once(' ') {
                    self.note(other, JobStep::Confirmed);
                }
            }
            RunDecision::TooLate { .. } => {}
        }
        ticket.release().await.map(drop)
    }

    fn once(&self, plan: &JobCall) -> Once {
        let mut once = Once::id(plan.id.as_str())
            .remember(Duration::from_secs(REMEMBER_SECONDS))
            .label(&self.label);
        if let Some(late_s) = plan.late_s {
            let grace = Duration::from_secs(GRACE_SECONDS);
            let due = UNIX_EPOCH + Duration::from_secs(late_s) - grace;
            once = once.due(due).grace(grace);
        }
        if let (JobCaller::Current, Some(tick_s)) = (plan.caller, plan.tick_s) {
            once = once.ticks((tick_s, tick_s + 60), 0);
        }
        match plan.attempts_max {
            Some(limit) => once.max_attempts(limit),
            None => once,
        }
    }

    async fn work(&self, ticket: Ticket) -> Result<(), client::Error> {
        let run = ticket.run().expect("the work has a run");
        if let Some(attempt) = run.attempt {
            let started = JobStep::Started {
                attempt,
                last_success: run.last_success.as_deref().map(Into::into),
            };
            self.note(&self.label, started);
        }
        sleep(self.work_time).await;
        // The time is read before the ticket, so a process that is paused in between claims less.
        let (now, is_ok) = (self.recorder.now(), self.is_ok);
        let held_until = if ticket.remaining().is_zero() { 0 } else { now };
        self.note(&self.label, JobStep::Worked { is_ok, held_until });
        let (_, retries, _) = self.job;
        if retries && !is_ok {
            // Its result does not tell a recorded failure from a plain release.
            return ticket.fail_run("failed").await.map(drop);
        }
        ticket
            .finish_run(if is_ok { "ok" } else { "failed" })
            .await?;
        self.note(&self.label, JobStep::Confirmed);
        Ok(())
    }

    fn note(&self, runner: &str, step: JobStep) {
        let (job, runner) = (self.job.0.into(), runner.into());
        let event = JobEvent { job, runner, step };
        self.recorder.write(EventKind::Job(event));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_those_of_a_schedule() {
        // The numbers are those of `date +%s --date ID`.
        assert_eq!(schedule_id(951_827_640 / 60), "2000-02-29T12:34Z");
        assert_eq!(schedule_id(1_798_761_540 / 60), "2026-12-31T23:59Z");
        assert_eq!(schedule_id(4_107_542_400 / 60), "2100-03-01T00:00Z");
    }
}
