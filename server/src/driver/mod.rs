//! The task that runs the coordinator: it delivers events, carries out the coordinator's decisions,
//! and proposes its batches to the [`Consensus`].
//!
//! ```text
//!  sessions ──requests─►┌─────────────┐──Batch───► consensus: a cluster's log
//!  outboxes ◄──replies──│   driver    │◄──Applied─ or a single node's lock table
//!                       │ coordinator │◄──Status── who leads, what is revoked
//!                       └─────────────┘
//! ```
//!
//! # Rounds
//!
//! The task sleeps until there is an event, and then runs a *round*:
//!
//! 1. It collects the pending events, up to a limit, and passes them to the coordinator. The
//!    coordinator's replies go into each session's *outbox*, its queue of unwritten replies.
//! 2. It proposes batches, unless enough are in flight already. The module `pipeline` decides how
//!    many are enough.
//! 3. It wakes each session that has new replies, once.
//!
//! Besides the sessions, events come from two sources in the consensus. The *feed* delivers the
//! outcomes of applied batches, in log order. The *status* names the leader, and the newest leader
//! epoch that has ended. An epoch that has ended is called *revoked*.
//!
//! Requests that arrive while earlier batches are being synced go into the next batch, so batches
//! grow by themselves under load. No timer delays a batch, because tokio's timers are accurate only
//! to a millisecond. Timers only wake the task when a wait or a lease expires.
//!
//! # Why it is safe
//!
//! - *One task decides.* Every event reaches the coordinator through this task, and every reply
//!   leaves through it. So a session gets its replies in the order in which they were decided.
//! - *A round handles the feed, then the status, then the sessions.* Suppose that a grant is
//!   committed just before its epoch is revoked. The feed comes first, so the client still gets
//!   that grant. The status comes before the sessions, so no request reaches a coordinator whose
//!   epoch is known to be revoked.
//! - *The feed and the status may overtake each other,* because they are separate channels. Suppose
//!   that the revocation of epoch 3 arrives after the feed has started epoch 4. The revocation
//!   names epoch 3, so it cannot end epoch 4 by mistake.
//! - *A paused process* (SIGSTOP, an overloaded machine) may resume in this task, before any other
//!   task has checked that it still leads. So each round first calls [`Consensus::expire`], which
//!   revokes the epoch if the last contact with a quorum is too old.
//! - *Stamps are never too early.* The driver reads a batch's stamp after its last command has
//!   arrived, and never proposes a batch twice. So a lease never starts before its request was
//!   sent.
//! - *No grant is lost on its way to the client.* A grant that no client knows of would block its
//!   key until its lease expired. So the driver reports each undelivered grant to the coordinator,
//!   which releases it. A grant is undelivered if the outbox of a closing session rejects it, or if
//!   the session closes before it could write the grant.
//! - *The driver never blocks.* Adding to an outbox and proposing never wait, so sessions can wait
//!   for the driver without a deadlock. If unread replies use too much memory, the driver closes
//!   some of their sessions (see `stalls`).

mod inbox;
mod local_sessions;
mod metrics;
mod namings;
mod outbox;
mod outboxes;
mod pipeline;
mod queries;
mod recent_keys;
mod requesters;
mod stalls;
mod task;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::coordinator::{Coordinator, Effect, Event, Limits, SessionId, uses_release_lane};
use engine::history::Waited;
use engine::{Consensus, Feed};
use support::clock::Clock;
use support::machine;
use support::reloadable::Reloadable;
use support::timer::LazyTimer;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use wire::{Envelope, Level, Reason, Reply, Request};

use crate::history::History;
use crate::identities::Identities;
use namings::Namings;
use outboxes::Outboxes;
use pipeline::Pipeline;
use queries::{INSPECTED_WAITERS_MAX, INSPECTED_WAITERS_PER_KEY_MAX, QUERIES_MAX, Query};
use recent_keys::RecentKeys;
use requesters::Requesters;
use task::{QUIESCE_TIMEOUT, StopPhase};

pub(crate) use inbox::{DriverGone, Inbox, SessionMessage};
pub(crate) use local_sessions::LocalSessions;
pub use metrics::ReplyMetrics;
pub(crate) use outbox::{Outbox, OutboxContents, SHORT_REPLY_BYTES_MAX};
pub use queries::{DriverReport, KeyUsage, Queries};
pub use requesters::IdentityReport;
pub(crate) use requesters::ProvenClient;
pub(crate) use task::DriverTask;

/// The maximum number of commands in a batch. With the longest keys and labels, that is about 190
/// KB in the log.
const BATCH_COMMANDS_MAX: usize = 512;

/// The maximum number of messages from sessions that one round handles.
const MESSAGES_PER_ROUND_MAX: usize = 64;

/// Within a round, the driver proposes after this many requests, without waiting for the round to
/// end. The coordinator limits how many acquires may be waiting for a commit. Without these early
/// proposals, a burst could reach that limit before any of its acquires had been proposed.
const REQUESTS_PER_PROPOSAL: usize = BATCH_COMMANDS_MAX;

/// The maximum number of feed messages that a round handles before it continues with the sessions.
const FEEDS_PER_ROUND_MAX: usize = 64;

/// The capacity of the driver's inbox. When it is full, sessions wait.
const MESSAGES_MAX: usize = 1024;

/// The capacity of the lane: how many requests of holders the coordinator may have unfinished,
/// across all sessions (PROTOCOL.md, section 7). Despite the name, this covers not only releases,
/// but also renewals and the other requests that [`uses_release_lane`] lists.
pub(crate) const RELEASES_IN_FLIGHT_MAX: usize = 512;

/// The longest that the driver sleeps. Waking without an event is harmless.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// Starts the driver for the locks of `consensus`. `own` is this node's client address, or `None`
/// in single mode.
pub(crate) fn start(
    consensus: impl Consensus,
    own: Option<String>,
    limits: Limits,
    identities: Reloadable<Identities>,
    clock: Arc<dyn Clock>,
    history: Option<Arc<History>>,
) -> (Inbox, DriverTask) {
    let (message_sender, messages) = mpsc::channel(MESSAGES_MAX);
    let (query_sender, queries) = mpsc::channel(QUERIES_MAX);
    let (phase_sender, phase) = watch::channel(StopPhase::Serving);
    let (quiet_sender, quiet) = watch::channel(false);
    let (level_sender, level) = watch::channel(Level::One);
    let release_lane = Arc::new(Semaphore::new(RELEASES_IN_FLIGHT_MAX));
    let has_waiting_requests = Arc::default();
    let driver = Driver {
        coordinator: Coordinator::new(own, limits),
        clock: Arc::clone(&clock),
        consensus,
        release_lane: Arc::clone(&release_lane),
        has_waiting_requests: Arc::clone(&has_waiting_requests),
        outboxes: Outboxes::default(),
        namings: Namings::default(),
        pipeline: Pipeline::default(),
        requesters: Requesters::new(identities),
        metrics: ReplyMetrics::default(),
        recent_keys: RecentKeys::default(),
        phase: StopPhase::Serving,
        stopped: false,
        quiet: quiet_sender,
        level: level_sender,
        effects: Vec::new(),
        follow_ups: Vec::new(),
        history,
        waits: Vec::new(),
    };
    let task = machine::spawn_server_task(driver.run(messages, queries, phase));
    let inbox = Inbox {
        messages: message_sender,
        release_lane,
        clock,
        has_waiting_requests,
        level,
    };
    let task = DriverTask::new(phase_sender, quiet, Queries(query_sender), task);
    (inbox, task)
}

struct Driver<C> {
    coordinator: Coordinator,
    clock: Arc<dyn Clock>,
    consensus: C,
    /// The lane's permits. Sessions take them, and the driver returns them.
    release_lane: Arc<Semaphore>,
    has_waiting_requests: Arc<AtomicBool>,
    outboxes: Outboxes,
    /// Requests that ask which run of a cron schedule is current. Another thread evaluates them.
    namings: Namings,
    pipeline: Pipeline,
    /// The identity of each session.
    requesters: Requesters,
    metrics: ReplyMetrics,
    recent_keys: RecentKeys,
    /// How far a planned stop has progressed.
    phase: StopPhase,
    /// True once all sessions have been told to close. Any session that opens later is closed at
    /// once.
    stopped: bool,
    /// Set to true during a stop, once no batch is in flight or the wait for that has timed out.
    quiet: watch::Sender<bool>,
    /// Publishes the highest protocol level that this node offers.
    level: watch::Sender<Level>,
    /// Empty between events, and kept only to reuse its allocation.
    effects: Vec<Effect>,
    /// Events that arose while effects were carried out, and that the coordinator gets next. There
    /// are two kinds: a grant that an outbox rejected, and a request that `namings` had no room
    /// for.
    follow_ups: Vec<Event>,
    history: Option<Arc<History>>,
    /// The waiting times of the acquires that left their queues in this round, for the history.
    waits: Vec<Waited>,
}

/// The reason why the driver woke up.
enum Wake {
    Messages,
    Query(Query),
    /// A schedule has been evaluated, and this is the reply for the session that asked.
    Named(SessionId, Envelope<Reply>),
    Consensus,
    StopPhase,
    Timer,
}

impl<C: Consensus> Driver<C> {
    async fn run(
        mut self,
        mut inbox: mpsc::Receiver<SessionMessage>,
        mut queries: mpsc::Receiver<Query>,
        mut phase: watch::Receiver<StopPhase>,
    ) {
        let mut messages = Vec::with_capacity(MESSAGES_PER_ROUND_MAX);
        let mut timer = LazyTimer::new();
        // During a stop: the deadline for the batches that are still in flight.
        let mut quiesce_until = None;
        loop {
            let due = self.next_due(quiesce_until);
            let wake = tokio::select! {
                count = inbox.recv_many(&mut messages, MESSAGES_PER_ROUND_MAX) => match count {
                    // Every `Inbox` has been dropped, so no session is left.
                    0 => break,
                    _ => Wake::Messages,
                },
                () = self.consensus.news() => Wake::Consensus,
                Ok(()) = phase.changed() => Wake::StopPhase,
                Some(query) = queries.recv() => Wake::Query(query),
                (session, reply) = self.namings.next(), if !self.namings.is_idle() => {
                    Wake::Named(session, reply)
                }
                // One change of a key can leave many watches to answer, and the coordinator answers
                // only some in each round. If any are left, start the next round at once.
                () = std::future::ready(()), if self.coordinator.has_due_watches() => Wake::Timer,
                () = timer.wait(due), if due.is_some() => Wake::Timer,
            };
            // Whatever woke the task, include any messages that have arrived since.
            while messages.len() < MESSAGES_PER_ROUND_MAX
                && let Ok(message) = inbox.try_recv()
            {
                messages.push(message);
            }
            if let Wake::StopPhase = wake {
                self.phase = *phase.borrow_and_update();
                quiesce_until.get_or_insert_with(|| Instant::now() + QUIESCE_TIMEOUT);
            }
            self.round(wake, &mut messages);
            if self.coordinator.has_due_watches() {
                // Let the sessions write this burst of replies, and read renewals, before the next
                // burst.
                tokio::task::yield_now().await;
            }
            if self.phase > StopPhase::Serving {
                self.advance_stop(quiesce_until.is_some_and(|until| Instant::now() >= until));
            }
        }
    }

    /// Handles the pending events, proposes, and wakes the sessions that have new replies.
    fn round(&mut self, wake: Wake, messages: &mut Vec<SessionMessage>) {
        let mut now = self.clock.now();
        self.consensus.expire(now);
        // Read the status before the feed, but handle it after the feed. If the status revokes an
        // epoch, the batches that were applied before the revocation are already in the feed. So
        // their clients get replies before the coordinator learns that the epoch has ended.
        let status = self.consensus.status();
        for _ in 0..FEEDS_PER_ROUND_MAX {
            match self.consensus.feed() {
                Some(feed) => self.handle_feed(now, feed),
                None => break,
            }
        }
        if let Some(status) = status {
            self.handle(now, Event::Status(status));
        }
        // If the identities file has been reloaded, update each session's rights. This comes before
        // the requests, so that they are checked against the new rights.
        for event in self.requesters.follow_reload() {
            self.handle(now, event);
        }
        match wake {
            Wake::Query(query) => self.answer(now, query),
            Wake::Named(session, reply) => self.handle(now, Event::Named(session, reply)),
            _ => {}
        }
        let mut requests = 0;
        for message in messages.drain(..) {
            if let SessionMessage::Requests { requests: more, .. } = &message {
                requests += more.len();
            }
            self.handle_message(now, message);
            if requests >= REQUESTS_PER_PROPOSAL {
                requests = 0;
                self.propose();
                now = self.clock.now();
            }
        }
        // A wait or a lease is due to expire.
        if self.coordinator.wakeup().is_some_and(|at| at <= now) {
            self.handle(now, Event::Tick);
        }
        self.propose();
        // Give the acquires' waiting times to the history before any session is woken. A woken
        // client could release its grant at once, and the history's entry for that grant needs the
        // waiting time.
        match &self.history {
            Some(history) if !self.waits.is_empty() => history.waited(now, &mut self.waits),
            _ => self.waits.clear(),
        }
        self.wake_sessions();
    }

    /// Finishes a round: publishes whether any request is waiting, closes sessions whose unread
    /// replies use too much memory, and wakes those that have something to do.
    fn wake_sessions(&mut self) {
        let gauges = self.coordinator.gauges();
        let any_waits = gauges.waiters + gauges.watches > 0;
        self.has_waiting_requests
            .store(any_waits, Ordering::Relaxed);
        self.outboxes.cut_stalled();
        let waiters = |session| self.coordinator.waiters_of(session);
        self.outboxes.wake_changed(waiters);
    }

    fn handle_feed(&mut self, now: u64, feed: Feed) {
        let event = match feed {
            Feed::Activated(activation) => Event::Activated(activation),
            Feed::Applied { epoch, applied } => {
                self.pipeline.applied(now, applied.sequence);
                Event::Applied { epoch, applied }
            }
            Feed::FormatVersion(version) => {
                // A newer format version can enable a higher protocol level. The level never falls.
                let level = engine::level_of(version);
                self.level.send_modify(|known| *known = level.max(*known));
                Event::FormatVersion(version)
            }
        };
        self.handle(now, event);
    }

    /// Answers a query. The caller may have stopped waiting, which is not an error.
    fn answer(&mut self, now: u64, query: Query) {
        match query {
            Query::Report(answer) => {
                let report = DriverReport {
                    active: self.coordinator.is_active(),
                    gauges: self.coordinator.gauges(),
                    coordinator: self.coordinator.metrics().clone(),
                    replies: self.metrics.with(self.coordinator.metrics()),
                    level: self.coordinator.level(),
                    table: self.consensus.summary(now),
                    identities: self.requesters.report(&self.coordinator),
                };
                let _ = answer.send(report);
            }
            Query::Inspect { locks, answer } => {
                // `locks` has one item for each grant, and the grants of one key are adjacent.
                // Divide the answer's limit on waiters equally among the keys.
                let keys = locks.chunk_by(|a, b| a.key == b.key);
                let share = INSPECTED_WAITERS_MAX / keys.clone().count().max(1);
                let queue_max = share.min(INSPECTED_WAITERS_PER_KEY_MAX);
                let grants = keys.flat_map(|grants| grants.iter().enumerate());
                let inspections = grants.map(|(place, lock)| {
                    // The holders of one key share its queue, so list the queue only once.
                    let queue_max = if place == 0 { queue_max } else { 0 };
                    let token = lock.grant.token;
                    self.coordinator.inspect(now, &lock.key, token, queue_max)
                });
                let _ = answer.send(inspections.collect());
            }
            Query::KeyUsage { queues_max, answer } => {
                let _ = answer.send(KeyUsage {
                    recent: self.recent_keys.keys(),
                    longest_queues: self.coordinator.longest_queues(queues_max),
                });
            }
            Query::Locks {
                prefix,
                count_max,
                with_records,
                answer,
            } => queries::answer_later(
                answer,
                self.consensus.list(now, prefix, count_max, with_records),
            ),
            Query::Census(answer) => queries::answer_later(answer, self.consensus.census()),
            Query::Jobs(prefix, answer) => {
                queries::answer_later(answer, self.consensus.jobs(now, prefix));
            }
            Query::Retire(keys, answer) => {
                for key in keys {
                    self.handle(now, Event::Retire(key));
                }
                let _ = answer.send(());
            }
            Query::Release { key, token, answer } => {
                self.handle(now, Event::ForcedRelease { key, token });
                let _ = answer.send(());
            }
        }
    }

    fn handle_message(&mut self, now: u64, message: SessionMessage) {
        match message {
            SessionMessage::Opened {
                session,
                outbox,
                client,
            } => {
                self.outboxes.open(session, outbox);
                // A reload may have withdrawn the client's auth token since the handshake checked
                // it.
                let Some(requester) = self.requesters.open(session, client) else {
                    let withdrawn = Reply::Error(Reason::AuthFailed);
                    return self.outboxes.end(session, Some(withdrawn));
                };
                self.handle(now, Event::Opened(session, requester));
                // The driver has already closed all other sessions, so close this latecomer too.
                if self.stopped {
                    self.outboxes.refuse(session);
                }
            }
            SessionMessage::Requests {
                session,
                arrived,
                requests,
            } => {
                self.handle_requests(now, session, arrived, requests);
                let waiters = self.coordinator.waiters_of(session);
                // Let the session read more from its socket, if it was waiting for the driver to
                // catch up.
                self.outboxes.taken_in(session, waiters);
            }
            SessionMessage::InputEnded { session, last } => {
                self.handle(now, Event::InputEnded { session, last });
            }
            SessionMessage::Silent { session } => self.handle(now, Event::Silent(session)),
            SessionMessage::ListWritten { session } => {
                self.outboxes.list_written(session);
                self.handle(now, Event::ListWritten(session));
            }
            SessionMessage::Undelivered { key, token } => {
                self.handle(now, Event::Undelivered { key, token });
            }
            SessionMessage::Closed {
                session,
                undelivered,
            } => {
                self.outboxes.remove(session);
                self.requesters.remove(session);
                self.namings.remove(session);
                self.handle(now, Event::Closed(session));
                for (key, token) in undelivered {
                    self.handle(now, Event::Undelivered { key, token });
                }
            }
        }
    }

    fn handle_requests(
        &mut self,
        now: u64,
        session: SessionId,
        arrived: u64,
        requests: Vec<Envelope<Request>>,
    ) {
        // A session that has been told to close gets no more replies, so do not carry out its
        // requests either. Only return their permits.
        if !self.outboxes.is_served(session) {
            let in_lane = requests.iter().filter(|it| uses_release_lane(&it.message));
            self.release_lane.add_permits(in_lane.count());
            return;
        }
        for request in requests {
            // The coordinator reads no clock, so give it the wall time before each request about a
            // run. It uses that time to date the run, and to detect a run that is dated in the
            // future or a caller whose clock is wrong.
            if let Request::Run(_) = request.message {
                self.handle(now, Event::WallClock(self.clock.unix_ms()));
            }
            let event = Event::Request {
                session,
                arrived,
                request,
            };
            self.handle(now, event);
        }
    }

    /// Passes `event` to the coordinator and carries out the effects. If the effects cause further
    /// events, handles those in the same way.
    fn handle(&mut self, now: u64, event: Event) {
        self.coordinator.handle(now, event, &mut self.effects);
        self.carry_out_effects();
        while let Some(event) = self.follow_ups.pop() {
            self.coordinator.handle(now, event, &mut self.effects);
            self.carry_out_effects();
        }
    }

    fn carry_out_effects(&mut self) {
        let mut settled_releases = 0;
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Reply(session, reply) => {
                    self.metrics.count(&reply.message);
                    self.recent_keys.add(&reply.message);
                    if let Some((key, token)) = self.outboxes.reply(session, reply) {
                        self.follow_ups.push(Event::Undelivered { key, token });
                    }
                }
                Effect::Finish(session, last) => self.outboxes.end(session, last),
                Effect::Close(session) => {
                    // An acquire's outcome is unknown: another leader may still commit it. Neither
                    // a grant nor a refusal would be certain, so close without a reply.
                    self.metrics.indeterminate += 1;
                    self.outboxes.end(session, None);
                }
                // The coordinator has finished with a request of the lane, so its permit is free.
                Effect::ReleaseSettled => settled_releases += 1,
                Effect::Denied {
                    requester,
                    request,
                    key,
                    denial,
                } => self.requesters.denied(&requester, request, &key, denial),
                Effect::Expired {
                    key,
                    token,
                    holder,
                    applicant,
                    tenure,
                } => {
                    let (holder, tenure) = (holder.as_deref(), tenure.as_deref());
                    self.requesters
                        .expired(&key, token, holder, &applicant, tenure);
                }
                Effect::Name(naming) => self.follow_ups.extend(self.namings.add(*naming)),
                Effect::Waited(waited) => self.waits.push(waited),
            }
        }
        self.release_lane.add_permits(settled_releases);
    }

    /// Proposes batches until the pipeline is full or the coordinator has nothing to propose.
    fn propose(&mut self) {
        // A stopping server proposes nothing, so that the batches in flight can drain and no
        // request is left with an unknown outcome.
        while self.phase == StopPhase::Serving {
            // Read the clock again for each batch: its stamp must not be older than its commands.
            let (now, gauges) = (self.clock.now(), self.coordinator.gauges());
            let in_flight = gauges.batches_in_flight;
            if !self.pipeline.has_room(now, in_flight, gauges.pending) {
                break;
            }
            let Some((epoch, batch)) = self.coordinator.take_batch(now, BATCH_COMMANDS_MAX) else {
                break;
            };
            self.metrics
                .batch_commands
                .observe(batch.commands.len() as u64);
            self.pipeline.proposed(now, batch.sequence, in_flight);
            self.consensus.propose(epoch, batch);
            // Take an outcome from the feed, which may make room for another batch. In single mode
            // the batch above has already been applied. In a cluster, an earlier one may have been.
            if let Some(feed) = self.consensus.feed() {
                self.handle_feed(now, feed);
            }
        }
    }

    /// Continues a planned stop, once no batch is in flight or the wait for the batches has timed
    /// out. `over` is true if it has timed out.
    ///
    /// This sets `quiet`, for which [`DriverTask::quiesce`] is waiting. In the phase `Stopping`, it
    /// also refuses the remaining requests and closes the sessions.
    fn advance_stop(&mut self, over: bool) {
        if self.coordinator.batches_in_flight() > 0 && !over {
            return;
        }
        self.quiet
            .send_if_modified(|quiet| !std::mem::replace(quiet, true));
        if self.phase == StopPhase::Stopping && !self.stopped {
            self.stopped = true;
            self.handle(self.clock.now(), Event::Stopping);
            self.outboxes.refuse_all();
            self.wake_sessions();
        }
    }

    /// Returns when the driver must wake up even if no event arrives.
    fn next_due(&self, quiesce_until: Option<Instant>) -> Option<Instant> {
        let now = Instant::now();
        let tick = self.coordinator.wakeup().map(|at| {
            now + Duration::from_nanos(at.saturating_sub(self.clock.now())).min(SLEEP_MAX)
        });
        // Ignore a deadline that has passed, or the driver would never sleep again.
        let quiesced = quiesce_until.filter(|until| *until > now);
        tick.into_iter().chain(quiesced).min()
    }
}
