//! The dispatcher passes each call to the leader's session, or queues it until there is one. It is
//! the only state that callers and sessions share, and it also closes the client.
//!
//! Callers submit calls. Sessions report connections, disconnections and announcements of a leader,
//! which the dispatcher passes to [`Routes`]. After each such event, and at the end of a pause, its
//! own task ([`Dispatcher::run`]) tries the queued calls again. A call that is still queued at its
//! deadline fails.
//!
//! One mutex guards the routes and the queue. It is held for a few steps on plain data, and never
//! across an await. Dropping or failing a call can submit a release or a withdrawal, which takes
//! the mutex again. So no value whose drop does more than free memory is dropped under it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;
use wire::{Key, Owner, Token};

use crate::call::backlog::{Backlog, EndingClaim};
use crate::call::carrier::Carrier;
use crate::call::claim::BackgroundWithdrawal;
use crate::call::limits::{CallLimits, Permit};
use crate::call::request::{
    BackgroundRelease, Call, RELEASE_TIMEOUT, ReleaseCall, ReleaseCaller, ReleaseOutcome,
    Repeatable, RepeatableCall,
};
use crate::clock::{Clock, timeout_at};
use crate::connection::dial::Dialer;
use crate::connection::holdings::Holdings;
use crate::connection::lifecycle::{ClientPhase, Lifecycle};
use crate::connection::queue::CallQueue;
use crate::connection::routes::{Route, Routes, SessionMessage, SessionSender};
use crate::error::DisconnectReason;
use crate::{Error, Obstacle, logging};

/// The maximum time that closing waits for calls in flight.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after its deadline for which a caller outside the client's runtime still waits for the
/// client's tasks to end its call. If that runtime has a single thread, it may not be running.
const FOREIGN_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The precision of the deadlines of queued calls, and the interval at which a client that is being
/// closed checks whether its calls have ended.
const TICK: Duration = Duration::from_millis(5);

/// The settings of a client.
pub(crate) struct ClientSettings {
    pub(crate) dialer: Dialer,
    /// See [`ClientBuilder::probing`](crate::ClientBuilder::probing).
    pub(crate) probing: bool,
    /// True if a single server at one of the addresses is a mistake.
    pub(crate) requires_cluster: bool,
    /// The maximum number of announced leaders that are dialled besides the configured addresses.
    pub(crate) followed_max: usize,
    pub(crate) acquires_max: usize,
    pub(crate) clock: Clock,
    /// The source of the random part of the pauses between dials.
    pub(crate) random: fn() -> u32,
    /// The runtime of the client's tasks.
    pub(crate) runtime: Handle,
}

/// The state that all callers and connections of one client share.
pub(crate) struct Dispatcher {
    pub(crate) settings: ClientSettings,
    pub(crate) limits: CallLimits,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) holdings: Holdings,
    /// Completes with the warning that a restart of the server would forget sticky grants and runs.
    pub(crate) volatile_warning: std::sync::Once,
    /// The records of the last runs that got a warning, the newest first.
    pub(crate) warned_runs: Mutex<std::collections::VecDeque<wire::Key>>,
    state: Mutex<RoutesAndQueue>,
    pub(crate) lifecycle: Lifecycle,
    /// Wakes the dispatcher's own task.
    wake: Notify,
    /// Wakes the tasks that wait for a change of the routes or of the client's phase.
    changed: watch::Sender<()>,
    /// For each address: ends the pause before its next dial.
    dial_now: Vec<Notify>,
    /// Ends the long pauses before dials when a call comes.
    demand: Notify,
    next_owner: AtomicU64,
}

struct RoutesAndQueue {
    routes: Routes,
    queue: CallQueue<Call>,
    /// True once a node has accepted the credentials. Until then a refusal counts as a mistake in
    /// the settings, and fails the calls. Afterwards it counts as a rotation, which some calls wait
    /// out.
    was_accepted: bool,
}

impl Dispatcher {
    pub(crate) fn new(addresses: Vec<String>, settings: ClientSettings) -> Self {
        Self {
            limits: CallLimits::new(settings.acquires_max, settings.runtime.clone()),
            dial_now: (0..addresses.len() + settings.followed_max)
                .map(|_| Notify::new())
                .collect(),
            state: Mutex::new(RoutesAndQueue {
                routes: Routes::new(addresses).following(settings.followed_max),
                queue: CallQueue::default(),
                was_accepted: false,
            }),
            settings,
            lifecycle: Lifecycle::new(),
            backlog: Backlog::new(),
            holdings: Holdings::default(),
            volatile_warning: std::sync::Once::new(),
            warned_runs: Mutex::default(),
            demand: Notify::new(),
            wake: Notify::new(),
            changed: watch::Sender::new(()),
            next_owner: AtomicU64::new(1),
        }
    }

    #[cfg(test)]
    pub(crate) fn set_next_owner(&self, owner: u64) {
        self.next_owner.store(owner, Ordering::Relaxed);
    }

    /// Submits a request that is safe to repeat. [`Carrier::submit`] gives it its owner id.
    pub(crate) fn submit_repeatable(
        &self,
        key: Key,
        request: Repeatable,
        deadline: Instant,
        permit: Arc<Permit>,
    ) {
        self.submit(Call::Repeatable(RepeatableCall {
            owner: Owner::default(),
            key,
            request,
            deadline,
            sent: false,
            permit,
        }));
    }

    /// Releases a grant and returns the outcome.
    pub(crate) async fn release(
        &self,
        key: Key,
        token: Token,
        claim: Option<EndingClaim>,
        deadline: Instant,
        permit: Permit,
    ) -> Result<ReleaseOutcome, Error> {
        let (reply, answer) = oneshot::channel();
        self.submit(Call::Release(ReleaseCall {
            key,
            token,
            claim,
            owner: Owner::default(),
            deadline,
            sent: false,
            caller: Some(ReleaseCaller::new(reply)),
            _permit: permit,
        }));
        self.receive(answer, deadline).await
    }

    /// Returns whether any connection is open.
    pub(crate) fn is_connected(&self) -> bool {
        !self.is_closed() && self.state().routes.is_connected()
    }

    pub(crate) fn unlisted_leader(&self) -> Option<String> {
        self.state().routes.unlisted_leader().map(str::to_owned)
    }

    /// Returns once a call could be sent. Fails at the deadline, or earlier if waiting cannot help.
    pub(crate) async fn wait_ready(&self, deadline: Instant) -> Result<(), Error> {
        let mut changed = self.changed.subscribe();
        loop {
            if self.is_closing() {
                return Err(self.limits.closed_error());
            }
            let now = Instant::now();
            let until = match self.state().routes.choose(now) {
                Route::Session(_) => return Ok(()),
                Route::Unavailable(reason) => return Err(reason.into()),
                Route::Wait(until) => until,
            };
            if now >= deadline {
                let error = self.state().routes.unserved_error();
                // This logs a hint if a server accepted the connection and then stayed silent.
                self.settings.dialer.mute_address_for(&error);
                return Err(error);
            }
            let until = until.map_or(deadline, |until| until.min(deadline));
            let _ = timeout_at(&self.settings.runtime, until, changed.changed()).await;
        }
    }

    pub(crate) fn address(&self, index: usize) -> String {
        self.state().routes.address(index).to_owned()
    }

    /// Returns the address to dial. See [`Routes::begin_dial`].
    pub(crate) fn begin_dial(&self, index: usize) -> String {
        self.state().routes.begin_dial(index).to_owned()
    }

    /// See [`Routes::is_other_node`].
    pub(crate) fn is_other_node(&self, index: usize, address: &str) -> bool {
        self.state().routes.is_other_node(index, address)
    }

    /// Registers the new session of the node at `index`.
    pub(crate) fn connected(&self, index: usize, session: SessionSender) {
        let mut state = self.state();
        state.routes.connected(index, session, Instant::now());
        drop(state);
        self.notify();
    }

    /// Records that the session of the node at `index` has ended, or that its dial has failed.
    pub(crate) fn disconnected(&self, index: usize, reason: DisconnectReason) {
        let mut state = self.state();
        let before = state.routes.obstacle();
        state.routes.disconnected(index, reason, Instant::now());
        log_new_obstacle(state, before);
        self.notify();
    }

    /// Handles an announcement by the node at `from` that `address` leads.
    pub(crate) fn leader_announced(&self, from: usize, address: &str) {
        let mut state = self.state();
        let leader = state.routes.leader_announced(from, address, Instant::now());
        drop(state);
        self.dial_leader(leader, address);
    }

    /// Returns whether the node at `index` still names a former leader.
    pub(crate) fn is_outdated(&self, index: usize) -> bool {
        self.state().routes.is_outdated(index)
    }

    /// Handles a refusal in which the node at `from` redirects the client to `address`.
    pub(crate) fn moved(&self, from: usize, address: &str) {
        let mut state = self.state();
        let before = state.routes.obstacle();
        let leader = state.routes.moved(from, address, Instant::now());
        log_new_obstacle(state, before);
        self.dial_leader(leader, address);
    }

    /// Ends the pause before the next dial of `leader`, if the routes found one worth dialling, and
    /// wakes the tasks that wait for the routes.
    fn dial_leader(&self, leader: Option<usize>, address: &str) {
        if let Some(leader) = leader {
            logging::debug!(address, "leader");
            self.dial_now[leader].notify_one();
        }
        self.notify();
    }

    /// Records that a node has accepted the auth token.
    pub(crate) fn credentials_accepted(&self) {
        let mut state = self.state();
        state.was_accepted = true;
        state.routes.credentials_accepted();
    }

    /// Returns whether refused credentials have worked before, so that a rotation is likely.
    pub(crate) fn expects_new_credentials(&self) -> bool {
        let state = self.state();
        state.was_accepted && state.routes.refusal().is_some()
    }

    /// Returns whether a connected node is known to lead, or is a single server.
    pub(crate) fn has_leader(&self) -> bool {
        self.state().routes.has_leader()
    }

    /// Returns once [`Routes::has_leader`] is `expected`.
    pub(crate) async fn until_has_leader(&self, expected: bool) {
        let mut changed = self.changed.subscribe();
        while self.has_leader() != expected {
            // The sender lives as long as `self`.
            let _ = changed.changed().await;
        }
    }

    /// Returns the cause as an error, once the client has had no leader for `duration` without a
    /// break. It keeps waiting while a node seems to lead under another address than the configured
    /// one: see [`Routes::has_leader_by_alias`].
    pub(crate) async fn leaderless_for(&self, duration: Duration) -> Error {
        loop {
            self.until_has_leader(false).await;
            let (home, found) = (&self.settings.runtime, self.until_has_leader(true));
            let found = timeout_at(home, Instant::now() + duration, found).await;
            let routes = &self.state().routes;
            if found.is_none() && !routes.has_leader_by_alias(Instant::now()) {
                return routes.unserved_error();
            }
        }
    }

    /// Returns once the client needs more connections soon: it lacks the leader or a majority, and
    /// holds a grant or has a call in flight.
    pub(crate) async fn until_dial_is_urgent(&self) {
        let mut changed = self.changed.subscribe();
        while self.state().routes.is_well_connected() {
            // The sender lives as long as `self`.
            let _ = changed.changed().await;
        }
        // Subscribe before the check, so that no new call is missed. That also covers new grants,
        // because each begins with a call.
        let call = self.demand.notified();
        let has_calls = self.limits.has_calls() || self.backlog.has_requests_in_flight();
        if self.holdings.is_empty() && !has_calls {
            call.await;
        }
    }

    /// Records a node's reply that it knows no leader.
    pub(crate) fn no_leader_known(&self) {
        self.state().routes.no_leader_known();
    }

    /// Records the first reply from the lock table of the node at `index`, which shows that it
    /// leads.
    pub(crate) fn served(&self, index: usize) {
        self.state().routes.served(index);
        self.notify();
    }

    /// Wakes every task that may continue after a change of the routes or of the phase.
    fn notify(&self) {
        self.wake.notify_one();
        self.changed.send_replace(());
    }

    /// Returns once the node at `index` has been named as the leader, so that dialling it is
    /// worthwhile.
    pub(crate) async fn dial_requested(&self, index: usize) {
        self.dial_now[index].notified().await;
    }

    /// Begins to close the client, which then accepts no new acquire. [`Self::run`] does the rest.
    pub(crate) fn close(&self) {
        self.limits.close_acquires();
        self.lifecycle.advance(ClientPhase::Closing);
        self.notify();
    }

    /// Returns once the client is closed and its tasks have ended, or work only for running jobs.
    /// Waits for at most [`CLOSE_TIMEOUT`].
    pub(crate) async fn until_close_completes(&self) {
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        let ended = async {
            self.lifecycle.reached(ClientPhase::FinishingJobs).await;
            // A job may have ended since an earlier close, and its finish or its release may still
            // be in flight.
            while !self.is_closed() && !self.limits.is_idle() {
                timeout_at(&self.settings.runtime, Instant::now() + TICK, self.closed()).await;
            }
            if self.is_closed() {
                self.lifecycle.tasks_ended().await;
            }
        };
        let _ = timeout_at(&self.settings.runtime, deadline, ended).await;
    }

    /// Returns whether every call has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.lifecycle.phase() == ClientPhase::Closed
    }

    /// Returns once every call has ended.
    pub(crate) async fn closed(&self) {
        self.lifecycle.reached(ClientPhase::Closed).await;
    }

    /// The dispatcher's own task. While the client is open, it serves the queue and the *backlog*:
    /// the releases and withdrawals that got no reply in time, and are repeated. Then it closes the
    /// client: it ends the acquires, waits for the releases, serves any running jobs to their end,
    /// and ends everything else.
    pub(crate) async fn run(&self) {
        let closing = self.lifecycle.reached(ClientPhase::Closing);
        let backlog = self.backlog.drain(|unanswered, place| {
            let (token, claim) = (unanswered.token, unanswered.claim);
            let request = Repeatable::Backlogged { token, claim };
            self.submit_repeatable(
                unanswered.key,
                request,
                unanswered.deadline,
                Arc::new(place),
            );
        });
        tokio::select! {
            biased;
            () = closing => {}
            never = backlog => never,
            never = self.serve_queue() => never,
        }
        // Acquires end first. Their withdrawals, and the releases in flight, get time to finish.
        self.end_queued(
            || SessionMessage::Close,
            |call| matches!(call, Call::Acquire(_)),
        );
        self.finish_releases().await;
        // A job that has begun still needs its renewals and its finish, however long it takes.
        // `outlasts_close` selects those requests, and withdrawals.
        if self.lifecycle.has_jobs() {
            self.lifecycle.advance(ClientPhase::FinishingJobs);
            self.end_queued(
                || SessionMessage::KeepOnlyJobs,
                |call| matches!(call, Call::Repeatable(call) if !call.outlasts_close(&self.limits)),
            );
            tokio::select! {
                biased;
                () = self.lifecycle.jobs_ended() => {}
                never = self.serve_queue() => never,
            }
            self.finish_releases().await;
        }
        self.end_all();
    }

    /// Calls [`Self::tick`] whenever the routes or the queue have changed, or a timer is due.
    async fn serve_queue(&self) -> ! {
        loop {
            let now = Instant::now();
            let next = self.tick(now);
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = tokio::time::sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            }
        }
    }

    /// Serves the queue until the calls that closing waits for have ended, for at most
    /// [`CLOSE_TIMEOUT`].
    async fn finish_releases(&self) {
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while !self.limits.is_idle() && Instant::now() < deadline {
            self.tick(Instant::now());
            tokio::time::sleep(TICK).await;
        }
    }

    /// Ends all calls and sessions.
    pub(crate) fn end_all(&self) {
        self.limits.close();
        self.lifecycle.advance(ClientPhase::Closed);
        self.notify();
        // A session that connects after this sees that the client is closed.
        self.end_queued(|| SessionMessage::End, |_| true);
    }

    /// Fails the queued calls that `is_meant` selects, and sends `message` to every session, so
    /// that it ends such calls too.
    fn end_queued(&self, message: fn() -> SessionMessage, is_meant: impl Fn(&Call) -> bool) {
        let mut ended = Vec::new();
        {
            let mut state = self.state();
            state.routes.send_to_all(message);
            let mut queue = std::mem::take(&mut state.queue);
            while let Some(call) = queue.pop() {
                match is_meant(&call) {
                    true => ended.push(call),
                    false => state.queue.push(call),
                }
            }
        }
        for call in ended {
            fail(call, self.limits.closed_error());
        }
    }

    /// Sends the queued calls for which there is a connection, and ends those whose deadline has
    /// passed. Returns the time of the next tick.
    fn tick(&self, now: Instant) -> Option<Instant> {
        let mut failed = Vec::new();
        let next = {
            let mut state = self.state();
            while let Some(call) = state.queue.pop_expired(now) {
                // A call that was waiting out a refusal of the credentials reports that refusal.
                let refusal = state
                    .routes
                    .refusal()
                    .filter(|reason| state.keeps_waiting(&call, reason));
                let error = refusal.map_or_else(
                    || state.routes.unserved_error(),
                    |reason| reason.clone().into(),
                );
                failed.push((call, error));
            }
            let route_from = state.send_queued(now, &mut failed);
            let deadline = state.queue.next_deadline();
            // Deadlines that are close together share one tick.
            let deadline = deadline.map(|deadline| deadline.max(now + TICK));
            deadline.into_iter().chain(route_from).min()
        };
        for (call, error) in failed {
            fail(call, error);
        }
        next
    }

    fn state(&self) -> MutexGuard<'_, RoutesAndQueue> {
        // Every change under the lock is a single step, so the state is consistent after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Carrier for Dispatcher {
    fn limits(&self) -> &CallLimits {
        &self.limits
    }

    fn runtime(&self) -> &Handle {
        &self.settings.runtime
    }

    fn random(&self) -> u32 {
        (self.settings.random)()
    }

    fn next_owner(&self) -> Option<Owner> {
        let next = |owner: u64| owner.checked_add(1);
        #[allow(deprecated, reason = "the oldest supported Rust lacks `try_update`")]
        let taken = self
            .next_owner
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
        taken.ok().map(Owner)
    }

    async fn receive<T>(
        &self,
        answer: impl Future<Output = Result<Result<T, Error>, oneshot::error::RecvError>>,
        deadline: Instant,
    ) -> Result<T, Error> {
        let home = &self.settings.runtime;
        let answer = if Handle::try_current().is_ok_and(|current| current.id() == home.id()) {
            // The runtime that polls this also runs the client's tasks, and they keep the deadline.
            Some(answer.await)
        } else {
            timeout_at(home, deadline + FOREIGN_ANSWER_TIMEOUT, answer).await
        };
        answer
            .and_then(Result::ok)
            .unwrap_or(Err(Error::Indeterminate))
    }

    fn submit(&self, mut call: Call) {
        // Find the phase of closing from which this kind of call is refused. The requests of
        // running jobs and withdrawals (`outlasts_close`) are accepted for as long as releases. A
        // repeatable request or a release with a claim also gets a new *owner*, the id that its
        // reply repeats, because a former session may still get a reply under the old one.
        let (refused_from, owner) = match &mut call {
            Call::Acquire(_) => (ClientPhase::Closing, None),
            Call::Release(release) => (
                ClientPhase::Closed,
                release.claim.as_ref().and(Some(&mut release.owner)),
            ),
            Call::Repeatable(call) => match call.outlasts_close(&self.limits) {
                true => (ClientPhase::Closed, Some(&mut call.owner)),
                false => (ClientPhase::FinishingJobs, Some(&mut call.owner)),
            },
        };
        if let Some(owner) = owner {
            match self.next_owner() {
                Some(next) => *owner = next,
                None => return fail(call, Error::Closed),
            }
        }
        self.demand.notify_waiters();
        let (rejected, is_queue_empty) = {
            let mut state = self.state();
            // Check the cancellation and the phase under the lock. Whatever changes either takes
            // the lock afterwards to end the queued calls, so this call cannot be queued too late
            // for that, and wait for ever.
            let is_cancelled = matches!(&call, Call::Acquire(acquire) if acquire.is_cancelled());
            let rejected = if is_cancelled || self.lifecycle.phase() >= refused_from {
                Some((call, self.limits.closed_error()))
            } else if state.queue.is_empty() {
                state.send_or_queue(call, Instant::now())
            } else {
                // Calls that came earlier go first.
                state.queue.push(call);
                None
            };
            (rejected, state.queue.is_empty())
        };
        if !is_queue_empty {
            self.wake.notify_one();
        }
        if let Some((call, error)) = rejected {
            fail(call, error);
        }
    }

    async fn pause_until(&self, moment: Instant) {
        let closing = self.lifecycle.reached(ClientPhase::Closing);
        // Boxed, because few calls ever pause.
        Box::pin(timeout_at(&self.settings.runtime, moment, closing)).await;
    }

    fn cancel_acquire(&self, owner: Owner) {
        let queued = {
            let mut state = self.state();
            let queued = state.queue.remove(owner);
            if queued.is_none() {
                // The dispatcher does not track which session has a call.
                state.routes.send_to_all(|| SessionMessage::Cancel(owner));
            }
            queued
        };
        // Drop the call only after the lock is released.
        drop(queued);
    }

    fn is_closing(&self) -> bool {
        self.lifecycle.phase() >= ClientPhase::Closing
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.state().routes.obstacle()
    }
}

impl BackgroundRelease for Dispatcher {
    fn release_in_background(&self, key: Key, token: Token, claim: Option<EndingClaim>) {
        let Some(permit) = self.limits.admit_background_release() else {
            logging::warn!(%key, %token, "too many releases, this grant is left to its lease");
            return;
        };
        self.submit(Call::Release(ReleaseCall {
            key,
            token,
            claim,
            owner: Owner::default(),
            deadline: Instant::now() + RELEASE_TIMEOUT,
            sent: false,
            caller: None,
            _permit: permit,
        }));
    }
}

impl BackgroundWithdrawal for Dispatcher {
    fn withdraw_in_background(&self, key: Key, claim: EndingClaim) {
        let Some(permit) = self.limits.admit_background_release() else {
            logging::warn!(
                ?key,
                "too many withdrawals, a possible grant is left to its lease"
            );
            return;
        };
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        self.submit_repeatable(
            key,
            Repeatable::Withdraw { claim },
            deadline,
            Arc::new(permit),
        );
    }
}

impl RoutesAndQueue {
    /// Passes `call` to a session, or queues it. Returns it with its error if waiting cannot help.
    fn send_or_queue(&mut self, call: Call, now: Instant) -> Option<(Call, Error)> {
        match self.routes.choose(now) {
            Route::Session(session) => {
                let sent = session.send(SessionMessage::Call(call));
                // The session has just ended, and the call waits for the next one.
                if let Err(SendError(SessionMessage::Call(call))) = sent {
                    self.queue.push(call);
                }
                None
            }
            Route::Wait(_) => {
                self.queue.push(call);
                None
            }
            Route::Unavailable(reason) => {
                if !self.keeps_waiting(&call, &reason) {
                    return Some((call, reason.into()));
                }
                self.queue.push(call);
                None
            }
        }
    }

    /// Sends the queued calls, oldest first, for as long as there is a session. Adds those that
    /// cannot wait to `failed`. Returns the time at which a session can be tried, if that is known.
    fn send_queued(&mut self, now: Instant, failed: &mut Vec<(Call, Error)>) -> Option<Instant> {
        while !self.queue.is_empty() {
            match self.routes.choose(now) {
                Route::Wait(until) => return until,
                // The session is ending and reports that as soon as the lock is free.
                Route::Session(session) if session.is_closed() => return None,
                Route::Session(_) => {}
                Route::Unavailable(reason) => {
                    self.reject_queued(&reason, failed);
                    return None;
                }
            }
            let call = self.queue.pop().expect("the queue is not empty");
            failed.extend(self.send_or_queue(call, now));
        }
        None
    }

    /// Returns whether `call` stays queued in spite of a lasting `reason`, such as a refused auth
    /// token. A refusal of credentials that once worked counts as a *rotation*, and most calls wait
    /// for the new ones. Those that do not are watches, releases whose caller waits, and acquires
    /// that are immediate or do not retry.
    fn keeps_waiting(&self, call: &Call, reason: &DisconnectReason) -> bool {
        let is_rotation = self.was_accepted && reason.is_about_credentials();
        match call {
            Call::Acquire(call) => is_rotation && call.claim.terms.retries && !call.immediate,
            Call::Release(call) => is_rotation && call.caller.is_none(),
            Call::Repeatable(call) => match call.request {
                Repeatable::Renew { .. } | Repeatable::Sticky { .. } => is_rotation,
                // A withdrawal has no caller to report to, and one bad frame does not rule out a
                // good server.
                Repeatable::Withdraw { .. } => is_rotation || *reason == DisconnectReason::Protocol,
                Repeatable::Backlogged { .. } => true,
                Repeatable::Watch { .. } => false,
            },
        }
    }

    /// Ends the queued calls for which waiting does not help.
    fn reject_queued(&mut self, reason: &DisconnectReason, failed: &mut Vec<(Call, Error)>) {
        let mut queue = std::mem::take(&mut self.queue);
        while let Some(call) = queue.pop() {
            match self.keeps_waiting(&call, reason) {
                true => self.queue.push(call),
                false => failed.push((call, reason.clone().into())),
            }
        }
    }
}

/// Releases the lock, and logs the *obstacle* if it differs from `before`. An obstacle keeps calls
/// from the leader: refused credentials, or a leader that the client does not dial.
fn log_new_obstacle(state: MutexGuard<'_, RoutesAndQueue>, before: Option<Obstacle>) {
    let obstacle = state.routes.obstacle();
    drop(state);
    if let Some(obstacle) = obstacle.filter(|obstacle| Some(obstacle) != before.as_ref()) {
        logging::warn!(%obstacle, "calls cannot reach the leader");
    }
}

/// Fails a call that no session has. This attempt of an acquire is certainly not granted then, but
/// an earlier try of another request may have taken effect.
fn fail(call: Call, error: Error) {
    match call {
        Call::Acquire(acquire) => acquire.fail(error),
        Call::Release(release) if release.sent => release.give_up(),
        Call::Release(release) => release.answer(Err(error)),
        Call::Repeatable(call) => call.give_up(error),
    }
}
