//! [`Serving`] holds all the state of one leader epoch. The other modules of the coordinator add
//! their methods to it.
//!
//! A request is first *pending*, while it waits for a batch. It is *in flight* once that batch is
//! proposed, and is answered when the outcome arrives.
//!
//! An acquire is never pending itself, but waits in the queue of its key. When the head of that
//! queue can be proposed, the key gets a *turn*. A turn is a pending request that stands for
//! whichever acquire is first when the batch is built.
//!
//! When the epoch ends, the whole `Serving` is dropped. So no waiter, pending request or batch of
//! an old epoch can be answered or proposed in a later one, or be matched with its outcomes.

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

/// The queue of pending requests is never shrunk if its capacity is at most this.
const PENDING_KEPT: usize = 1024;

/// A request to the lock table about one key. It is first *pending*, then part of a batch in
/// flight, and ends when its outcome arrives.
#[derive(Clone, Debug)]
pub(super) struct TableRequest {
    pub(super) key: Key,
    pub(super) kind: RequestKind,
}

impl TableRequest {
    /// Returns true if this is a release or withdrawal of `held`, which must be a grant of its key.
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

    /// Returns a *turn* for `key`: a request to propose whichever waiter is first in its queue.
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
    /// A key's turn. The waiter is `None` until the batch is built, because until then the head of
    /// the queue may still disconnect or time out.
    Acquire(Option<WaiterId>),
    /// A release by token.
    Release {
        /// The token that goes into the command. Normally it equals `echo`. If the requester lacks
        /// the right to release, it is 0, which frees nothing. Such a release must still go through
        /// the log; [`lane`](super::lane) explains why.
        token: Token,
        /// The token that the client sent, which the reply repeats.
        echo: Token,
        /// The requester. `None` for a forced release, and for the coordinator's own release of a
        /// grant without a claim.
        session: Option<SessionId>,
        /// True if an operator asked for it.
        is_forced: bool,
    },
    /// A renewal of a lease.
    Renew {
        session: SessionId,
        renew: Renew,
        /// The *maximum hold* of the requester's identity: the longest time for which it may keep a
        /// key, renewals included.
        hold_seconds_max: Option<u32>,
    },
    /// A client's request to end the grant that has its claim.
    Withdraw {
        session: SessionId,
        withdraw: Withdraw,
    },
    /// The coordinator's own release of a grant that no client will use. It names the claim as well
    /// as the token. A grant loses its claim when it becomes sticky, so this release cannot end a
    /// grant that a client has converted meanwhile.
    GiveBack {
        token: Token,
        claim: Claim,
    },
    Sticky(Box<StickyRequest>),
    /// An operator removes the entry of a job.
    Retire,
}

impl RequestKind {
    /// Returns the request with which the coordinator itself releases a grant. A grant without a
    /// claim, such as one of protocol level 1, can be named only by its token.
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
    /// True if the client can read attributes in the reply, such as the grant's slot.
    pub(super) wants_details: bool,
}

/// The terms that a client asks for when it acquires a sticky lock. The holder name may already
/// have a grant, and the acquire succeeds only if that grant satisfies this limit and lease. See
/// [`names`](super::names).
#[derive(Clone, Debug)]
pub(super) struct Demand {
    pub(super) holder: HolderName,
    pub(super) limit: Limit,
    pub(super) lease: StickyLease,
    /// The token of the short grant, if the request converts one to a sticky grant.
    pub(super) short: Option<Token>,
}

/// The purpose of a [`StickyRequest`]. The reply depends on it as well as on the outcome.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    /// A renewal or a release by name. The outcome alone decides the reply.
    Plain,
    /// The begin or the finish of a run.
    Step(CallTiming),
    /// A begin from a caller whose clock is slow. It is first proposed in a form that only checks
    /// whether it would repeat an old run; see [`slow_clock`](super::slow_clock).
    ClockCheck(CallTiming),
    /// An acquire by name, or the conversion of a short grant.
    Acquire(Demand),
    /// A look-up of the token that this name holds.
    LookUp(HolderName),
}

impl StickyRequest {
    pub(super) fn refusal(&self, cause: Cause) -> Reply {
        let (owner, key) = (self.owner, self.command.key().clone());
        Reply::Refused { owner, cause, key }
    }

    /// Returns the token of the grant that this request may change or end. For a conversion that is
    /// the short grant, and for a begin or a finish it is the job's grant.
    ///
    /// The request has marked that grant as [unsettled](MirroredGrant::unsettled). The mark must be
    /// removed when the request's outcome arrives.
    pub(super) fn unsettles(&self) -> Option<Token> {
        match &self.command {
            Command::Stick(stick) => stick.short.map(|(token, _)| token),
            command => command.step().map(|(run, ..)| run.token),
        }
    }
}

/// Counts of the grants in the mirror that have a tenure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StickyCounts {
    /// Sticky grants, records, and grants that reserve room for a record. Each takes one of the
    /// table's limited *places*.
    pub(super) places: usize,
    /// Sticky grants and records.
    pub(super) grants: usize,
    /// Sticky grants that never expire.
    pub(super) endless: usize,
    /// Keys that have both waiters and a sticky grant that never expires.
    pub(super) endless_with_waiters: usize,
}

/// A batch that was proposed and has not been applied yet.
#[derive(Clone, Debug)]
pub(super) struct BatchInFlight {
    pub(super) sequence: u64,
    /// The monotonic time at which it was stamped, in nanoseconds.
    pub(super) taken_at: u64,
    /// The request behind each command, in the same order.
    pub(super) requests: Vec<TableRequest>,
    /// The first waiter id that was still unused when the batch was built. Every acquire with a
    /// lower id had arrived by then. The batch's commit proves that this node still led after those
    /// acquires arrived, so they may then be answered with a timeout.
    pub(super) next_waiter: WaiterId,
}

/// The coordinator's state during one leader epoch.
#[derive(Clone, Debug)]
pub(super) struct Serving {
    /// The epoch that this state belongs to. Outcomes of any other are ignored.
    pub(super) epoch: LeaderEpoch,
    /// The highest protocol level that the log's format version can store. It decides which variant
    /// of a command is proposed.
    pub(super) level: Level,
    /// The random number that marks the batches of this process.
    pub(super) origin: u64,
    /// The *mirror* of the table's grants, and the queue of each key.
    pub(super) keys: Keys,
    /// Every unanswered acquire. The queues in `keys` refer to them by id.
    pub(super) waiters: Waiters,
    /// Every unanswered watch.
    pub(super) watches: Watches,
    /// The cached replies to watches of keys with many holders.
    pub(super) holder_lists: HolderLists,
    /// The bytes of watch replies that were built or sent since the last `Event::Tick`. They are
    /// limited, so that watches cannot delay renewals.
    pub(super) watch_bytes: usize,
    /// The keys by the length of their queues, for operators.
    pub(super) queue_lengths: QueueLengths,
    /// The limits on acquires in flight and on waiters. The limit on active keys is in `keys`.
    pub(super) admission: Admission,
    /// The keys and waiters that each identity uses.
    pub(super) quotas: Quotas,
    /// Counts of sticky grants, for their limit, the gauges and the interval between stamps.
    pub(super) sticky: StickyCounts,
    /// The holder name for which each current grant was acquired, if its acquire had one and was
    /// granted in this epoch. The log does not record that name.
    pub(super) acquired_for: BTreeMap<Token, HolderName>,
    /// True if grants survive a restart, which they don't in single mode. Replies about sticky
    /// grants and runs report it.
    pub(super) durable: bool,
    /// The source of this epoch's stamps.
    pub(super) clock: ClusterClock,
    /// The end of the quarantine: the table grants nothing before this stamp. Only the log entry
    /// that begins an epoch can begin a quarantine, so this copy stays correct for the whole epoch.
    pub(super) quarantine_end: Stamp,
    /// The requests that wait for the next batch, oldest first. Each kind of request in it is
    /// bounded:
    ///
    /// - at most one turn for each key;
    /// - at most one release of the coordinator's own for each grant;
    /// - the requests in the lane;
    /// - a limited number of requests to retire a job.
    pub(super) pending: VecDeque<TableRequest>,
    /// The batches that were proposed and not applied yet, in log order.
    pub(super) in_flight: VecDeque<BatchInFlight>,
    /// The number of unanswered requests in the lane: not only releases, but also renewals and all
    /// other kinds. If the epoch ends, the lane gets that much of its capacity back.
    pub(super) releases: usize,
    /// The number of requests to retire a job that have no outcome yet.
    pub(super) retirements: usize,
    /// True if the next batch must be proposed even if it is empty. An empty batch has two uses:
    /// its stamp expires leases, and its commit allows waiters to be answered with a timeout.
    pub(super) stamp_due: bool,
    /// The process's metrics, which each epoch takes over from the one before.
    pub(super) metrics: CoordinatorMetrics,
}

impl Serving {
    /// Begins an epoch at the monotonic time `now`, and fills the mirror with the table's grants.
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
        // The time without a leader must not use up the lease of a client that is doing a run. So
        // the clock needs the earliest deadline of such a lease, which is known only now that the
        // mirror is filled.
        let runner_end = serving.keys.first_runner_end();
        serving.clock.activated(now, runner_end);
        serving
    }

    /// Handles the log's switch to a newer format version, which can store the requests of `level`.
    /// The switch arrives in log order, so the mirror changes at the same entry as the table.
    pub(super) fn raise_level(&mut self, level: Level) {
        self.level = level;
        // Level 4 comes with format version 4, at which the table gives every grant a slot.
        if level >= Level::Four {
            self.keys.assign_slots();
            // The cached lists have no slots.
            self.holder_lists = HolderLists::default();
        }
    }

    /// Adds an admitted acquire to its queue, its session, the limits and its identity's quota.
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
            // `endless_with_waiters` counts the keys that have both a waiter and a grant that never
            // expires. Such a key enters that count with its first waiter.
            self.sticky.endless_with_waiters += usize::from(state.endless > 0 && state.queued == 0);
            state.queued += 1;
        }
        self.promote(&key);
    }

    /// Removes an acquire that gets no grant, and checks whether the next one can now be proposed.
    pub(super) fn remove_waiter(&mut self, id: WaiterId, sessions: &mut Sessions) -> Waiter {
        let waiter = self.unqueue(id, sessions);
        self.promote(&waiter.key);
        waiter
    }

    /// Reverses [`insert_waiter`](Self::insert_waiter). The caller must [`promote`](Self::promote)
    /// the key afterwards.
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
            // A key with a grant that never expires leaves this count with its last waiter.
            self.sticky.endless_with_waiters -= usize::from(state.endless > 0 && state.queued == 0);
        }
        waiter
    }

    /// Returns the head of the queue of `key`, if it can be proposed now. That requires that the
    /// key will have room for it, so no waiter has to be proposed twice.
    ///
    /// This is unrelated to the field [`BatchInFlight::next_waiter`].
    pub(super) fn next_waiter(&self, key: &Key) -> Option<WaiterId> {
        self.keys.get(key)?.next(&self.waiters)
    }

    /// Gives `key` a turn in one of the next batches, if the head of its queue can be proposed.
    /// Call it after every change to the key's grants or queue, or a waiter may be stranded.
    pub(super) fn promote(&mut self, key: &Key) {
        if self.mark_due(key) {
            self.pending.push_back(TableRequest::turn(key));
        }
    }

    /// Returns true if `key` needs a turn, and notes that it has one. The caller must then add the
    /// turn to `pending`. Also drops the state of a key that has neither grants nor acquires.
    pub(super) fn mark_due(&mut self, key: &Key) -> bool {
        let Some(state) = self.keys.get_mut(key) else {
            return false;
        };
        if state.queue.is_empty() && state.grants.is_empty() {
            self.keys.tidy(key);
            return false;
        }
        // One pending turn is enough. When a batch takes that turn, it checks the key again, and
        // the next waiter gets a turn of its own.
        let is_due = !state.acquire_pending && state.next(&self.waiters).is_some();
        state.acquire_pending |= is_due;
        is_due
    }

    /// Returns the monotonic time at which the next stamp is due. Returns `None` if `stamp_due` is
    /// already set, or if there is no grant that can expire.
    pub(super) fn stamp_due_at(&self) -> Option<u64> {
        if self.stamp_due || self.keys.held_count() == self.sticky.endless {
            return None;
        }
        let end = self.keys.first_end_after(self.clock.last());
        // Sticky leases are usually long, so rarer stamps are enough if all grants are sticky. A
        // deadline that comes sooner still gets a stamp of its own.
        let is_idle = self.keys.held_count() == self.sticky.grants;
        let nanos_max = if is_idle {
            IDLE_STAMP_NANOS_MAX
        } else {
            STAMP_NANOS_MAX
        };
        Some(self.clock.due_at(end, nanos_max))
    }

    /// Takes the next pending request, and shrinks the queue once a burst has passed.
    pub(super) fn pop_pending(&mut self) -> Option<TableRequest> {
        let request = self.pending.pop_front();
        let capacity = self.pending.capacity();
        if capacity > PENDING_KEPT && self.pending.len() < capacity / 8 {
            self.pending.shrink_to(capacity / 4);
        }
        request
    }

    /// Returns the gauges, except for the sessions and the disk, which the coordinator fills in.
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
