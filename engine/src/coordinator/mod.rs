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
//! - **The mirror alone answers nothing about a lock.** A leader may have been deposed without
//!   knowing. `A`, `R` and `N` come from an applied batch and nowhere else, and a `T` follows a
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
//! - **No waiter overtakes another.** Only the first in a key's queue is asked for, by one command
//!   at a time.
//! - **No waiter is stranded.** While a key has a queue, the first is proposed, or an acquire for
//!   it is pending, or the key is held by the mirror; and whenever one of these ends, the next
//!   begins. A held key ends by a stamp at the latest, and [`Coordinator::wakeup`] sees to stamps.
//! - **A refusal is definitive.** When the epoch ends, a session of which an acquire was proposed
//!   (a waiter as the next of a release included) is closed without a word, because the acquire may
//!   commit later. Of any other session nothing was proposed, and nothing ever will be: all that
//!   belonged to the epoch is dropped as a whole, and the session is marked. Every later
//!   request of a marked session is refused, too, even when this node serves again.
//! - **Everything is bounded.** Acquires by their gates, releases by the lane whose places
//!   [`Effect::ReleaseSettled`] gives back, own releases by the number of held keys, sessions by
//!   the listener. What ends is taken out at once, in O(log n).
//!
//! # The modules
//!
//! | module | contents |
//! |---|---|
//! | `event` | what comes in and goes out |
//! | `sessions`, `waiters`, `keys` | one record for each session, unanswered acquire and key |
//! | `admission` | limits, and what counts against which |
//! | `quotas` | the same for each identity |
//! | `inspection` | holders and queues, for people |
//! | `cluster_clock` | the stamps of one epoch |
//! | `serving` | all of these for one epoch, and the requests that wait for a batch or an outcome |
//! | `requests`, `batches`, `outcomes` | the three steps of a request through `serving` |
//! | `leader` | the address that sessions are told |
//!
//! What is deliberately missing: the outboxes, the release lane and the bound on how long a
//! session may take to finish. They belong to the owner of the sockets.

mod admission;
mod batches;
mod cluster_clock;
mod event;
mod inspection;
mod keys;
mod leader;
mod metrics;
mod outcomes;
mod queue_lengths;
mod quotas;
mod requests;
mod serving;
mod sessions;
mod step;
#[cfg(test)]
mod tests;
mod waiters;

use std::iter::repeat_n;
use std::sync::Arc;

use wire::{Acquire, Key, Reason, Release, Reply, Token};

use crate::feed::{Activation, LeaderEpoch, Status};
use crate::lock_table::Batch;

pub use admission::Limits;
pub use event::{Effect, Event, SessionId};
pub use inspection::{InspectedWaiter, Inspection};
pub use metrics::{BusyByGate, ClosedGates, CoordinatorGauges, CoordinatorMetrics};
pub use quotas::QuotaUsage;

use leader::LeaderAddress;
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
            sequence: 0,
            serving: None,
            metrics: CoordinatorMetrics::default(),
        }
    }

    /// Takes an event in at `now`, the process's monotonic time in nanoseconds, and adds what is to
    /// be done, in order, to `effects`.
    pub fn handle(&mut self, now: u64, event: Event, effects: &mut Vec<Effect>) {
        if let Some(serving) = &mut self.serving {
            serving.end_waits(&mut Step {
                now,
                sessions: &mut self.sessions,
                effects,
            });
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
            Event::Acquire {
                session,
                arrived,
                acquire,
            } => self.acquire(now, session, arrived, acquire, effects),
            Event::Release { session, release } => self.release(now, session, release, effects),
            Event::InputEnded { session, last } => self.input_ended(now, session, last, effects),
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
            Event::Activated(activation) => self.activated(activation, effects),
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
        let taken = serving.take_batch(now, commands_max, self.sequence + 1, &mut self.sessions)?;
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
    /// a batch just then does not spin.
    pub fn wakeup(&self) -> Option<u64> {
        let serving = self.serving.as_ref()?;
        let wakeups = [serving.waiters.next_deadline(), serving.stamp_due_at()];
        wakeups.into_iter().flatten().min()
    }

    /// Returns the metrics since the process started.
    pub fn metrics(&self) -> &CoordinatorMetrics {
        self.serving
            .as_ref()
            .map_or(&self.metrics, |serving| &serving.metrics)
    }

    /// Returns true while requests are served.
    pub fn is_active(&self) -> bool {
        self.serving.is_some()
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
    fn activated(&mut self, activation: Activation, effects: &mut Vec<Effect>) {
        let serving = self.serving.as_ref();
        let newest = serving.map_or(self.revoked, |serving| serving.epoch);
        if self.stopping || activation.epoch <= newest.max(self.revoked) {
            return;
        }
        // An epoch follows another one only when that one is over.
        self.end_epoch(effects);
        let metrics = std::mem::take(&mut self.metrics);
        self.serving = Some(Serving::new(activation, self.limits, metrics));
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
            let refusals = repeat_n(Effect::Reply(id, refusal.clone()), unanswered);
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

    fn acquire(
        &mut self,
        now: u64,
        id: SessionId,
        arrived: u64,
        acquire: Acquire,
        effects: &mut Vec<Effect>,
    ) {
        let refusal = self.refusal();
        let Some(session) = self.sessions.asking(id) else {
            return;
        };
        match &mut self.serving {
            // Releases go on: they make room in the table, and the log can still take them.
            Some(_) if !session.refused && self.disk_low => {
                let Acquire { owner, key, .. } = acquire;
                effects.push(Effect::Reply(id, Reply::Busy { owner, key }));
            }
            Some(serving) if !session.refused => {
                let requester = Arc::clone(&session.requester);
                let mut step = Step {
                    now,
                    sessions: &mut self.sessions,
                    effects,
                };
                serving.acquire(id, requester, arrived, acquire, &mut step);
            }
            _ => {
                session.refused = true;
                effects.push(Effect::Reply(id, refusal));
            }
        }
    }

    fn release(&mut self, now: u64, id: SessionId, release: Release, effects: &mut Vec<Effect>) {
        let refusal = self.refusal();
        let Some(session) = self.sessions.asking(id) else {
            effects.push(Effect::ReleaseSettled);
            return;
        };
        match &mut self.serving {
            Some(serving) if !session.refused => {
                let mut step = Step {
                    now,
                    sessions: &mut self.sessions,
                    effects,
                };
                serving.release(id, release, &mut step);
            }
            _ => {
                session.refused = true;
                effects.push(Effect::Reply(id, refusal));
                effects.push(Effect::ReleaseSettled);
            }
        }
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
            serving.closed(&session, &mut step);
        }
    }
}
