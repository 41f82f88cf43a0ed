//! Lets the leader *name* the run of a cron schedule, so that all clients use the same parser. The
//! client sends the schedule and its own time, and the leader replies with the run's id, its tick,
//! and when the next run is due. This happens before the job's key is acquired.
//!
//! Handles: an outage that lasts past the next tick. The request carries the caller's clock from
//! the start of the call, so every retry names the same run. It changes nothing on the server.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use wire::{
    Attributes, CLAIM_BYTES, Claim, Envelope, Key, Label, Owner, Request, Run, RunKey, RunStep,
    StickyLease, Token, name,
};

use crate::api::acquire::{IMMEDIATE_TIMEOUT, invalid};
use crate::api::once::{RunId, moment_of, unix_seconds, wall_time};
use crate::api::run_log;
use crate::api::sticky::send_and_warn;
use crate::call::attempts::{BUSY_PAUSE_FIRST, BUSY_PAUSE_MAX};
use crate::call::carrier::Carrier as _;
use crate::clock::LONG_TIME;
use crate::connection::dispatcher::Dispatcher;
use crate::{Error, Once};

/// How long the request is retried if the caller has set no wait. No default record is shorter.
const NAMING_TIMEOUT: Duration = Duration::from_secs(5 * 60);

impl Once {
    /// Replaces a schedule by the id and the defaults of its current run. The request for them is
    /// retried for `timeout`, or by default for [`NAMING_TIMEOUT`]. Any other kind of run is
    /// returned unchanged.
    pub(super) async fn resolve_schedule(
        mut self,
        dispatcher: &Dispatcher,
        job: &Key,
        timeout: Option<Duration>,
    ) -> Result<Self, Error> {
        let RunId::Schedule { cron, tz } = &self.id else {
            return Ok(self);
        };
        let (now, started) = (SystemTime::now(), Instant::now());
        let key = self.check(job.clone())?.key;
        let mut question = Attributes::default().with(name::NOW, unix_seconds(now));
        if let Some(at) = self.at {
            question = question.with(name::AT, unix_seconds(at));
        }
        for (name, value) in [(name::SCHEDULE, cron), (name::TZ, tz)] {
            let pushed = question.push(name, value);
            pushed.map_err(|fault| invalid(format!("{name}: {fault}")))?;
        }
        let timeout = timeout.unwrap_or(NAMING_TIMEOUT).min(LONG_TIME);
        let answer = tokio::select! {
            biased;
            answer = ask_leader(dispatcher, &key, question, timeout) => answer?,
            never = run_log::warn_without_leader(dispatcher, &key) => match never {},
        };
        let due = answer.parse(name::DUE).and_then(wall_time);
        let remember = answer.parse(name::REMEMBER).map(Duration::from_secs);
        let ticks = answer.parse(name::TICK).zip(answer.parse(name::NEXT));
        let (Some(id), Some(due), Some(_), Some(ticks)) =
            (answer.get(name::ID), due, remember, ticks)
        else {
            return Err(Error::Protocol);
        };
        let tick = answer.parse(name::NOT_BEFORE).and_then(wall_time);
        self.not_before = tick.and_then(|tick| moment_of(tick, now, started));
        // The wait of an early call begins at its tick.
        let started = self.not_before.unwrap_or(started);
        let until_due = due.duration_since(tick.unwrap_or(now)).unwrap_or_default();
        let wait = self.wait.unwrap_or(until_due);
        self.id = RunId::Text(id.to_owned());
        self.remember = self.remember.or(remember);
        // A service may call its job late on purpose, so the library never reports a call as late,
        // and the leader does not warn of that. The command line names its runs itself, and does
        // report it.
        self = self.ticks(ticks, 0);
        self.due = self.due.or(Some(due));
        self.wait = Some(wait.saturating_sub(started.elapsed()));
        Ok(self)
    }
}

/// Sends the attributes in `question`, retries while the leader is busy, and returns the reply's
/// attributes. A `timeout` of 0 allows one try.
async fn ask_leader(
    dispatcher: &Dispatcher,
    key: &RunKey,
    question: Attributes,
    timeout: Duration,
) -> Result<Attributes, Error> {
    // The question travels in a begin under token 0, which no grant has. The other fields only have
    // to be valid.
    let run = Run {
        step: RunStep::Begin,
        remember: StickyLease::from_seconds(1).expect("it is in range"),
        owner: Owner::default(),
        token: Token::new(0),
        claim: Claim::new([1; CLAIM_BYTES]).expect("it is not zero"),
        key: key.clone(),
        label: Label::default(),
    };
    let request = Envelope::new(Request::Run(Box::new(run)), question);
    let (end, mut pause) = (Instant::now() + timeout, BUSY_PAUSE_FIRST);
    let deadline = if timeout.is_zero() {
        end + IMMEDIATE_TIMEOUT
    } else {
        end
    };
    loop {
        let permit = dispatcher.limits.admit_renewal()?;
        let answer = send_and_warn(
            dispatcher,
            key.job().clone(),
            request.clone(),
            deadline,
            permit,
        )
        .await;
        let next = Instant::now() + pause;
        match answer.map_err(Error::from) {
            // The next try needs time for its reply, too.
            Err(Error::Busy) if next + BUSY_PAUSE_FIRST < end => dispatcher.pause_until(next).await,
            answer => return Ok(answer?.attributes),
        }
        pause = (pause * 2).min(BUSY_PAUSE_MAX);
    }
}
