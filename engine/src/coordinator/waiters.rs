//! The unanswered acquires, and their timeouts. In this module every unanswered acquire is a
//! [`Waiter`], even one that has found its key free.
//!
//! Thousands of waiters may disconnect at once, or time out one by one. So the waiters are kept in
//! ordered sets, and each is removed from them as soon as it ends, in O(log n). No set keeps dead
//! entries that a later sweep would have to find.
//!
//! # Why a timeout waits for a commit
//!
//! A leader can be deposed up to an election timeout before it finds out. A timeout from its own
//! state could then be wrong:
//!
//! 1. Node A leads, and its mirror shows that a key is held.
//! 2. Node B is elected, and the holder releases the key there.
//! 3. A client asks A for the key. A replies with a timeout, and the client gives up on a free
//!    lock.
//!
//! Raft's *leader lease*, the followers' promise not to elect another leader for a while, does not
//! rule this out. Followers drop that promise for a fast failover and for a transfer of leadership,
//! and a follower that has just started has made none.
//!
//! So a timeout needs a *confirmation*: the commit of a batch that was built after the acquire
//! arrived. Only the leader can commit a batch, so the mirror was correct at some moment between
//! the request and its reply. One batch confirms all the acquires that arrived before it. If there
//! is nothing else to propose, an empty batch is used. An acquire whose wait expires before it is
//! confirmed stays in its queue until then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::{Claim, HolderName, Key, Lease, Limit, Owner};

use super::admission::CountedAs;
use super::event::SessionId;
use super::options::Flags;
use crate::identity::Requester;
use crate::lock_table::Applicant;

/// Identifies a waiter. Ids increase in order of arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WaiterId(u64);

/// The position of an acquire in the queue of its key. The queue is sorted by this value, so the
/// variants are listed from front to back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// It is in a batch in flight.
    Proposed,
    /// It is a retry whose claim already holds the key, or has an earlier attempt in flight. It
    /// goes to the front, so that it does not wait for its own grant.
    Holder,
    /// It is urgent, or it did not have to wait when it arrived. The second kind is here so that no
    /// urgent acquire overtakes it. Both kinds are sorted together, in order of arrival.
    Ahead(WaiterId),
    /// An ordinary waiter, in order of arrival. A retry keeps the id of the attempt that it
    /// replaced.
    Arrival(WaiterId),
}

impl Place {
    /// Turns `Arrival` into `Ahead` if `is_ahead` is true, and back if it is false. The id, and so
    /// the order of arrival, is kept. The other two variants stay as they are.
    pub(super) fn ranked(self, is_ahead: bool) -> Self {
        match self {
            Self::Arrival(id) if is_ahead => Self::Ahead(id),
            Self::Ahead(id) if !is_ahead => Self::Arrival(id),
            same => same,
        }
    }
}

/// An acquire that is not answered yet.
#[derive(Clone, Debug)]
pub(super) struct Waiter {
    pub(super) session: SessionId,
    /// The client of the session, as it was when the acquire arrived.
    pub(super) requester: Arc<Requester>,
    pub(super) owner: Owner,
    /// Monotonic time of the request, in nanoseconds.
    pub(super) arrived: u64,
    /// When the call first joined the queue. For a retry that has taken the place of a queued
    /// attempt, that is earlier than `arrived`.
    ///
    /// This is only for reports. The wait in a reply must count from `arrived`, because the client
    /// adds that wait to the time at which it sent this attempt.
    pub(super) first_arrived: u64,
    pub(super) key: Key,
    pub(super) lease: Lease,
    pub(super) applicant: Arc<Applicant>,
    /// The holder name, if the client intends to make the grant sticky. The log does not record it.
    pub(super) holder: Option<HolderName>,
    pub(super) flags: Flags,
    /// The monotonic time at which its wait expires.
    pub(super) deadline: u64,
    /// The server's limit that it counts against. An acquire that one of the next batches will
    /// answer counts against the limit on acquires in flight, and any other against that on
    /// waiters.
    pub(super) counted_as: CountedAs,
    /// Its place in the queue until it is proposed.
    pub(super) place: Place,
    /// True once it is in a batch. From then on it cannot time out.
    pub(super) proposed: bool,
}

impl Waiter {
    pub(super) fn limit(&self) -> Limit {
        self.applicant.limit
    }

    /// Returns its claim. Acquires of level 1 have none.
    pub(super) fn claim(&self) -> Option<Claim> {
        self.applicant.claim
    }

    /// Returns its current place in the queue.
    pub(super) fn position(&self) -> Place {
        if self.proposed {
            Place::Proposed
        } else {
            self.place
        }
    }

    /// Returns true for a *try*, an acquire that is not willing to wait.
    pub(super) fn is_try(&self) -> bool {
        self.deadline <= self.arrived
    }
}

/// All waiters of one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiters {
    records: BTreeMap<WaiterId, Waiter>,
    /// An index of the waiters that have a claim.
    claims: BTreeSet<(Claim, Key, WaiterId)>,
    /// The unproposed waiters whose wait has not expired, by deadline.
    deadlines: BTreeSet<(u64, WaiterId)>,
    /// The unproposed waiters whose wait has expired, but that have not been answered. Most wait
    /// for their confirmation. A [try](Waiter::is_try) stays here even after that, until it is
    /// proposed, or until the key's holders block it or the head of its queue.
    over: BTreeSet<WaiterId>,
    /// The id for the next waiter.
    next: WaiterId,
    /// The value of `next` when the latest batch was built. That batch will confirm every waiter
    /// with a lower id.
    next_at_batch: WaiterId,
    /// Every waiter with a lower id is confirmed.
    confirmed: WaiterId,
}

impl Waiters {
    /// Adds a waiter that has not been proposed.
    pub(super) fn insert(&mut self, now: u64, waiter: Waiter) -> WaiterId {
        let id = self.next;
        self.next.0 += 1;
        if waiter.deadline <= now {
            self.over.insert(id);
        } else {
            self.deadlines.insert((waiter.deadline, id));
        }
        if let Some(claim) = waiter.claim() {
            self.claims.insert((claim, waiter.key.clone(), id));
        }
        self.records.insert(id, waiter);
        id
    }

    /// Returns the place behind all acquires that have arrived.
    pub(super) fn last_place(&self) -> Place {
        Place::Arrival(self.next)
    }

    /// Returns the acquires of `key` under `claim`, in order of arrival. That is also the order of
    /// their attempt numbers.
    pub(super) fn of_claim(
        &self,
        claim: Claim,
        key: &Key,
    ) -> impl DoubleEndedIterator<Item = WaiterId> + use<'_> {
        let bound = |id| (claim, key.clone(), WaiterId(id));
        let found = self.claims.range(bound(0)..bound(u64::MAX));
        found.map(|(_, _, id)| *id)
    }

    /// Returns the attempt under the claim of `waiter` that is proposed, if there is one.
    pub(super) fn proposed_attempt(&self, waiter: &Waiter) -> Option<&Waiter> {
        let attempts = self.of_claim(waiter.claim()?, &waiter.key);
        attempts.map(|id| self.get(id)).find(|other| other.proposed)
    }

    /// Returns a waiter. Panics if it was answered: no id may be kept beyond that.
    pub(super) fn get(&self, id: WaiterId) -> &Waiter {
        self.records.get(&id).expect("the waiter is not answered")
    }

    /// Removes and returns a waiter.
    pub(super) fn remove(&mut self, id: WaiterId) -> Waiter {
        let waiter = self
            .records
            .remove(&id)
            .expect("a waiter is answered only once");
        if let Some(claim) = waiter.claim() {
            self.claims.remove(&(claim, waiter.key.clone(), id));
        }
        self.deadlines.remove(&(waiter.deadline, id));
        self.over.remove(&id);
        waiter
    }

    /// Marks a waiter as proposed, which cancels its timeout.
    pub(super) fn propose(&mut self, id: WaiterId) -> &Waiter {
        let waiter = self
            .records
            .get_mut(&id)
            .expect("the waiter is not answered");
        waiter.proposed = true;
        self.deadlines.remove(&(waiter.deadline, id));
        self.over.remove(&id);
        waiter
    }

    /// Returns a confirmed waiter whose wait has expired at `now`. The caller must remove it.
    /// Expired waiters that are not confirmed yet are moved to `over`.
    pub(super) fn due(&mut self, now: u64) -> Option<WaiterId> {
        while let Some((deadline, id)) = self.deadlines.first().copied()
            && deadline <= now
        {
            if id < self.confirmed {
                return Some(id);
            }
            self.deadlines.pop_first();
            self.over.insert(id);
        }
        None
    }

    /// Returns when the next wait expires.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns true if a waiter has expired, and arrived too late for any batch so far to confirm
    /// it. Another batch is then needed, even an empty one.
    pub(super) fn need_batch(&self) -> bool {
        self.over.last().is_some_and(|id| *id >= self.next_at_batch)
    }

    /// Returns true if a waiter stays in its queue although its wait has expired.
    pub(super) fn any_expired(&self) -> bool {
        !self.over.is_empty()
    }

    /// Notes that a batch was taken. Once it is applied, pass the returned id to
    /// [`confirm`](Self::confirm).
    pub(super) fn batch_taken(&mut self) -> WaiterId {
        self.next_at_batch = self.next;
        self.next
    }

    /// Confirms all waiters with an id below `next`. Returns those whose wait has expired, in order
    /// of arrival.
    pub(super) fn confirm(&mut self, next: WaiterId) -> Vec<WaiterId> {
        self.confirmed = next;
        self.over.range(..next).copied().collect()
    }

    /// Returns true if a batch that was taken after the waiter arrived has been applied.
    #[cfg(test)]
    pub(super) fn is_confirmed(&self, id: WaiterId) -> bool {
        id < self.confirmed
    }

    /// Returns the number of waiters, and how many of them are not proposed.
    #[cfg(test)]
    pub(super) fn len(&self) -> (usize, usize) {
        (self.records.len(), self.deadlines.len() + self.over.len())
    }
}
