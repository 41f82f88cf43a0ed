//! The coordinator: the leader's sessions, queues and unanswered requests. It takes [`Event`]s and
//! the time, and returns [`Effect`]s. It has no sockets, clock or randomness of its own.
//!
//! The lock table knows who holds each key, and the coordinator knows who is asking. The
//! coordinator keeps a *mirror* of the table's grants, which it updates from the outcomes in log
//! order. When the mirror shows that a key has room for the head of its queue, the key gets a
//! *turn*: the head will be proposed in one of the next batches. Those acquires, and all releases
//! and renewals, go to the table in batches ([`Coordinator::take_batch`]).
//!
//! The comments name some replies by their letters in the protocol: `T` is a timeout, `B` is busy,
//! `M` redirects to the leader, `L` announces the leader, and `E` is an error.
//!
//! # Why the answers are safe
//!
//! - **No grant, release or timeout comes from the mirror alone.** A leader may have been deposed
//!   without knowing it. So grants, renewals and releases are answered only from an applied batch.
//!   A timeout is sent only after the commit of a batch that was proposed after the acquire arrived
//!   (see `waiters`). A deposed leader cannot commit such a batch.
//! - **A reply that does come from the mirror promises no lock.** The reply to a watch is only
//!   advisory. An acquire may be refused from the mirror, for example because its holder name
//!   already has the key. The client then sends a request that the table decides (see `sticky`).
//! - **Busy replies and redirects are only about this process.** `B` reports one of its own limits,
//!   such as the active keys that it has admitted. `M` and `E` promise that none of the session's
//!   unanswered acquires was proposed here, or will be. The address in `L` and `M` is only a hint,
//!   and the node there answers for itself. The status, the metrics and the numbers of waiters are
//!   this process's view.
//! - **Every request is answered once.** An acquire stays in its key's queue from its arrival until
//!   its reply. A session that has closed gets no reply, and the coordinator releases any grant
//!   that is still made for it.
//! - **No waiter overtakes another, unless it is urgent.** Only the head of a queue is proposed,
//!   and only if it fits beside the holders and the acquires proposed before it.
//! - **No waiter is stranded.** While a key has a queue, one of three things is true: the head of
//!   the queue is proposed, the key has a turn, or the key is held. Whenever one of these ends, the
//!   coordinator checks the queue again. A lease expires only with a stamp, and
//!   [`Coordinator::wakeup`] makes sure that there is one.
//! - **A refusal is definitive.** When the epoch ends, a session with a proposed acquire is closed
//!   without a reply, because that acquire may still commit. The acquires of all other sessions
//!   were never proposed, and are dropped with the epoch, so they can be refused. A session that
//!   was refused once stays refused, even if this node serves again.
//! - **No command reaches the log before every node can read it.** The requests of a protocol level
//!   are refused until [`Event::FormatVersion`] reports the switch to its format. Before the first
//!   switch, acquires use the command of format version 1.
//! - **Everything is bounded.** Acquires are bounded by the limits in `admission`, releases and
//!   renewals by the lane, the coordinator's own releases by the number of grants, watches by their
//!   limits, and sessions by the listener. Anything that ends is removed at once, in O(log n).
//!
//! # The modules
//!
//! To follow a request, read `acquires` or `lane`, then `batches`, then `outcomes`.
//!
//! | module | contents |
//! |---|---|
//! | `event`, `step` | the inputs and outputs, and the context for handling one event |
//! | `serving` | all the state of one epoch |
//! | `sessions`, `waiters`, `keys` | the state of each session, unanswered acquire and key |
//! | `acquires`, `lane` | acquires, and releases and renewals, as they arrive |
//! | `batches`, `outcomes` | building a batch, and replying once it is applied |
//! | `options` | the attributes of a request |
//! | `admission`, `quotas` | the limits of the server, and of each identity |
//! | `cluster_clock` | the stamps of one epoch |
//! | `replacements` | when a retry may skip the queue |
//! | `sticky` | requests about sticky grants and runs, and their outcomes |
//! | `names` | acquires and releases by a name that may already hold the key |
//! | `jobs` | the attributes of a run's steps and replies; retiring a job |
//! | `run_warnings`, `slow_clock` | callers with a wrong clock or schedule |
//! | `naming` | requests that name a run by its schedule |
//! | `watches`, `watch_table`, `holder_lists` | requests that wait for a change of holders |
//! | `leader` | the leader's address, as sent to sessions |
//! | `inspection`, `queue_lengths`, `metrics` | reports for operators |
//!
//! The server's *driver* runs the coordinator. The driver also owns each session's outbox of
//! replies, the time limit for closing a session, and the lane's capacity.
//!
//! That capacity is a number of *places*. A session takes one place for each request that uses the
//! lane, and [`Effect::ReleaseSettled`] returns it.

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

/// The state machine that serves clients. Every node has one, and it refuses requests unless its
/// process has a leader epoch.
#[derive(Clone, Debug)]
pub struct Coordinator {
    limits: Limits,
    sessions: Sessions,
    leader: LeaderAddress,
    /// Every epoch up to and including this one has ended.
    revoked: LeaderEpoch,
    /// True once the process has begun to shut down. No further epoch begins.
    stopping: bool,
    /// True while the disk is full and most of the log's reserve is used up. Acquires are then
    /// refused.
    disk_low: bool,
    /// The highest protocol level that the log's format version can store. It never falls.
    level: Level,
    /// True after the log's switch to format version 5. That version adds three *extras* to the
    /// steps of a run: the time for which the run was scheduled, a flag that only checks for a
    /// record, and the reason for a failure. It has no protocol level of its own, so `level` does
    /// not show it.
    takes_extras: bool,
    /// The newest [`Event::WallClock`].
    unix_ms: u64,
    /// The number of the latest batch. It continues across epochs.
    sequence: u64,
    /// The state of the current epoch. `None` while this process does not serve.
    serving: Option<Serving>,
    /// The metrics between epochs. During an epoch, they are in `serving`.
    metrics: CoordinatorMetrics,
}

impl Coordinator {
    /// Returns a coordinator that does not serve yet. `own` is this node's client address, as
    /// configured. It is `None` in single mode, which never sends `L` or `M`.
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

    /// Handles an event, and appends the resulting effects to `effects`. `now` is the process's
    /// monotonic time in nanoseconds.
    pub fn handle(&mut self, now: u64, event: Event, effects: &mut Vec<Effect>) {
        if let Some(serving) = &mut self.serving {
            let mut step = Step {
                now,
                sessions: &mut self.sessions,
                effects,
            };
            // Replies to watches are limited to `BURST_BYTES` between two ticks, so that they
            // cannot delay renewals. A tick starts a new count.
            if let Event::Tick = event {
                serving.watch_bytes = 0;
            }
            // End expired waits first, or the event could give a key to one of those waiters.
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
                // The session has written a long reply to a watch, so its next watch may be
                // answered.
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
                    // If cluster time needs to move, let the next batch go out even if it is empty.
                    serving.stamp_due |= serving.stamp_due_at().is_some_and(|due| due <= now);
                }
            }
        }
    }

    /// Returns the next batch to propose, with at most `commands_max` commands, or `None` if none
    /// is needed. The batch is stamped at `now`, which must be read after the last event was
    /// handled.
    ///
    /// Propose each batch before taking the next, and never propose one twice. The argument that
    /// [no lease ends early](crate::applier) needs batches to enter the log in the order in which
    /// they were stamped, each in its own epoch.
    pub fn take_batch(&mut self, now: u64, commands_max: usize) -> Option<(LeaderEpoch, Batch)> {
        let serving = self.serving.as_mut()?;
        let (sequence, sessions) = (self.sequence + 1, &mut self.sessions);
        let taken = serving.take_batch(now, commands_max, sequence, sessions)?;
        self.sequence += 1;
        Some(taken)
    }

    /// Returns the number of batches of the current epoch that were taken and not applied yet.
    pub fn batches_in_flight(&self) -> usize {
        self.serving
            .as_ref()
            .map_or(0, |serving| serving.in_flight.len())
    }

    /// Returns the monotonic time at which to send the next [`Event::Tick`]. Call it again after
    /// every event and every batch.
    ///
    /// Once a tick has been handled, the same deadline is not returned again, so a caller that
    /// cannot take a batch yet does not spin. The exception is while [watches wait for their
    /// replies](Self::has_due_watches). The result is then 0, which asks for another tick at once.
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

    /// Returns true if the next tick will answer watches. The caller should let the sessions run
    /// before that tick. Watches are answered in bursts, and the pauses between bursts let renewals
    /// through.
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

    /// Begins an epoch, unless the process is stopping or the epoch has already ended. Consensus
    /// reports the start and the end of an epoch on separate channels, so the end can arrive first.
    fn activated(&mut self, now: u64, activation: Activation, effects: &mut Vec<Effect>) {
        let serving = self.serving.as_ref();
        let newest = serving.map_or(self.revoked, |serving| serving.epoch);
        if self.stopping || activation.epoch <= newest.max(self.revoked) {
            return;
        }
        // The previous epoch has ended, even if the status has not reported that yet.
        self.end_epoch(effects);
        let metrics = std::mem::take(&mut self.metrics);
        // Only a cluster has a log, so only its state survives a restart.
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

    /// Handles a new status. The new leader is stored before the epoch is ended, so that the
    /// refusals can redirect clients to it.
    fn status(&mut self, status: Status, effects: &mut Vec<Effect>) {
        self.disk_low = status.disk_low;
        self.leader.leadership = status.leadership;
        self.announce(effects);
        self.revoked = self.revoked.max(status.revoked);
        let serving = self.serving.as_ref();
        if serving.is_some_and(|serving| serving.epoch <= self.revoked) {
            self.end_epoch(effects);
            // The first `announce` could name only this node, which still served. Announce again,
            // now that the new leader can be named.
            self.announce(effects);
        }
    }

    /// Ends the current epoch, if there is one. Closes the sessions that have a proposed acquire,
    /// and refuses the unanswered requests of all others.
    ///
    /// A request in the lane, such as a release, may already be proposed, and may still commit.
    /// Refusing it is safe all the same, because the client can repeat it.
    fn end_epoch(&mut self, effects: &mut Vec<Effect>) {
        let Some(serving) = self.serving.take() else {
            return;
        };
        let refusal = self.refusal();
        // The closure returns false for each session that the coordinator is to forget.
        self.sessions.retain(|id, session| {
            // If an acquire was proposed, its outcome is unknown, so close the session without a
            // reply.
            if session.is_proposed() {
                effects.push(Effect::Close(id));
                return false;
            }
            let unanswered = session.unanswered();
            // A session without unanswered requests gets no refusal, so a later epoch may serve it.
            session.refused |= unanswered > 0;
            session.forget_requests();
            let refusals = repeat_n(Effect::Reply(id, refusal.clone().into()), unanswered);
            effects.extend(refusals);
            // If the session's input had already ended, these refusals were its last replies.
            let finish = session.finish(id);
            let goes_on = finish.is_none();
            effects.extend(finish);
            goes_on
        });
        // The requests in the lane will get no outcome here, so return their places.
        effects.extend(repeat_n(Effect::ReleaseSettled, serving.releases));
        self.metrics = serving.metrics;
    }

    /// Sends the leader's address to all sessions, if it has changed.
    fn announce(&mut self, effects: &mut Vec<Effect>) {
        let serves = self.is_active();
        self.leader.announce(serves, &self.sessions, effects);
    }

    /// Returns the redirect or the error for a request that this node does not serve.
    fn refusal(&self) -> Reply {
        self.leader.refusal(self.is_active(), self.stopping)
    }

    /// Raises the protocol level, and announces it to the sessions that have sent a hello.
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

    /// Handles the requests that need no epoch, and refuses those that cannot be served. Passes the
    /// rest to [`serve`](Self::serve).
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
            // The session has closed, or its input has ended. Drop the request.
            return effects.extend(settle(&request.message));
        };
        // A client asks for the server's protocol level with a *hello*. Until it has, it may use
        // only level 1.
        let offered = if session.greeted {
            self.level
        } else {
            Level::One
        };
        match &mut self.serving {
            // Every node answers a hello, even for a session that was refused.
            _ if matches!(request.message, Request::Hello) => {
                session.greeted = true;
                effects.push(Effect::Reply(id, Reply::Level(self.level).into()));
                return;
            }
            // The client was not offered this level, or the log cannot store it yet. Treat the
            // request like an unknown frame.
            _ if request.level() > offered => {
                self.input_ended(now, id, Some(Reason::BadOp), effects);
            }
            // A ping has no reply, so not even a follower refuses it.
            _ if matches!(request.message, Request::Ping) => {}
            Some(_) if !session.refused => return self.serve(now, id, arrived, request, effects),
            _ => {
                // This node does not serve, or has refused the session before. A refusal promises
                // that none of the session's unanswered acquires is granted. The client may already
                // have sent more requests, so mark the session to refuse those too.
                session.refused = true;
                let refusal = self.leader.refusal(is_active, self.stopping);
                effects.push(Effect::Reply(id, refusal.into()));
            }
        }
        effects.extend(settle(&request.message));
    }

    /// Checks a request's attributes, and passes it to its handler in the current epoch.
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
        // Single mode forgets everything in a restart, so it refuses runs and sticky locks unless
        // the operator has allowed them.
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
        // The three kinds of acquire continue below. Every other request returns from its arm.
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
            // A begin that carries a schedule starts no run. It only asks for the run's id.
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

    /// Handles the end of a session's input. `last` is the error to send before closing, if any.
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

/// Returns the effect that frees a request's place in the lane, if its session has taken one. Use
/// it for a request that is dropped or refused before it is queued.
fn settle(request: &Request) -> Option<Effect> {
    uses_release_lane(request).then_some(Effect::ReleaseSettled)
}
