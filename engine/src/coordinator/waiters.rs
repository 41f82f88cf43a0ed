//! Acquires, until they are answered.
//!
//! # Faults answered
//!
//! - *Thousands of waiters that vanish at once, or time out one by one.* A waiter is removed the
//!   moment it is over, from ordered sets, in O(log n) each; nothing is marked for later and
//!   nothing is scanned, so a waiter that is gone costs neither time nor memory.
//! - *A stale `T`.* A leader may have been deposed for as long as an election timeout before it
//!   learns of it: the followers give up its lease for the failover hint and for a transfer, and a
//!   follower that has just started keeps none. All that time its mirror shows keys as held that
//!   the new leader has freed, and a client that gives up on such a `T` gives up on a free lock.
//!
//! So a `T` needs a *confirmation*: an applied batch that was taken after the acquire had arrived.
//! Only a leader gets a batch applied, so at that moment, which lies between the request and its
//! answer, the mirror was the truth. One batch confirms all that have arrived before it; when
//! nothing is to be asked or stamped, an empty one is taken for them. An acquire whose wait is over
//! before it is confirmed stays in its queue until then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::{Claim, HolderName, Key, Lease, Limit, Owner};

use super::admission::CountedAs;
use super::event::SessionId;
use super::options::Flags;
use crate::identity::Requester;
use crate::lock_table::Applicant;

/// One waiter; a later arrival has a greater number, so order of id is order of arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WaiterId(u64);

/// The position of an acquire in the queue of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// A batch that was taken asks for it.
    Proposed,
    /// Its claim holds the key, or an earlier attempt under it is proposed.
    Holder,
    /// It is urgent, or its turn was due when it arrived. Behind all such that arrived before.
    Ahead(WaiterId),
    /// Behind all that arrived before this one, which was the first attempt of its call.
    Arrival(WaiterId),
}

impl Place {
    /// Returns the place of the same arrival, either ahead of ordinary waiters or among them.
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
    /// The same for the first attempt whose place it has inherited. It is only for reports: a
    /// client adds the wait in a reply to its lease, so that one counts from `arrived`.
    pub(super) first_arrived: u64,
    pub(super) key: Key,
    pub(super) lease: Lease,
    pub(super) applicant: Arc<Applicant>,
    /// The name for which its grant is to become sticky. The log does not learn it.
    pub(super) holder: Option<HolderName>,
    pub(super) flags: Flags,
    /// Monotonic time at which its wait ends in `T`.
    pub(super) deadline: u64,
    pub(super) counted_as: CountedAs,
    /// Where it stands until it is proposed.
    pub(super) place: Place,
    /// It is under way: a batch that was taken asks for its grant. It can't end in `T` any more.
    pub(super) proposed: bool,
}

impl Waiter {
    pub(super) fn limit(&self) -> Limit {
        self.applicant.limit
    }

    /// Returns its claim, if it is a request of level 2.
    pub(super) fn claim(&self) -> Option<Claim> {
        self.applicant.claim
    }

    /// Returns where it stands now.
    pub(super) fn position(&self) -> Place {
        if self.proposed {
            Place::Proposed
        } else {
            self.place
        }
    }

    /// True for an acquire without a wait.
    pub(super) fn is_try(&self) -> bool {
        self.deadline <= self.arrived
    }
}

/// All waiters of one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiters {
    records: BTreeMap<WaiterId, Waiter>,
    /// Those that have a claim.
    claims: BTreeSet<(Claim, Key, WaiterId)>,
    /// Those that are not proposed and whose wait goes on, by its end.
    deadlines: BTreeSet<(u64, WaiterId)>,
    /// Those that are not proposed and whose wait is over: each gets its `T` after a batch.
    over: BTreeSet<WaiterId>,
    /// The id of the next one to arrive.
    next: WaiterId,
    /// The next one to arrive when the newest batch was taken.
    next_at_batch: WaiterId,
    /// All before this one are confirmed.
    confirmed: WaiterId,
}

impl Waiters {
    /// Takes in a waiter that has arrived by `now` and is not proposed.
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

    /// Returns the acquires of `key` under `claim`, in order of arrival and so of attempt.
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

    /// Returns a waiter that is not answered: an id of an answered one is kept nowhere.
    pub(super) fn get(&self, id: WaiterId) -> &Waiter {
        self.records.get(&id).expect("the waiter is not answered")
    }

    /// Its answer is decided.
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

    /// It is under way now, until it is answered.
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

    /// A waiter whose wait is over at `now`, and which is confirmed.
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

    /// When the next wait is over.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// True if the wait of one is over that no batch confirms which was taken so far.
    pub(super) fn need_batch(&self) -> bool {
        self.over.last().is_some_and(|id| *id >= self.next_at_batch)
    }

    /// Returns true if a waiter stays in its queue although its wait has expired.
    pub(super) fn any_expired(&self) -> bool {
        !self.over.is_empty()
    }

    /// A batch is taken. Once it is applied, [`confirm`](Self::confirm) the returned value.
    pub(super) fn batch_taken(&mut self) -> WaiterId {
        self.next_at_batch = self.next;
        self.next
    }

    /// Confirms all that arrived before `next`; those of them whose wait is over, in order.
    pub(super) fn confirm(&mut self, next: WaiterId) -> Vec<WaiterId> {
        self.confirmed = next;
        self.over.range(..next).copied().collect()
    }

    /// True if a batch that was taken after it had arrived was applied.
    #[cfg(test)]
    pub(super) fn is_confirmed(&self, id: WaiterId) -> bool {
        id < self.confirmed
    }

    /// How many there are, and how many of them are not proposed.
    #[cfg(test)]
    pub(super) fn len(&self) -> (usize, usize) {
        (self.records.len(), self.deadlines.len() + self.over.len())
    }
}
