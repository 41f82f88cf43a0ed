//! Numbered clients that take permits and run jobs, and the scripts in `testscripts/runners`.
//!
//! - `permit KEY by=N limit=N [attempt=N]`, `drop KEY by=N`: client N acquires for 100 s; releases
//! - `begin JOB@ID by=N [max=N] [due=T]`: acquires the key unless it holds it, and begins; with
//!   `max` it writes the record first. A client that skips releases the key
//! - `finish JOB@ID by=N OUTCOME [retry]`
//! - from version 5, a begin takes `tick=T`, whose next is `due`, or `peek=1`; a finish `exit=N`
//! - `forget JOB@ID`, `retire JOB`, `jobs`, `slots`
//! - `version N`, `switch`: the format version of the following entries; the switch to it, or to 4
//!
//! Every command takes `at=T`, in seconds of both cluster time and wall time. A step with `level=3`
//! has no attributes. The grace is 5 s. After each command the table goes through a snapshot.

use std::collections::BTreeMap;
use std::error::Error;

use goldenscript::{Context, Runner};
use wire::{Lease, RunOutcome, RunStep, Token};

use crate::lock_table::{
    ACTIVE_KEYS_MAX, Attempt, Batch, Change, Command, Due, DueChange, ListedJob, LockTable,
    Outcome, Refusal, RunCommand, RunDetails, RunExtras, Stamp, Tick, Verdict, WallTime,
};
use crate::testscripts::{applicant, claim, play, time};

pub(super) struct Runners {
    pub(super) table: LockTable,
    pub(super) seconds: u64,
    pub(super) version: u8,
    /// For the next step only.
    pub(super) extras: RunExtras,
    /// The newest grant of each client.
    tokens: BTreeMap<u64, Token>,
}

impl Runners {
    pub(super) fn new() -> Self {
        Self {
            table: LockTable::new(ACTIVE_KEYS_MAX),
            seconds: 0,
            version: 4,
            extras: RunExtras::default(),
            tokens: BTreeMap::new(),
        }
    }

    fn apply(&mut self, command: Option<Command>) -> Option<Outcome> {
        let batch = Batch {
            origin: 1,
            sequence: 1,
            stamp: Stamp(self.seconds * 1_000_000_000),
            commands: Vec::from_iter(command),
        };
        self.table.apply_in(self.version, &batch).outcomes.pop()
    }

    /// Returns the slot of the grant, as text.
    fn permit(&mut self, key: &str, by: u64, attempt: u32, limit: u16) -> String {
        let acquire = Command::AcquireAs {
            key: key.parse().unwrap(),
            lease: Lease::from_seconds(100).unwrap(),
            applicant: applicant(by, attempt, limit, &format!("host{by}")),
            hold_seconds_max: None,
        };
        let Some(Outcome::AcquiredAs(Attempt::Granted(grant), _, slot)) = self.apply(Some(acquire))
        else {
            return "refused".to_owned();
        };
        self.tokens.insert(by, grant.token);
        format!("slot {}", shown(slot))
    }

    pub(super) fn release(&mut self, key: &str, by: u64) {
        let (key, token, claim) = (key.parse().unwrap(), None, claim(by));
        self.apply(Some(Command::Withdraw { key, token, claim }));
    }

    pub(super) fn retire(&mut self, key: &str) -> bool {
        let key = key.parse().unwrap();
        self.apply(Some(Command::Retire { key })) == Some(Outcome::Retired(true))
    }

    /// Returns the details of a step of level 4.
    pub(super) fn details(&self, due: Option<u64>) -> RunDetails {
        let set = |at| {
            DueChange::Set(Due {
                at,
                grace_seconds: 5,
            })
        };
        RunDetails {
            at: Some(WallTime(self.seconds)),
            due: due.map(WallTime).map_or(DueChange::Keep, set),
            ..RunDetails::LEVEL_3
        }
    }

    /// Takes a step whose label ends with `tail`.
    pub(super) fn step(
        &mut self,
        step: RunStep,
        record: &str,
        by: u64,
        tail: &str,
        details: RunDetails,
    ) -> Result<Box<Change>, Refusal> {
        let (job, _) = record.rsplit_once('@').unwrap();
        if step != RunStep::Finish {
            self.permit(job, by, 1, 1);
        }
        let run = Box::new(RunCommand {
            step,
            job: job.parse().unwrap(),
            token: self.tokens[&by],
            claim: claim(by),
            identity: "all".to_owned(),
            record: record.parse().unwrap(),
            remember: 1_000_000.try_into().unwrap(),
            label: format!("host{by} {tail}").parse().unwrap(),
            hold_seconds_max: None,
        });
        let command = match self.version {
            ..4 => Command::Run(run),
            4 => Command::RunWith(run, details.into()),
            _ => {
                Command::RunWithExtras(run, details.into(), std::mem::take(&mut self.extras).into())
            }
        };
        let Some(Outcome::Changed(change)) = self.apply(Some(command)) else {
            panic!("it is no outcome of a step");
        };
        change.inspect(|change| {
            if step != RunStep::Finish && change.reserving.is_none() {
                self.release(job, by);
            }
        })
    }

    pub(super) fn jobs(&mut self, prefix: &str) -> Vec<ListedJob> {
        self.apply(None);
        self.table.jobs(prefix, self.table.now()).jobs
    }

    /// Replaces the table with what its snapshot decodes to.
    pub(super) fn restart(&mut self) {
        let decoded = LockTable::decode(&self.table.image().encode(self.version.max(4))).unwrap();
        assert_eq!(decoded.image(), self.table.image());
        assert_eq!(decoded.summary(), self.table.summary());
        self.table = decoded;
    }
}

impl Runner for Runners {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let [at, by, limit, attempt, max, due, level, tick, peek, exit] = [
            "at", "by", "limit", "attempt", "max", "due", "level", "tick", "peek", "exit",
        ]
        .map(|name| args.take_key(name).map(|text| text.parse::<u16>().unwrap()));
        self.seconds = at.map_or(self.seconds, u64::from);
        let (key, by) = (args.next_pos().unwrap_or(""), by.unwrap_or(1).into());
        let tail = args.next_pos().unwrap_or("started");
        let mut details = self.details(due.map(u64::from));
        (details.max_attempts, details.retry) = (max.unwrap_or(1), args.next_pos().is_some());
        // At level 4 the label has no outcome, which shows that the field decides.
        let label = if level.is_some() || self.version < 4 {
            details.due = DueChange::Remove;
            tail
        } else {
            details.outcome = RunOutcome::from_name(tail);
            "-"
        };
        args.reject_next()?;
        let wall = |seconds: u16| WallTime(seconds.into());
        self.extras = RunExtras {
            tick: tick.zip(due).map(|(at, next)| Tick {
                at: wall(at),
                next: wall(next),
            }),
            is_peek: peek.is_some(),
            reason: exit.map(|code| format!("exit {code}")),
        };
        let begin = max.map_or(RunStep::Begin, |_| RunStep::BeginAtMostOnce);
        let mut lines = Vec::new();
        match command.name.as_str() {
            "version" => self.version = key.parse()?,
            "switch" => self.table.switch_to(self.version.max(4)),
            "permit" => {
                lines.push(self.permit(key, by, attempt.unwrap_or(1).into(), limit.unwrap()))
            }
            "drop" => self.release(key, by),
            "begin" => lines.push(of_step(self.step(begin, key, by, label, details))),
            "finish" => lines.push(of_step(self.step(RunStep::Finish, key, by, label, details))),
            "forget" => {
                let (key, token) = (key.parse()?, None);
                let holder = Box::new(("once".parse()?, "all".to_owned()));
                self.apply(Some(Command::Unstick { key, token, holder }));
            }
            "retire" => lines.push(format!("retired {}", self.retire(key))),
            "jobs" => lines.extend(self.jobs(key).iter().map(|job| of_job(job, self.seconds))),
            "slots" => lines.extend(self.table.held().iter().map(|lock| {
                format!(
                    "{} {}: {}",
                    lock.key,
                    lock.applicant.label(),
                    shown(lock.slot)
                )
            })),
            unknown => return Err(format!("no such command: {unknown}").into()),
        }
        self.restart();
        Ok(lines.join("\n"))
    }
}

fn shown(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

fn of_step(result: Result<Box<Change>, Refusal>) -> String {
    let change = match result {
        Ok(change) => change,
        Err(refusal) => return format!("refused: {refusal:?}"),
    };
    let verdict = match change.verdict {
        Some(Verdict::Work {
            attempt,
            last_success,
        }) => format!(
            "work attempt={attempt} last_success={}",
            shown(last_success)
        ),
        Some(Verdict::Ended { outcome, attempt }) => format!("{outcome} attempt={attempt}"),
        Some(Verdict::Skip) => "skip".to_owned(),
        None if change.sticky.is_none() => "peeked".to_owned(),
        None => "repeated".to_owned(),
    };
    let record = change.sticky.and_then(|record| record.outcome());
    let misfit = change.misfit.map(|id| format!(" misfit={id}"));
    format!(
        "{verdict} record={}{}",
        shown(record),
        misfit.unwrap_or_default()
    )
}

fn of_job(listed: &ListedJob, seconds: u64) -> String {
    let (job, run) = (&listed.job, &listed.job.latest);
    let wall = |at: Option<WallTime>| shown(at.map(|at| at.0));
    format!(
        "{}@{} is {}: {} start={} for={} success={} due={} failing={}",
        job.key,
        run.id,
        listed.state(WallTime(seconds)).as_str(),
        run.runner,
        wall(run.started_at),
        shown(run.duration_nanos.or(listed.running_nanos).map(time)),
        shown(
            job.success
                .as_ref()
                .map(|run| format!("{}/{}", run.id, wall(run.at)))
        ),
        wall(job.due.map(|due| due.at)),
        match listed
            .failure_at(WallTime(seconds))
            .filter(|_| job.order.is_some())
        {
            Some(failure) => format!("{} ({})", failure.id, failure.reason),
            None => listed.is_failing().to_string(),
        },
    )
}

#[test]
fn a_reader_flags_a_tick_that_a_leader_with_a_wrong_clock_has_accepted() {
    const DAY: u64 = 86_400;
    let mut runners = Runners::new();
    runners.version = 5;
    runners.table.switch_to(5);
    let run_at = |runners: &mut Runners, day: u64| {
        let (at, next) = (WallTime(day * DAY), WallTime((day + 1) * DAY));
        (runners.seconds, runners.extras.tick) = (at.0, Some(Tick { at, next }));
        let (record, details) = (format!("j@{day}"), runners.details(Some(next.0)));
        for step in [RunStep::Begin, RunStep::Finish] {
            runners.step(step, &record, day, "ok", details).unwrap();
        }
        runners.jobs("j").remove(0)
    };
    let job = run_at(&mut runners, 200);
    let shown = |job: &ListedJob, now| {
        let failure = job.failure_at(WallTime(now));
        let state = job.state(WallTime(now)).as_str();
        format!("{state} {}", shown(failure.map(|it| it.reason)))
    };
    assert_eq!(shown(&job, 199 * DAY - 1), "failed tick in the future");
    assert_eq!(shown(&job, 199 * DAY), "ok -");
    // The next run repairs it.
    assert_eq!(shown(&run_at(&mut runners, 10), 10 * DAY), "ok -");
}

#[test]
fn every_script_plays_as_written() {
    play("runners", Runners::new);
}
