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
    /// If `waiter` is a retry that must not replace its claim's grant, returns the token of that
    /// grant, which the caller then releases. Call it just before `waiter` would go into a batch
    /// with this stamp.
    ///
    /// A grant must not be replaced if it expires by this stamp, if a release of it is in flight,
    /// or if the new lease would pass the maximum hold.
    pub(super) fn irreplaceable(&self, waiter: &Waiter, stamp: Stamp) -> Option<Token> {
        if waiter.place != Place::Holder {
            return None;
        }
        let held = self.keys.get(&waiter.key)?.grant_of(waiter)?;
        let hold_end = hold_end(held.since, waiter.requester.identity.hold_seconds_max);
        let is_too_long = stamp.0.saturating_add(waiter.lease.nanos()) > hold_end.0;
        // The mirror's `release` field can miss a release that is in flight. If the release was
        // proposed while the acquire itself was still in flight, the mirror had no grant to mark.
        // So search the batches in flight.
        let mut in_flight = self.in_flight.iter().flat_map(|batch| &batch.requests);
        let is_ending = held.grant.deadline <= stamp
            || in_flight.any(|request| request.ends(held) && request.key == waiter.key);
        (is_too_long || is_ending).then_some(held.grant.token)
    }

    /// Returns true if `waiter` is a retry that replaces a *permit*: a grant or a proposed acquire
    /// that accepts more than one holder. Each permit counts as one active key, and as one key in
    /// its identity's quota. The retry takes over that room, so neither limit may refuse it.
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
        // An exclusive grant has no room of its own to pass on, because it only shares the key's.
        // And room in one identity's quota cannot be passed to another identity.
        replaced.is_some_and(|(limit, charged)| limit != Limit::EXCLUSIVE && charged == name)
    }

    /// Moves the retry under `claim` from the front of the queue to an ordinary position, because
    /// the grant or attempt that it was to replace is gone. The retry may now wait for a long time,
    /// so it must pass the server's limits and its quota again.
    ///
    /// Call [`promote`](Self::promote) afterwards, which checks whether the new head of the queue
    /// can be proposed.
    pub(super) fn requeue(&mut self, key: &Key, claim: Option<Claim>, step: &mut Step) {
        // Usually there is no retry to move. Retries at the front sort before all other unproposed
        // acquires, so one check of the first shows whether there are any.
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
