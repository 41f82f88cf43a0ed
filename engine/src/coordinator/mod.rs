//! The coordinator: the leader's sessions, queues and unanswered requests, as plain data. Events
//! in, effects out, time passed in; no sockets, no clock, no randomness.
//!
//! The lock table says who holds what. The coordinator knows who *asks*: the sessions, the queues,
//! what is proposed and not applied yet. It mirrors the table from the outcomes that it is fed in
//! log order, queues by the mirror, and puts acquires whose turn has come, and all releases, to the
//! table in batches ([`Coordinator::take_batch`]).
//!
//! # Why the answers are safe
//!
//! - **The mirror alone answers nothing but a watch.** A leader may have been deposed without
//!   knowing. Grants, renewals and releases come from an applied batch and nowhere else,
//!   and a `T` follows a
//!   batch that was taken after the acquire had arrived (see `waiters`), so such a leader can't say
//!   them.
//! - **What is said at once is about this process.** `B` names a limit of its own (of the active
//!   keys it counts what it let in). `M` and `E` promise that nothing of the session was proposed
//!   here and nothing will be. The address in `L` and `M` is where to ask next, and the node there
//!   answers for itself; status, metrics and the numbers of waiters are one process's view, and say
//!   whose.
//! - **Every request is answered once.** An acquire is in its key's queue from its arrival until it
//!   is answered. A session that ended is not answered, and a grant that comes out for it is
//!   released by the coordinator itself.
//! - **No waiter overtakes another, unless it is urgent.** Only the first in a key's queue is asked
//!   for, and only if it fits beside the holders and those asked for before it.
//! - **No waiter is stranded.** While a key has a queue, the first is proposed, or an acquire for
//!   it is pending, or the key is held by the mirror; and whenever one of these ends, the next
//!   begins. A held key ends by a stamp at the latest, and [`Coordinator::wakeup`] sees to stamps.
//! - **A refusal is definitive.** When the epoch ends, a session of which an acquire was proposed
//!   is closed without a word, because the acquire may
//!   commit later. Of any other session nothing was proposed, and nothing ever will be: all that
//!   belonged to the epoch is dropped as a whole, and the session is marked. Every later
//!   request of a marked session is refused, too, even when this node serves again.
//! - **No command reaches the log before every node can read it.** Requests of a level are refused
//!   until [`Event::FormatVersion`] reports its format switch. Before the first, acquires make old
//!   commands.
//! - **Everything is bounded.** Acquires by their gates, releases and renewals by the lane whose
//!   places [`Effect::ReleaseSettled`] gives back, own releases by the number of grants, watches by
//!   their limits, sessions by the listener.
//!   What ends is taken out at once, in O(log n).
//!
//! # The modules
//!
//! | module | contents |
//! |---|---|
//! | `event` | what comes in and goes out |
//! | `sessions`, `waiters`, `keys` | one record for each session, unanswered acquire and key |
//! | `options` | the attributes of a request |
//! | `admission` | limits, and what counts against which |
//! | `quotas` | the same for each identity |
//! | `inspection` | holders and queues, for people |
//! | `cluster_clock` | the stamps of one epoch |
//! | `serving` | all of these for one epoch, and the requests that wait for a batch or an outcome |
//! | `acquires` or `lane`, then `batches`, `outcomes` | the three steps of a request through `serving` |
//! | `replacements` | when a repeated claim may pass the queue |
//! | `sticky` | requests about sticky grants and runs, and their outcomes |
//! | `names` | what a name's grant means for an acquire or a release under that name |
//! | `jobs` | the attributes of a run's steps and replies; retirement |
//! | `naming` | requests that name a run by its schedule |
//! | `watches`, `watch_table`, `holder_lists` | requests that wait for a change of holders |
//! | `leader` | the address that sessions are told |
//!
//! What is deliberately missing: the outboxes, the release lane and the bound on how long a
//! session may take to finish. They belong to the owner of the sockets.

mod acquires;
mod admission;
mod batches;
mod cluster_clock;
mod event;
mod holder_lists;
mod inspection;
mod jobs;
mod keys;
mod lane;
mod leader;
mod metrics;
mod names;
mod naming;
mod options;
mod outcomes;
mod queue_lengths;
mod quotas;
mod replacements;
mod run_warnings;
mod serving;
mod sessions;
mod slow_clock;
mod step;
mod sticky;
#[cfg(test)]
mod tests;
mod waiters;
mod watch_table;
mod watches;

use std::iter::repeat_n;
use std::sync::Arc;

use support::format_version::ORDERED_RUNS;
use wire::{Envelope, Key, Level, Reason, Reply, Request, Token};

use crate::feed::{Activation, LeaderEpoch, Status};
use crate::lock_table::{Applicant, Batch};

pub use admission::Limits;
pub use event::{Effect, Event, Naming, SessionId, uses_release_lane};
pub use holder_lists::is_long_list;
pub use inspection::{InspectedWaiter, Inspection};
pub use jobs::RETIREMENTS_MAX;
pub use metrics::{BusyByGate, ClosedGates, CoordinatorGauges, CoordinatorMetrics};
pub use options::{AttributeRefusal, ScheduledCall, clean_reason};
pub use quotas::QuotaUsage;
pub use run_warnings::LATE_CALL_HINT;

use acquires::Arrival;
use leader::LeaderAddress;
use options::Options;
use serving::Serving;
use sessions::{Input, Sessions};
use step::Step;

/// See the module's documentation.
#[derive(Clone, Debug)]
pub struct Coordinator {
    limits: Limits,
    sessions: Sessions,
    leader: LeaderAddress,
    /// Every epoch up to this one is over.
    revoked: LeaderEpoch,
    stopping: bool,
    disk_low: bool,
    /// The level whose commands the log takes. It never falls.
    level: Level,
    /// True after the switch to format version 5.
    takes_extras: bool,
    /// The newest [`Event::WallClock`].
    unix_ms: u64,
    /// The number of the newest batch; goes on from epoch to epoch.
    sequence: u64,
    /// There only while the coordinator is active.
    serving: Option<Serving>,
    /// The metrics so far, while there is no epoch that counts.
    metrics: CoordinatorMetrics,
}

impl Coordinator {
    /// A coordinator that does not serve yet. `own` is this node's client address, as configured;
    /// `None` in single mode, where no `L` and no `M` is ever said.
    pub fn new(own: Option<String>, limits: Limits) -> Self {
        Self {
            limits,
            sessions: Sessions::default(),
            leader: LeaderAddress::unknown(own),
            revoked: LeaderEpoch::default(),
            stopping: false,
            disk_low: false,
            level: Level::One,
            takes_extras: false,
            unix_ms: 0,
            sequence: 0,
            serving: None,
            metrics: CoordinatorMetrics::default(),
        }
    }

    /// Takes an event in at `now`, the process's monotonic time in nanoseconds, and adds what is to
    /// be done, in order, to `effects`.
    pub fn handle(&mut self, now: u64, event: Event, effects: &mut Vec<Effect>) {
        if let Some(serving) = &mut self.serving {
            let mut step = Step {
                now,
                sessions: &mut self.sessions,
                effects,
            };
            if let Event::Tick = event {
                serving.watch_bytes = 0;
            }
            serving.end_waits(&mut step);
            serving.answer_watches(&mut step);
        }
        match event {
            Event::Opened(session, requester) => {
                self.sessions.open(session, requester);
                self.leader.tell(self.is_active(), session, effects);
            }
            Event::IdentityChanged(session, requester) => {
                if let Some(session) = self.sessions.get_mut(session) {
                    session.requester = requester;
                }
            }
            Event::Request {
                session,
                arrived,
                request,
            } => self.request(now, session, arrived, request, effects),
            Event::WallClock(unix_ms) => self.unix_ms = unix_ms,
            Event::Named(session, reply) => {
                let mut step = Step {
                    now,
                    sessions: &mut self.sessions,
                    effects,
                };
                step.named(session, reply);
            }
            Event::FormatVersion(version) => {
                self.takes_extras |= version >= ORDERED_RUNS;
                self.raise_level(crate::level_of(version), effects);
            }
            Event::InputEnded { session, last } => self.input_ended(now, session, last, effects),
            Event::Silent(session) => {
                if let Some(serving) = &mut self.serving {
                    let mut step = Step {
                        now,
                        sessions: &mut self.sessions,
                        effects,
                    };
                    serving.drop_silent(session, &mut step);
                }
            }
            Event::ListWritten(id) => {
                if let Some(session) = self.sessions.get_mut(id) {
                    session.writes_list = false;
                }
                if let Some(serving) = &mut self.serving {
                    serving.watches.give_turn(id);
                }
            }
            Event::Closed(session) => self.closed(now, session, effects),
            Event::Undelivered { key, token } => {
                if let Some(serving) = &mut self.serving {
                    serving.give_back(&key, token);
                }
            }
            Event::ForcedRelease { key, token } => {
                if let Some(serving) = &mut self.serving {
                    serving.force_release(&key, token);
                }
            }
            Event::Retire(key) => {
                if let Some(serving) = &mut self.serving {
                    serving.retire(key);
                }
            }
            Event::Activated(activation) => self.activated(now, activation, effects),
            Event::Applied { epoch, applied } => {
                if let Some(serving) = &mut self.serving
                    && serving.epoch == epoch
                {
                    let mut step = Step {
                        now,
                        sessions: &mut self.sessions,
                        effects,
                    };
                    serving.applied(applied, &mut step);
                }
            }
            Event::Status(status) => self.status(status, effects),
            Event::Stopping => {
                self.stopping = true;
                self.end_epoch(effects);
                self.announce(effects);
            }
            Event::Tick => {
                if let Some(serving) = &mut self.serving {
                    serving.stamp_due |= serving.stamp_due_at().is_some_and(|due| due <= now);
                }
            }
        }
    }

    /// Takes the next batch to propose, with at most `commands_max` commands, stamped at `now`
    /// (read after the last event was taken in); `None` when there is nothing. Hand it over before
    /// the next one is taken, and never a second time: a batch under an old stamp would stretch the
    /// argument that stamps rest on.
    pub fn take_batch(&mut self, now: u64, commands_max: usize) -> Option<(LeaderEpoch, Batch)> {
        let serving = self.serving.as_mut()?;
        let (sequence, sessions) = (self.sequence + 1, &mut self.sessions);
        let taken = serving.take_batch(now, commands_max, sequence, sessions)?;
        self.sequence += 1;
        Some(taken)
    }

    /// Returns the number of batches that were taken and not applied yet; 0 after the end of an
    /// epoch.
    pub fn batches_in_flight(&self) -> usize {
        self.serving
            .as_ref()
            .map_or(0, |serving| serving.in_flight.len())
    }

    /// Returns when to send [`Event::Tick`] next, in the same time as `now`. Ask again after every
    /// event and every batch. A tick that came is not asked for again, so a caller that can't take
    /// a batch just then does not spin. Only [due watches](Self::has_due_watches) ask again.
    pub fn wakeup(&self) -> Option<u64> {
        let serving = self.serving.as_ref()?;
        let wakeups = [
            serving.waiters.next_deadline(),
            serving.watches.next_deadline(),
            serving.stamp_due_at(),
            self.has_due_watches().then_some(0),
        ];
        wakeups.into_iter().flatten().min()
    }

    /// Returns true if the next tick will answer watches. Let the sessions run before it: pausing
    /// between bursts of answers is what keeps them from delaying renewals.
    pub fn has_due_watches(&self) -> bool {
        let serving = self.serving.as_ref();
        serving.is_some_and(|serving| serving.watches.has_turns())
    }

    /// Returns the metrics since the process started.
    pub fn metrics(&self) -> &CoordinatorMetrics {
        self.serving
            .as_ref()
            .map_or(&self.metrics, |serving| &serving.metrics)
    }

    /// Returns the level of the protocol that this node offers.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns true while requests are served.
    pub fn is_active(&self) -> bool {
        self.serving.is_some()
    }

    /// Returns the number of the session's acquires that were queued behind others.
    pub fn waiters_of(&self, id: SessionId) -> usize {
        self.sessions.get(id).map_or(0, |session| session.queued)
    }

    /// Returns the holder of the grant `token` of `key`, and the first `queue_max` waiters at
    /// `now`. A coordinator that does not serve knows neither.
    pub fn inspect(&self, now: u64, key: &Key, token: Token, queue_max: usize) -> Inspection {
        let serving = self.serving.as_ref();
        let inspection = serving.map(|serving| serving.inspect(now, key, token, queue_max));
        inspection.unwrap_or_default()
    }

    /// Returns how much of its quota the identity with this name uses.
    pub fn usage(&self, name: &str) -> QuotaUsage {
        let serving = self.serving.as_ref();
        let usage = serving.map(|serving| serving.quotas.usage(name));
        usage.unwrap_or_default()
    }

    /// Returns the `count_max` keys with the most waiters, and the number of each.
    pub fn longest_queues(&self, count_max: usize) -> Vec<(Key, usize)> {
        let queues = self
            .serving
            .iter()
            .flat_map(|serving| serving.queue_lengths.longest());
        queues.take(count_max).collect()
    }

    /// Returns the size of everything that the coordinator keeps.
    pub fn gauges(&self) -> CoordinatorGauges {
        let mut gauges = self
            .serving
            .as_ref()
            .map(Serving::gauges)
            .unwrap_or_default();
        gauges.sessions = self.sessions.len();
        gauges.closed.disk = self.serving.is_some() && self.disk_low;
        gauges
    }

    /// Begins to serve, unless that is over already: a revocation comes on a way of its own and may
    /// be the faster one.
    fn activated(&mut self, now: u64, activation: Activation, effects: &mut Vec<Effect>) {
        let serving = self.serving.as_ref();
        let newest = serving.map_or(self.revoked, |serving| serving.epoch);
        if self.stopping || activation.epoch <= newest.max(self.revoked) {
            return;
        }
        // An epoch follows another one only when that one is over.
        self.end_epoch(effects);
        let metrics = std::mem::take(&mut self.metrics);
        let durable = self.leader.is_cluster();
        self.serving = Some(Serving::new(
            now,
            activation,
            self.level,
            self.limits,
            durable,
            metrics,
        ));
        self.announce(effects);
    }

    /// Takes the newest status. Who leads comes first, so that a session whose request is refused
    /// learns where to go.
    fn status(&mut self, status: Status, effects: &mut Vec<Effect>) {
        self.disk_low = status.disk_low;
        self.leader.leadership = status.leadership;
        self.announce(effects);
        self.revoked = self.revoked.max(status.revoked);
        let serving = self.serving.as_ref();
        if serving.is_some_and(|serving| serving.epoch <= self.revoked) {
            self.end_epoch(effects);
            self.announce(effects);
        }
    }

    /// Ends the epoch, if there is one. Where an acquire was proposed, only silence is true: its
    /// session is closed. All others are told, once for each request, that nothing of theirs was
    /// done. (A release may be done nevertheless; it is safe to ask for again.)
    fn end_epoch(&mut self, effects: &mut Vec<Effect>) {
        let Some(serving) = self.serving.take() else {
            return;
        };
        let refusal = self.refusal();
        self.sessions.retain(|id, session| {
            if session.is_proposed() {
                effects.push(Effect::Close(id));
                return false;
            }
            let unanswered = session.unanswered();
            session.refused |= unanswered > 0;
            session.forget_requests();
            let refusals = repeat_n(Effect::Reply(id, refusal.clone().into()), unanswered);
            effects.extend(refusals);
            let finish = session.finish(id);
            let goes_on = finish.is_none();
            effects.extend(finish);
            goes_on
        });
        effects.extend(repeat_n(Effect::ReleaseSettled, serving.releases));
        self.metrics = serving.metrics;
    }

    fn announce(&mut self, effects: &mut Vec<Effect>) {
        let serves = self.is_active();
        self.leader.announce(serves, &self.sessions, effects);
    }

    fn refusal(&self) -> Reply {
        self.leader.refusal(self.is_active(), self.stopping)
    }

    /// Offers a higher level from now on, and tells the sessions that have asked for one.
    fn raise_level(&mut self, level: Level, effects: &mut Vec<Effect>) {
        if level <= self.level {
            return;
        }
        self.level = level;
        if let Some(serving) = &mut self.serving {
            serving.raise_level(level);
        }
        let is_greeted = |id: &SessionId| self.sessions.get(*id).is_some_and(|open| open.greeted);
        let greeted = self.sessions.open_ids().filter(is_greeted);
        effects.extend(greeted.map(|id| Effect::Reply(id, Reply::Level(level).into())));
    }

    fn request(
        &mut self,
        now: u64,
        id: SessionId,
        arrived: u64,
        request: Envelope<Request>,
        effects: &mut Vec<Effect>,
    ) {
        let is_active = self.is_active();
        let Some(session) = self.sessions.asking(id) else {
            return effects.extend(settle(&request.message));
        };
        let offered = if session.greeted {
            self.level
        } else {
            Level::One
        };
        match &mut self.serving {
            // On any node, and without an effect on later requests.
            _ if matches!(request.message, Request::Hello) => {
                session.greeted = true;
                effects.push(Effect::Reply(id, Reply::Level(self.level).into()));
                return;
            }
            _ if request.level() > offered => {
                self.input_ended(now, id, Some(Reason::BadOp), effects);
            }
            // It has no reply, so not even a follower refuses it.
            _ if matches!(request.message, Request::Ping) => {}
            Some(_) if !session.refused => return self.serve(now, id, arrived, request, effects),
            _ => {
                session.refused = true;
                let refusal = self.leader.refusal(is_active, self.stopping);
                effects.push(Effect::Reply(id, refusal.into()));
            }
        }
        effects.extend(settle(&request.message));
    }

    /// Passes a request that may be made to the epoch.
    fn serve(
        &mut self,
        now: u64,
        id: SessionId,
        arrived: u64,
        request: Envelope<Request>,
        effects: &mut Vec<Effect>,
    ) {
        let serving = self.serving.as_mut().expect("the coordinator serves");
        let step = &mut Step {
            now,
            sessions: &mut self.sessions,
            effects,
        };
        let options = match serving.durable || self.limits.allows_volatile_state {
            true => Ok(()),
            false => options::check_volatile(&request.message),
        };
        let options = match options.and_then(|()| Options::of(&request, self.takes_extras)) {
            Ok(options) => options,
            Err(refusal) => {
                step.reply(id, refusal.reply_to(&request));
                return step.effects.extend(settle(&request.message));
            }
        };
        let flags = options.flags;
        let requester = &step.sessions.get(id).expect("it may ask").requester;
        let name = &requester.identity.name;
        let mut holder = None;
        let (applicant, wait, lease, owner, key) = match request.message {
            Request::Acquire(asked) => {
                let applicant = Applicant::exclusive(name);
                (applicant, asked.wait, asked.lease, asked.owner, asked.key)
            }
            Request::Claim(asked) => {
                let applicant = Applicant::claiming(name, &asked);
                (applicant, asked.wait, asked.lease, asked.owner, asked.key)
            }
            Request::Named(named) => {
                let asked = named.acquire;
                holder = Some(named.holder);
                let applicant = Applicant::claiming(name, &asked);
                (applicant, asked.wait, asked.lease, asked.owner, asked.key)
            }
            Request::Stick(stick) => return serving.stick(id, *stick, flags, step),
            Request::Unstick(unstick) => return serving.unstick(id, *unstick, step),
            Request::Run(run) => match options.scheduled {
                Some(call) => return serving.name_run(id, &run, *call, step),
                None => return serving.run(id, *run, &options, self.unix_ms, step),
            },
            Request::Release(release) => return serving.release(id, release, step),
            Request::Renew(renew) => return serving.renew(id, renew, step),
            Request::Withdraw(withdraw) => return serving.withdraw(id, withdraw, step),
            Request::Watch(watch) => return serving.watch(id, arrived, watch, step),
            Request::Hello | Request::Ping => unreachable!("they need no epoch"),
        };
        let arrival = Arrival {
            session: id,
            requester: Arc::clone(requester),
            arrived,
            wait,
            lease,
            owner,
            key,
            applicant: Arc::new(applicant),
            holder,
            flags,
        };
        serving.acquire(arrival, self.disk_low, step);
    }

    fn input_ended(
        &mut self,
        now: u64,
        id: SessionId,
        last: Option<Reason>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(session) = self.sessions.asking(id) else {
            return;
        };
        session.input = last.map_or(Input::Closed, Input::Malformed);
        let mut step = Step {
            now,
            sessions: &mut self.sessions,
            effects,
        };
        if let Some(serving) = &mut self.serving {
            serving.input_ended(id, &mut step);
        }
        step.finish_if_done(id);
    }

    fn closed(&mut self, now: u64, id: SessionId, effects: &mut Vec<Effect>) {
        let Some(session) = self.sessions.remove(id) else {
            return;
        };
        if let Some(serving) = &mut self.serving {
            let mut step = Step {
                now,
                sessions: &mut self.sessions,
                effects,
            };
            serving.closed(session, &mut step);
        }
    }
}

/// Returns the effect that frees the place of a request that does not enter the release lane.
fn settle(request: &Request) -> Option<Effect> {
    uses_release_lane(request).then_some(Effect::ReleaseSettled)
}
