//! Everything that belongs to one leader epoch, and ends with it.
//!
//! The end of an epoch drops this as a whole: no waiter, no pending request and no batch in flight
//! of an old epoch can be answered, proposed or matched by a later one, because nothing of it is
//! left.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use wire::{
    Cause, Claim, HolderName, Key, Level, Limit, Owner, Renew, Reply, StickyLease, Token, Withdraw,
};

use super::admission::{Admission, CountedAs, Limits};
use super::cluster_clock::{ClusterClock, IDLE_STAMP_NANOS_MAX, STAMP_NANOS_MAX};
use super::event::SessionId;
use super::holder_lists::HolderLists;
use super::keys::{Keys, MirroredGrant};
use super::metrics::{ClosedGates, CoordinatorGauges, CoordinatorMetrics};
use super::queue_lengths::QueueLengths;
use super::quotas::{Charge, Quotas};
use super::run_warnings::CallTiming;
use super::sessions::Sessions;
use super::waiters::{Waiter, WaiterId, Waiters};
use super::watch_table::Watches;
use crate::feed::{Activation, LeaderEpoch};
use crate::identity::Identity;
use crate::lock_table::{Command, Stamp};

/// A queue of pending requests with fewer places than this is never shrunk.
const PENDING_KEPT: usize = 1024;

/// A request to the lock table about one key, from the moment at which it is due until its outcome
/// is there.
#[derive(Clone, Debug)]
pub(super) struct TableRequest {
    pub(super) key: Key,
    pub(super) kind: RequestKind,
}

impl TableRequest {
    /// Returns true if it is a release or a withdrawal that names `held`, a grant of its key.
    pub(super) fn ends(&self, held: &MirroredGrant) -> bool {
        match &self.kind {
            RequestKind::Release { token, .. } => *token == held.grant.token,
            RequestKind::Withdraw { withdraw, .. } => {
                withdraw.token.is_none_or(|token| token == held.grant.token)
                    && held.has_claim(Some(withdraw.claim))
            }
            RequestKind::GiveBack { token, claim } => {
                *token == held.grant.token && held.has_claim(Some(*claim))
            }
            RequestKind::Acquire(_)
            | RequestKind::Renew { .. }
            | RequestKind::Sticky(_)
            | RequestKind::Retire => false,
        }
    }

    /// Returns the request that asks for the first waiter of `key`.
    pub(super) fn turn(key: &Key) -> Self {
        Self {
            key: key.clone(),
            kind: RequestKind::Acquire(None),
        }
    }
}

/// The kind of a [`TableRequest`], with its requester.
#[derive(Clone, Debug)]
pub(super) enum RequestKind {
    /// The waiter is chosen when the batch is taken, because until then it may still go or get its
    /// `T`.
    Acquire(Option<WaiterId>),
    Release {
        /// The token that the lock table is asked to release.
        token: Token,
        /// The token in the request and its reply; it differs if the requester may not release it.
        echo: Token,
        /// The requester. `None` for a forced release, or a compensating one without a claim.
        session: Option<SessionId>,
        /// True if an operator asked for it.
        is_forced: bool,
    },
    Renew {
        session: SessionId,
        renew: Renew,
        hold_seconds_max: Option<u32>,
    },
    Withdraw {
        session: SessionId,
        withdraw: Withdraw,
    },
    /// A compensating release. It names the claim, so it cannot end a grant that has become sticky.
    GiveBack {
        token: Token,
        claim: Claim,
    },
    Sticky(Box<StickyRequest>),
    /// An operator removes the entry of a job.
    Retire,
}

impl RequestKind {
    /// Returns a release that no session has asked for, by claim if there is one.
    pub(super) fn own_release(token: Token, claim: Option<Claim>) -> Self {
        match claim {
            Some(claim) => Self::GiveBack { token, claim },
            None => Self::Release {
                token,
                echo: token,
                session: None,
                is_forced: false,
            },
        }
    }
}

/// A request about a sticky grant or a run.
#[derive(Clone, Debug)]
pub(super) struct StickyRequest {
    pub(super) session: SessionId,
    /// The identity of the session, as it was when the request arrived.
    pub(super) identity: Arc<Identity>,
    pub(super) owner: Owner,
    pub(super) command: Command,
    pub(super) purpose: Purpose,
    pub(super) wants_details: bool,
}

/// The terms that an acquire asks of the grant of its name.
#[derive(Clone, Debug)]
pub(super) struct Demand {
    pub(super) holder: HolderName,
    pub(super) limit: Limit,
    pub(super) lease: StickyLease,
    /// The short grant, if the request converts one.
    pub(super) short: Option<Token>,
}

/// The purpose of a [`StickyRequest`], which decides its reply together with the outcome.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    /// Nothing: a renewal or a release.
    Plain,
    Step(CallTiming),
    /// A begin that is proposed as a peek first, by the rules of [`slow_clock`](super::slow_clock).
    ClockCheck(CallTiming),
    Acquire(Demand),
    LookUp(HolderName),
}

impl StickyRequest {
    pub(super) fn refusal(&self, cause: Cause) -> Reply {
        let (owner, key) = (self.owner, self.command.key().clone());
        Reply::Refused { owner, cause, key }
    }

    /// Returns the grant that this request keeps unsettled.
    pub(super) fn unsettles(&self) -> Option<Token> {
        match &self.command {
            Command::Stick(stick) => stick.short.map(|(token, _)| token),
            command => command.step().map(|(run, ..)| run.token),
        }
    }
}

/// The numbers of the mirror's grants that have a tenure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StickyCounts {
    /// Sticky grants, records and reservations.
    pub(super) places: usize,
    /// Sticky grants and records.
    pub(super) grants: usize,
    /// Sticky grants without an end.
    pub(super) endless: usize,
    /// Keys that have one of those, and waiters.
    pub(super) endless_with_waiters: usize,
}

/// A batch that was taken and is not applied.
#[derive(Clone, Debug)]
pub(super) struct BatchInFlight {
    pub(super) sequence: u64,
    /// The monotonic time from which its stamp was made, in nanoseconds.
    pub(super) taken_at: u64,
    /// In the order of its commands.
    pub(super) requests: Vec<TableRequest>,
    /// All acquires before this one had arrived when the batch was taken.
    pub(super) next_waiter: WaiterId,
}

/// The state of one epoch.
#[derive(Clone, Debug)]
pub(super) struct Serving {
    pub(super) epoch: LeaderEpoch,
    /// The level whose commands the log takes.
    pub(super) level: Level,
    /// In every batch of this process.
    pub(super) origin: u64,
    pub(super) keys: Keys,
    pub(super) waiters: Waiters,
    pub(super) watches: Watches,
    pub(super) holder_lists: HolderLists,
    /// The cost of watches since the last tick.
    pub(super) watch_bytes: usize,
    pub(super) queue_lengths: QueueLengths,
    pub(super) admission: Admission,
    pub(super) quotas: Quotas,
    pub(super) sticky: StickyCounts,
    /// The name in the `n` behind each current grant that such a request got in this epoch.
    pub(super) acquired_for: BTreeMap<Token, HolderName>,
    /// False in single mode.
    pub(super) durable: bool,
    pub(super) clock: ClusterClock,
    /// Only an activation sets a quarantine, so this is the table's.
    pub(super) quarantine_end: Stamp,
    /// In order of arrival. Bounded by the keys that have a record (one turn each), the grants (one
    /// own release each), the release lane and the limit on retirements.
    pub(super) pending: VecDeque<TableRequest>,
    /// In order of sequence, which is the order of the log.
    pub(super) in_flight: VecDeque<BatchInFlight>,
    /// Requests of the release lane that are not settled.
    pub(super) releases: usize,
    /// Retirements of jobs that have no outcome yet.
    pub(super) retirements: usize,
    /// A stamp is due, whether there are commands or not.
    pub(super) stamp_due: bool,
    /// Goes on from epoch to epoch.
    pub(super) metrics: CoordinatorMetrics,
}

impl Serving {
    pub(super) fn new(
        now: u64,
        activation: Activation,
        level: Level,
        limits: Limits,
        durable: bool,
        metrics: CoordinatorMetrics,
    ) -> Self {
        let mut serving = Self {
            epoch: activation.epoch,
            level,
            origin: activation.origin,
            admission: Admission::new(limits),
            quotas: Quotas::default(),
            keys: Keys::new(activation.active_keys_max as usize),
            waiters: Waiters::default(),
            watches: Watches::default(),
            holder_lists: HolderLists::default(),
            watch_bytes: 0,
            queue_lengths: QueueLengths::default(),
            sticky: StickyCounts::default(),
            acquired_for: BTreeMap::new(),
            durable,
            clock: ClusterClock::new(activation.now, activation.moved_at),
            quarantine_end: activation.quarantine_end,
            pending: VecDeque::new(),
            in_flight: VecDeque::new(),
            releases: 0,
            retirements: 0,
            stamp_due: false,
            metrics,
        };
        for lock in activation.held {
            serving.hold(&lock.key.clone(), MirroredGrant::of(lock));
        }
        let runner_end = serving.keys.first_runner_end();
        serving.clock.activated(now, runner_end);
        serving
    }

    /// Follows a format switch, which comes in log order.
    pub(super) fn raise_level(&mut self, level: Level) {
        self.level = level;
        if level >= Level::Four {
            self.keys.assign_slots();
            self.holder_lists = HolderLists::default();
        }
    }

    /// Takes in an acquire that has arrived by `now`.
    pub(super) fn insert_waiter(&mut self, now: u64, waiter: Waiter, sessions: &mut Sessions) {
        let id = self.waiters.insert(now, waiter);
        let waiter = self.waiters.get(id);
        let key = waiter.key.clone();
        let name = waiter.requester.identity.charged_name();
        self.quotas.add(name, &key, Charge::of(waiter));
        if let Some(session) = sessions.get_mut(waiter.session) {
            session.waiters.insert(id);
            session.queued += usize::from(waiter.counted_as == CountedAs::Waiter);
        }
        self.admission.gate(waiter.counted_as).enter();
        let state = self.keys.enqueue(id, waiter);
        if waiter.counted_as == CountedAs::Waiter {
            self.queue_lengths
                .change(&key, state.queued, state.queued + 1);
            self.sticky.endless_with_waiters += usize::from(state.endless > 0 && state.queued == 0);
            state.queued += 1;
        }
        self.promote(&key);
    }

    /// Takes out an acquire that gets no grant. Those behind it may fit now.
    pub(super) fn remove_waiter(&mut self, id: WaiterId, sessions: &mut Sessions) -> Waiter {
        let waiter = self.unqueue(id, sessions);
        self.promote(&waiter.key);
        waiter
    }

    /// Takes out an acquire whose answer is decided. [`promote`](Self::promote) its key afterwards.
    pub(super) fn unqueue(&mut self, id: WaiterId, sessions: &mut Sessions) -> Waiter {
        let waiter = self.waiters.remove(id);
        if let Some(session) = sessions.get_mut(waiter.session) {
            session.waiters.remove(&id);
            session.queued -= usize::from(waiter.counted_as == CountedAs::Waiter);
        }
        self.admission.gate(waiter.counted_as).leave();
        let name = waiter.requester.identity.charged_name();
        self.quotas.remove(name, &waiter.key, Charge::of(&waiter));
        let state = self.keys.dequeue(id, &waiter);
        if waiter.counted_as == CountedAs::Waiter {
            self.queue_lengths
                .change(&waiter.key, state.queued, state.queued - 1);
            state.queued -= 1;
            self.sticky.endless_with_waiters -= usize::from(state.endless > 0 && state.queued == 0);
        }
        waiter
    }

    /// Returns the waiter to ask for in a batch that is taken now. None is asked for in vain, so
    /// each is asked for once.
    pub(super) fn next_waiter(&self, key: &Key) -> Option<WaiterId> {
        self.keys.get(key)?.next(&self.waiters)
    }

    /// Asks for the first in the key's queue with one of the next batches, if it can be asked for.
    /// Called after everything that may have made that so, so that no waiter is stranded.
    pub(super) fn promote(&mut self, key: &Key) {
        if self.mark_due(key) {
            self.pending.push_back(TableRequest::turn(key));
        }
    }

    /// Returns true if the caller must add a turn for `key` to the pending requests. Forgets a key
    /// that is idle.
    pub(super) fn mark_due(&mut self, key: &Key) -> bool {
        let Some(state) = self.keys.get_mut(key) else {
            return false;
        };
        if state.queue.is_empty() && state.grants.is_empty() {
            self.keys.tidy(key);
            return false;
        }
        let is_due = !state.acquire_pending && state.next(&self.waiters).is_some();
        state.acquire_pending |= is_due;
        is_due
    }

    /// Returns when the next stamp is due, unless it is due already or no grant has an end.
    pub(super) fn stamp_due_at(&self) -> Option<u64> {
        if self.stamp_due || self.keys.held_count() == self.sticky.endless {
            return None;
        }
        let end = self.keys.first_end_after(self.clock.last());
        let is_idle = self.keys.held_count() == self.sticky.grants;
        let nanos_max = if is_idle {
            IDLE_STAMP_NANOS_MAX
        } else {
            STAMP_NANOS_MAX
        };
        Some(self.clock.due_at(end, nanos_max))
    }

    /// Takes out the next pending request; gives memory back after a crowd.
    pub(super) fn pop_pending(&mut self) -> Option<TableRequest> {
        let request = self.pending.pop_front();
        let capacity = self.pending.capacity();
        if capacity > PENDING_KEPT && self.pending.len() < capacity / 8 {
            self.pending.shrink_to(capacity / 4);
        }
        request
    }

    /// The epoch's part of the coordinator's gauges.
    pub(super) fn gauges(&self) -> CoordinatorGauges {
        CoordinatorGauges {
            sessions: 0,
            waiters: self.admission.waiters.used(),
            watches: self.watches.len(),
            acquires_in_flight: self.admission.acquires.used(),
            releases_in_flight: self.releases,
            active_keys: self.keys.held_count(),
            endless_with_waiters: self.sticky.endless_with_waiters,
            pending: self.pending.len(),
            batches_in_flight: self.in_flight.len(),
            closed: ClosedGates {
                acquires: !self.admission.acquires.is_open(),
                waiters: !self.admission.waiters.is_open(),
                keys: !self.keys.are_admitted(),
                disk: false,
            },
        }
    }
}
