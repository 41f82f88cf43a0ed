//! Works out which run of a cron schedule a call belongs to, for clients that do not parse
//! schedules themselves.
//!
//! Such a request is called a *naming*. For example, a client sends `0 3 * * *`, its time zone and
//! its current time, which is 09:00. The reply names the run of 03:00 that day. The time at which a
//! run is scheduled, here 03:00, is its *tick*.
//!
//! Evaluating a schedule can be slow, so the driver queues namings here.
//!
//! | problem | solution |
//! |---|---|
//! | evaluation can block: a schedule that never fires takes a long search, and time zones are read from disk | evaluate on another thread, one request at a time |
//! | a flood of requests | queue at most [`NAMINGS_MAX`] for each identity |
//! | one identity's flood delays the jobs of others | identities take turns |
//! | a closed session's requests could delay others for minutes | drop them ([`Namings::remove`]) |

use std::collections::VecDeque;
use std::time::{Duration, UNIX_EPOCH};

use engine::coordinator::{AttributeRefusal, Event, Naming, SessionId};
use support::machine::spawn_blocking;
use tokio::task::JoinHandle;
use wire::{Attributes, Envelope, Reply, name};

use crate::schedule::{NamedRun, ScheduleError, zone};

/// The maximum number of waiting requests of one identity.
const NAMINGS_MAX: usize = 1_024;

/// The maximum for all identities together. A request uses up to 1.5 KiB.
const ALL_NAMINGS_MAX: usize = 4 * NAMINGS_MAX;

/// The attributes that describe the run, or the reason why the request is refused.
type Answer = Result<Attributes, AttributeRefusal>;

/// The naming requests that are queued or being evaluated.
#[derive(Default)]
pub(super) struct Namings {
    /// One queue for each identity, in round-robin order. No queue is empty.
    queues: VecDeque<VecDeque<Naming>>,
    /// The request that is being evaluated, and the task that does it.
    running: Option<(Naming, JoinHandle<Answer>)>,
}

impl Namings {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none() && self.queues.is_empty()
    }

    /// Queues a request, or returns the event that refuses it.
    pub(super) fn add(&mut self, naming: Naming) -> Option<Event> {
        let has_room = self.queues.iter().map(VecDeque::len).sum::<usize>() < ALL_NAMINGS_MAX;
        let mut queues = self.queues.iter_mut();
        match queues.find(|queue| queue[0].identity == naming.identity) {
            Some(queue) if has_room && queue.len() < NAMINGS_MAX => queue.push_back(naming),
            None if has_room => self.queues.push_back([naming].into()),
            _ => return Some(Event::Named(naming.session, naming.busy())),
        }
        None
    }

    /// Drops the queued requests of a closed session.
    pub(super) fn remove(&mut self, session: SessionId) {
        self.queues.retain_mut(|queue| {
            queue.retain(|naming| naming.session != session);
            !queue.is_empty()
        });
    }

    /// Waits for the next reply. Must not be called while idle. It is cancel-safe, because the
    /// running task is stored in `self`.
    pub(super) async fn next(&mut self) -> (SessionId, Envelope<Reply>) {
        let (naming, task) = self.running.get_or_insert_with(|| {
            let mut queue = self.queues.pop_front().expect("it is not idle");
            let naming = queue.pop_front().expect("no queue is empty");
            // Send the identity to the back of the line, if it has more requests.
            self.queues.extend((!queue.is_empty()).then_some(queue));
            (naming.clone(), spawn_blocking(move || answer(&naming)))
        });
        // The task fails only if it panics or is cancelled. In that case refuse only this request,
        // as one whose schedule cannot be evaluated.
        let failed = |_| {
            Err(AttributeRefusal::bad(
                name::SCHEDULE,
                "it cannot be evaluated",
            ))
        };
        let answer = task.await.unwrap_or_else(failed);
        let named = (naming.session, naming.reply(answer));
        self.running = None;
        named
    }
}

/// Evaluates one request. This may block.
fn answer(naming: &Naming) -> Answer {
    let call = &naming.call;
    let invalid = |error: ScheduleError| AttributeRefusal::bad(name::SCHEDULE, error);
    let schedule = call.schedule.parse().map_err(invalid)?;
    let zone = zone(&call.tz).map_err(|error| AttributeRefusal::bad(name::TZ, error))?;
    let time = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
    let run = NamedRun::of_schedule(&schedule, &zone, time(call.now), call.at.map(time));
    let run = run.map_err(invalid)?;
    // Refuse a run so old that its record may have expired, because the job could run twice.
    run.check_remembered().map_err(invalid)?;
    let mut named = Attributes::default()
        .with(name::ID, run.id)
        .with(name::REMEMBER, run.remember.as_secs())
        .with(name::DUE, run.due.expect("the next tick is after 1970"));
    if let Some((tick, next)) = run.ticks {
        named = named.with(name::TICK, tick).with(name::NEXT, next);
    }
    // Report how many seconds after the tick the call came. A client may send that number back when
    // it begins the run, so that the leader can warn it if such a late call is skipped.
    if run.late > 0 {
        named = named.with(name::LATE, run.late);
    }
    // A call that comes just before a tick belongs to that tick's run, but the job must not start
    // early. So `not_before` tells the caller to sleep until the tick. The server could delay its
    // reply instead, but clients would mistake the delay for an outage.
    Ok(match run.early.as_secs() {
        0 => named,
        early => named.with(name::NOT_BEFORE, call.now + early),
    })
}
