//! Decides when a retry may skip the queue.
//!
//! A client that has missed the reply to an acquire sends it again, with the same claim and a
//! higher attempt number. The first attempt may have been granted. If the retry queued normally,
//! the client would wait for its own grant. So the retry goes to the front of the queue
//! ([`Place::Holder`]), and the table *replaces* the old grant with a new one.
//!
//! An identity may have a *maximum hold*: the longest time for which it may keep a key. A
//! replacement inherits the start of the old grant, so it does not restart that time. But the
//! position at the front could still let a client keep a key for too long, in two ways.
//!
//! # The grant ends before it is replaced
//!
//! 1. Client A holds a key, and B waits for it.
//! 2. A sends a higher attempt, which goes to the front, and also releases its grant.
//! 3. The release is applied first. The table finds nothing to replace, so A gets a fresh grant
//!    with a fresh maximum hold.
//! 4. A repeats this, and B waits for ever.
//!
//! So a retry is proposed from the front only if the table is sure to find the grant that it
//! replaces. If that grant ends first, the retry is [queued again](Serving::requeue) by its own
//! time of arrival, which puts A behind B.
//!
//! # The new lease would pass the maximum hold
//!
//! 1. A has held a key for 55 s, and its maximum hold is 60 s.
//! 2. A retries with a lease of 30 s.
//! 3. The table checks only that the 60 s have not passed yet. It grants the whole lease, and A
//!    counts on the key until 85 s.
//!
//! So the coordinator releases the old grant instead, and the retry queues like a new call. That is
//! safe, because a client never uses the grant of an attempt that it has retried.
//!
//! # Why the table does not enforce this
//!
//! Nodes of older releases apply the same log and must get the same outcomes. So the table's rules
//! cannot change, and the coordinator enforces these two by what it proposes.

use wire::{Claim, Key, Limit, Token};

use super::outcomes::Answer;
use super::serving::Serving;
use super::step::Step;
use super::waiters::{Place, Waiter};
use crate::lock_table::{Stamp, hold_end};

impl Serving {
    /// Checks a retry just before it would go into the batch with this stamp. Returns `None` if
    /// `waiter` may be proposed. Otherwise returns the token of the grant that it was to replace,
    /// and the caller proposes a release of that grant instead.
    ///
    /// A grant must not be replaced in two cases:
    ///
    /// - The new lease would pass the maximum hold.
    /// - The grant is ending: it expires by this stamp, or a release of it is in flight. The table
    ///   would find nothing to replace, and would start a fresh maximum hold. Releasing such a
    ///   grant is redundant but harmless. What matters is that the retry stays out of the batch.
    pub(super) fn irreplaceable(&self, waiter: &Waiter, stamp: Stamp) -> Option<Token> {
        if waiter.place != Place::Holder {
            return None;
        }
        let held = self.keys.get(&waiter.key)?.grant_of(waiter)?;
        let hold_end = hold_end(held.since, waiter.requester.identity.hold_seconds_max);
        let is_too_long = stamp.0.saturating_add(waiter.lease.nanos()) > hold_end.0;
        // Search the batches in flight, because `held.release` can miss a release. Suppose that the
        // client withdrew its claim while its first attempt was in flight. The mirror had no grant
        // to mark then, and the grant that it has now is unmarked.
        let mut in_flight = self.in_flight.iter().flat_map(|batch| &batch.requests);
        let is_ending = held.grant.deadline <= stamp
            || in_flight.any(|request| request.ends(held) && request.key == waiter.key);
        (is_too_long || is_ending).then_some(held.grant.token)
    }

    /// Returns true if `waiter` is a retry that replaces a shared grant, or a shared attempt that
    /// is proposed. *Shared* means that it accepts several holders, like a semaphore's permit.
    ///
    /// Each of those counts as one active key, and as one key in its identity's quota. The retry
    /// takes over that room, so neither limit may refuse it.
    pub(super) fn replaces_permit(&self, waiter: &Waiter) -> bool {
        if waiter.place != Place::Holder {
            return false;
        }
        let held = self
            .keys
            .get(&waiter.key)
            .and_then(|state| state.grant_of(waiter));
        // If an earlier attempt is in flight, the retry will replace that attempt's grant.
        // Otherwise it replaces the grant that the claim has now.
        let replaced = match self.waiters.proposed_attempt(waiter) {
            Some(earlier) => Some((earlier.limit(), earlier.requester.identity.charged_name())),
            None => held.map(|held| (held.limit(), held.charged_to())),
        };
        let name = waiter.requester.identity.charged_name();
        // An exclusive grant adds nothing to either count beyond its key, so replacing it frees no
        // room. The identity must match too: if A's grant is replaced by a retry from B, the room
        // is freed in A's quota, and B still needs room in its own.
        replaced.is_some_and(|(limit, charged)| limit != Limit::EXCLUSIVE && charged == name)
    }

    /// Moves the retry under `claim` from the front of the queue to an ordinary position, because
    /// the grant or attempt that it was to replace is gone. The retry may now wait for a long time,
    /// so it must pass the server's limits and its quota again.
    ///
    /// Call [`promote`](Self::promote) afterwards, which checks whether the new head of the queue
    /// can be proposed.
    pub(super) fn requeue(&mut self, key: &Key, claim: Option<Claim>, step: &mut Step) {
        // Usually there is no retry to move. `has_holders` is true if any retry stands at the front
        // (`Place::Holder`). Those sort before all other unproposed acquires, so it is enough to
        // check the first.
        let first = self
            .keys
            .get(key)
            .and_then(|state| state.unproposed().next());
        let has_holders = first.is_some_and(|id| self.waiters.get(id).place == Place::Holder);
        let Some(claim) = claim.filter(|_| has_holders) else {
            return;
        };
        // Only the newest attempt can still be queued, because each attempt supersedes the one
        // before. If it is already proposed, its outcome will answer it.
        let newest = self.waiters.of_claim(claim, key).next_back();
        let Some(id) = newest.filter(|id| !self.waiters.get(*id).proposed) else {
            return;
        };
        let mut waiter = self.unqueue(id, step.sessions);
        // Ids increase in order of arrival, so the retry's own id gives it its fair position.
        waiter.place = Place::Arrival(id).ranked(waiter.flags.is_urgent);
        // `false` skips the check for a full disk, which this acquire passed when it arrived.
        match self.let_in(&mut waiter, false, step) {
            Ok(()) => self.insert_waiter(step.now, waiter, step.sessions),
            Err(cause) => self.answer(waiter, Answer::Refused(cause), step),
        }
    }
}
