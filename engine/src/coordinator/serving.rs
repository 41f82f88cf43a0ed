//! Everything that belongs to one leader epoch, and ends with it.
//!
//! The end of an epoch drops this as a whole: no waiter, no pending request and no batch in flight
//! of an old epoch can be answered, proposed or matched by a later one, because nothing of it is
//! left.

use std::collections::VecDeque;

use wire::{Key, Token};

use super::admission::{Admission, CountedAs, Limits};
use super::cluster_clock::ClusterClock;
use super::event::SessionId;
use super::keys::{Keys, ReleaseProgress};
use super::metrics::{ClosedGates, CoordinatorGauges, CoordinatorMetrics};
use super::queue_lengths::QueueLengths;
use super::quotas::{Claim, Quotas};
use super::sessions::Sessions;
use super::waiters::{Waiter, WaiterId, Waiters};
use crate::feed::{Activation, LeaderEpoch};
use crate::lock_table::Lock;

/// A queue of pending requests with fewer places than this is never shrunk.
const PENDING_KEPT: usize = 1024;

/// A request to the lock table about one key: to end a grant, to make one, or both in this order.
/// It stays whole from the moment at which it is due until its outcome is there.
#[derive(Clone, Debug)]
pub(super) struct TableRequest {
    pub(super) key: Key,
    pub(super) release: Option<PendingRelease>,
    /// The acquire that is to get the key. Chosen when the batch is taken, because until then a
    /// waiter may still go or get its `T`.
    pub(super) waiter: Option<WaiterId>,
}

/// A release that has no outcome yet.
#[derive(Clone, Debug)]
pub(super) struct PendingRelease {
    /// The token that the lock table is asked to release.
    pub(super) token: Token,
    /// The token in the request and its reply; it differs if the requester may not release it.
    pub(super) echo: Token,
    /// The requester. `None` for a compensating or a forced release.
    pub(super) session: Option<SessionId>,
}

/// A batch that was taken and is not applied.
#[derive(Clone, Debug)]
pub(super) struct BatchInFlight {
    pub(super) sequence: u64,
    /// In the order of its commands.
    pub(super) requests: Vec<TableRequest>,
    /// All acquires before this one had arrived when the batch was taken.
    pub(super) next_waiter: WaiterId,
}

/// The state of one epoch.
#[derive(Clone, Debug)]
pub(super) struct Serving {
    pub(super) epoch: LeaderEpoch,
    /// In every batch of this process.
    pub(super) origin: u64,
    pub(super) keys: Keys,
    pub(super) waiters: Waiters,
    pub(super) queue_lengths: QueueLengths,
    pub(super) admission: Admission,
    pub(super) quotas: Quotas,
    pub(super) clock: ClusterClock,
    /// In order of arrival. Bounded by the keys that have a record (acquires and own releases: one
    /// a key) and the release lane.
    pub(super) pending: VecDeque<TableRequest>,
    /// In order of sequence, which is the order of the log.
    pub(super) in_flight: VecDeque<BatchInFlight>,
    /// Releases of sessions that are not settled.
    pub(super) releases: usize,
    /// A stamp is due, whether there are commands or not.
    pub(super) stamp_due: bool,
    /// Goes on from epoch to epoch.
    pub(super) metrics: CoordinatorMetrics,
}

impl Serving {
    pub(super) fn new(activation: Activation, limits: Limits, metrics: CoordinatorMetrics) -> Self {
        let mut keys = Keys::new(activation.active_keys_max as usize);
        for Lock { key, grant } in &activation.held {
            keys.hold(key, *grant, None);
        }
        Self {
            epoch: activation.epoch,
            origin: activation.origin,
            admission: Admission::new(limits),
            quotas: Quotas::default(),
            keys,
            waiters: Waiters::default(),
            queue_lengths: QueueLengths::default(),
            clock: ClusterClock::new(activation.now, activation.moved_at),
            pending: VecDeque::new(),
            in_flight: VecDeque::new(),
            releases: 0,
            stamp_due: false,
            metrics,
        }
    }

    /// Takes in an acquire that has arrived by `now`, as the last of its key's queue.
    pub(super) fn insert_waiter(&mut self, now: u64, waiter: Waiter, sessions: &mut Sessions) {
        let (session, counted_as) = (waiter.session, waiter.counted_as);
        let key = waiter.key.clone();
        let identity = &waiter.requester.identity;
        self.quotas.add(identity, &key, Claim::Acquire(counted_as));
        let id = self.waiters.insert(now, waiter);
        if let Some(session) = sessions.get_mut(session) {
            session.waiters.insert(id);
        }
        self.admission.gate(counted_as).enter();
        let state = self.keys.entry(&key);
        state.queue.insert(id);
        if counted_as == CountedAs::Waiter {
            self.queue_lengths
                .change(&key, state.queued, state.queued + 1);
            state.queued += 1;
        }
        self.promote(&key);
    }

    /// Takes out an acquire whose answer is decided.
    pub(super) fn remove_waiter(&mut self, id: WaiterId, sessions: &mut Sessions) -> Waiter {
        let waiter = self.waiters.remove(id);
        if let Some(session) = sessions.get_mut(waiter.session) {
            session.waiters.remove(&id);
        }
        self.admission.gate(waiter.counted_as).leave();
        let identity = &waiter.requester.identity;
        let claim = Claim::Acquire(waiter.counted_as);
        self.quotas.remove(identity, &waiter.key, claim);
        let state = self.keys.entry(&waiter.key);
        state.queue.remove(&id);
        if state.queue.is_empty() {
            // Frees the tree's last node, which a held key would keep.
            state.queue.clear();
        }
        if waiter.counted_as == CountedAs::Waiter {
            self.queue_lengths
                .change(&waiter.key, state.queued, state.queued - 1);
            state.queued -= 1;
        }
        self.keys.tidy(&waiter.key);
        waiter
    }

    /// Asks for the first in the key's queue with one of the next batches, if it can be asked for.
    /// Called after everything that may have made that so, so that no waiter is stranded.
    pub(super) fn promote(&mut self, key: &Key) {
        let Some(state) = self.keys.get_mut(key) else {
            return;
        };
        if state.next().is_some() && !state.acquire_pending {
            state.acquire_pending = true;
            self.pending.push_back(TableRequest {
                key: key.clone(),
                release: None,
                waiter: None,
            });
        }
        self.keys.tidy(key);
    }

    /// Releases a grant that no client was told of.
    pub(super) fn give_back(&mut self, key: &Key, token: Token) {
        self.metrics.given_back += u64::from(self.release_without_session(key, token));
    }

    /// Releases a grant for an operator.
    pub(super) fn force_release(&mut self, key: &Key, token: Token) {
        self.metrics.forced += u64::from(self.release_without_session(key, token));
    }

    /// Releases a grant and returns true, unless it has ended or is being released anyway. So there
    /// is at most one such release per held key, and it needs no admission.
    fn release_without_session(&mut self, key: &Key, token: Token) -> bool {
        let held = self.keys.get_mut(key).and_then(|state| state.held.as_mut());
        let Some(held) = held
            .filter(|held| held.grant.token == token && held.release == ReleaseProgress::NotAsked)
        else {
            return false;
        };
        held.release = ReleaseProgress::Pending;
        let release = PendingRelease {
            token,
            echo: token,
            session: None,
        };
        self.push_release(key.clone(), release);
        true
    }

    /// Has one of the next batches release `key`.
    pub(super) fn push_release(&mut self, key: Key, release: PendingRelease) {
        self.pending.push_back(TableRequest {
            key,
            release: Some(release),
            waiter: None,
        });
    }

    /// Returns when the next stamp is due, unless it is due already or nothing is held.
    pub(super) fn stamp_due_at(&self) -> Option<u64> {
        if self.stamp_due || self.keys.held_count() == 0 {
            return None;
        }
        let end = self.keys.first_end_after(self.clock.last());
        Some(self.clock.due_at(end))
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
            acquires_in_flight: self.admission.acquires.used(),
            releases_in_flight: self.releases,
            active_keys: self.keys.held_count(),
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
