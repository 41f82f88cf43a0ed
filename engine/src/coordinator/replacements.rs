//! Decides when a retry may skip the queue.
//!
//! If a claim holds its key, a higher attempt under that claim goes to the front
//! ([`Place::Holder`]). Otherwise a client that has missed a reply would wait for its own grant.
//! But that place must never let a client hold the key for longer. There are two ways in which it
//! could:
//!
//! - *The client releases and acquires under one claim.* The table would make a fresh grant with a
//!   fresh maximum hold, ahead of all waiters, again and again. So the attempt is proposed only if
//!   the table is sure to find the grant that it replaces. If that grant ends first, the attempt is
//!   [queued again](Serving::requeue), by its own time of arrival.
//! - *The replacement comes near the end of the maximum hold.* The table would give it a full
//!   lease, and the client would count on that. So the grant is released instead, and the attempt
//!   queues like a new call. That is safe, because a client never uses the grant of an attempt that
//!   it has retried.
//!
//! These rules are in the coordinator, not in the table, because nodes of older releases apply the
//! same log and must get the same outcomes.

use wire::{Claim, Key, Limit, Token};

use super::outcomes::Answer;
use super::serving::Serving;
use super::step::Step;
use super::waiters::{Place, Waiter};
use crate::lock_table::{Stamp, hold_end};

impl Serving {
    /// Returns the token of the grant that `waiter` would replace, if a batch with this stamp must
    /// not replace it: the grant is about to end, or the new lease would exceed the maximum hold.
    pub(super) fn irreplaceable(&self, waiter: &Waiter, stamp: Stamp) -> Option<Token> {
        if waiter.place != Place::Holder {
            return None;
        }
        let held = self.keys.get(&waiter.key)?.grant_of(waiter)?;
        let hold_end = hold_end(held.since, waiter.requester.identity.hold_seconds_max);
        let is_too_long = stamp.0.saturating_add(waiter.lease.nanos()) > hold_end.0;
        // Search the batches too: a release that was proposed before the mirror had the grant could
        // not be marked on it.
        let mut in_flight = self.in_flight.iter().flat_map(|batch| &batch.requests);
        let is_ending = held.grant.deadline <= stamp
            || in_flight.any(|request| request.ends(held) && request.key == waiter.key);
        (is_too_long || is_ending).then_some(held.grant.token)
    }

    /// Returns true if `waiter` replaces a shared grant or attempt that is already counted for its
    /// identity. It then needs no place among the active keys, and no room in the quota.
    pub(super) fn replaces_permit(&self, waiter: &Waiter) -> bool {
        if waiter.place != Place::Holder {
            return false;
        }
        let held = self
            .keys
            .get(&waiter.key)
            .and_then(|state| state.grant_of(waiter));
        let replaced = match self.waiters.proposed_attempt(waiter) {
            Some(earlier) => Some((earlier.limit(), earlier.requester.identity.charged_name())),
            None => held.map(|held| (held.limit(), held.charged_to())),
        };
        let name = waiter.requester.identity.charged_name();
        replaced.is_some_and(|(limit, charged)| limit != Limit::EXCLUSIVE && charged == name)
    }

    /// Moves the queued attempt under `claim` from the front to an ordinary place, because the
    /// grant or attempt that it was to replace is gone. It may now wait for a long time, so it must
    /// pass the limits again. [`promote`](Self::promote) the key afterwards.
    pub(super) fn requeue(&mut self, key: &Key, claim: Option<Claim>, step: &mut Step) {
        // Replacements sort first, so the head of the queue shows whether there are any.
        let first = self
            .keys
            .get(key)
            .and_then(|state| state.unproposed().next());
        let has_holders = first.is_some_and(|id| self.waiters.get(id).place == Place::Holder);
        let Some(claim) = claim.filter(|_| has_holders) else {
            return;
        };
        let newest = self.waiters.of_claim(claim, key).next_back();
        let Some(id) = newest.filter(|id| !self.waiters.get(*id).proposed) else {
            return;
        };
        let mut waiter = self.unqueue(id, step.sessions);
        waiter.place = Place::Arrival(id).ranked(waiter.flags.is_urgent);
        // The disk was checked on arrival.
        match self.let_in(&mut waiter, false, step) {
            Ok(()) => self.insert_waiter(step.now, waiter, step.sessions),
            Err(cause) => self.answer(waiter, Answer::Refused(cause), step),
        }
    }
}
