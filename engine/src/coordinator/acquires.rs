//! Admits an acquire, and adds it to the queue of its key.
//!
//! Every acquire joins the queue, even if the key is free. The head of the queue is proposed when
//! the mirror shows that the key has room for it, or will have after the releases that are already
//! proposed. The next one follows by the same rule. So a later acquire cannot reach the log first,
//! and none is proposed only to find the key held.
//!
//! A *try* is an acquire that is not willing to wait. It is treated as a waiter whose wait has
//! already expired. If the key has room, the try is proposed like any acquire. Otherwise it stays
//! queued until a later commit [confirms](super::waiters) that this node still leads. It then times
//! out if the holders leave no room for it, or for the head of the queue. If the key becomes free
//! before then, the try can still be granted.
//!
//! The server limits the number of active keys, and of unanswered acquires (see
//! [`admission`](super::admission)). On admission, an acquire is counted against one of two limits:
//!
//! - It is *counted as in flight* if one of the next batches will answer it, because it need not
//!   wait or is a try. Despite the name, such an acquire need not have been proposed yet.
//! - Any other acquire is *counted as a waiter*.
//!
//! # Retries under one claim
//!
//! A client that has missed a reply sends its acquire again, with the same claim and a higher
//! attempt number. The new attempt takes over from the earlier one:
//!
//! | the earlier attempt | the new attempt |
//! |---|---|
//! | is queued | takes its position, and the earlier one is refused |
//! | is proposed | goes to the front, and waits for that outcome |
//! | holds the key | goes to the front, and is not blocked by the grant that it will replace |
//!
//! These rules only decide the order of the queue. The table decides whether a grant is replaced,
//! by the attempt number stored in the grant.
//!
//! A retry at the front (`Place::Holder`) is called a *replacement*. It stays there only while
//! there is something to replace: see [`replacements`](super::replacements).
//!
//! # Urgent acquires
//!
//! An urgent acquire only gets a better position in the queue. It ends no grant, and is subject to
//! every limit. It stays behind proposed acquires and replacements.
//!
//! It also stays behind an acquire that found the key free, which is already counted as in flight.
//! If the urgent acquire took the key first, the other could wait for a whole lease, although the
//! limits on waiters never admitted it. Operators would not see it in the list of waiters either.

use std::sync::Arc;

use wire::{Cause, HolderName, Key, Lease, Owner, Reply, Wait};

use super::admission::CountedAs;
use super::event::SessionId;
use super::keys::ReleaseProgress;
use super::options::Flags;
use super::outcomes::Answer;
use super::quotas::Charge;
use super::serving::Serving;
use super::sessions::{Input, Session};
use super::step::Step;
use super::waiters::{Place, Waiter, WaiterId};
use crate::identity::{Denial, Requester, Right};
use crate::lock_table::Applicant;

/// A wait times out this much early, so that the reply reaches the client before the client's own
/// deadline.
const WAIT_MARGIN_NANOS: u64 = 100_000_000;

/// An acquire that has just arrived, in one form for all protocol levels.
pub(super) struct Arrival {
    pub(super) session: SessionId,
    pub(super) requester: Arc<Requester>,
    /// Monotonic time, in nanoseconds.
    pub(super) arrived: u64,
    pub(super) wait: Wait,
    pub(super) lease: Lease,
    pub(super) owner: Owner,
    pub(super) key: Key,
    /// For level 1, this is an exclusive applicant without a claim.
    pub(super) applicant: Arc<Applicant>,
    /// The holder name, if the client intends to convert the grant to a sticky one.
    pub(super) holder: Option<HolderName>,
    pub(super) flags: Flags,
}

/// The reason why an acquire is not queued.
enum Refusal {
    /// The client's identity lacks this right, or has exceeded a limit of its own.
    Denied(Right, Denial),
    /// One of the server's limits is reached.
    Limit,
    /// Any other cause, which goes into the reply as it is.
    Other(Cause),
}

impl Serving {
    /// Handles an acquire: queues it, or refuses it at once.
    pub(super) fn acquire(&mut self, arrival: Arrival, disk_low: bool, step: &mut Step) {
        let wait = arrival.wait.nanos().saturating_sub(WAIT_MARGIN_NANOS);
        let mut waiter = Waiter {
            session: arrival.session,
            requester: arrival.requester,
            owner: arrival.owner,
            arrived: arrival.arrived,
            first_arrived: arrival.arrived,
            key: arrival.key,
            lease: arrival.lease,
            applicant: arrival.applicant,
            holder: arrival.holder,
            flags: arrival.flags,
            deadline: arrival.arrived.saturating_add(wait),
            // These two values are provisional. `let_in` sets the final ones.
            counted_as: CountedAs::InFlight,
            place: self.waiters.last_place().ranked(arrival.flags.is_urgent),
            proposed: false,
        };
        match self.let_in(&mut waiter, disk_low, step) {
            Ok(()) => self.insert_waiter(step.now, waiter, step.sessions),
            Err(cause) => step.reply(waiter.session, self.refusal(waiter, cause)),
        }
    }

    /// Runs the checks for an acquire, and sets its position in the queue. If it is refused, counts
    /// the refusal and returns the cause.
    pub(super) fn let_in(
        &mut self,
        waiter: &mut Waiter,
        disk_low: bool,
        step: &mut Step,
    ) -> Result<(), Cause> {
        let cause = match self.place(waiter, disk_low, step) {
            Ok(()) => return Ok(()),
            Err(Refusal::Other(cause)) => cause,
            Err(Refusal::Limit) => {
                self.metrics.turned_away(self.gauges().closed);
                Cause::Limit
            }
            Err(Refusal::Denied(right, denial)) => {
                let requester = Arc::clone(&waiter.requester);
                step.deny(requester, right, &waiter.key, denial);
                match denial {
                    Denial::Keys | Denial::Waiters => Cause::Limit,
                    Denial::Right | Denial::Prefix | Denial::Hold => Cause::Forbidden,
                }
            }
        };
        Err(cause)
    }

    /// Returns the reply that refuses an acquire. Level 1 has no causes, so there it is always
    /// busy.
    pub(super) fn refusal(&mut self, waiter: Waiter, cause: Cause) -> Reply {
        let is_claimed = waiter.claim().is_some();
        let Waiter { owner, key, .. } = waiter;
        if !is_claimed {
            return Reply::Busy { owner, key };
        }
        // The metric `claims_busy` leaves out four causes that arise in ordinary use: a client
        // retries, cancels, goes silent, or already holds the key by name. It counts every other
        // cause, including a missing right and a quarantine.
        let is_busy = !matches!(
            cause,
            Cause::Repeated | Cause::Superseded | Cause::Silent | Cause::HeldByName
        );
        self.metrics.claims_busy += u64::from(is_busy);
        Reply::Refused { owner, cause, key }
    }

    /// Checks rights, limits and quota. Sets `waiter.place`, the position in the queue, and
    /// `waiter.counted_as`, the limit that it counts against. The caller inserts it into the queue.
    fn place(
        &mut self,
        waiter: &mut Waiter,
        disk_low: bool,
        step: &mut Step,
    ) -> Result<(), Refusal> {
        let identity = &waiter.requester.identity;
        let allowed = identity.check_acquire(waiter.key.as_str(), waiter.lease);
        let denied = |right| move |denial| Refusal::Denied(right, denial);
        allowed.map_err(denied(Right::Acquire))?;
        if waiter.flags.is_urgent {
            let allowed = identity.check_right(Right::Urgent);
            allowed.map_err(denied(Right::Urgent))?;
            // Suppose that readers hold the key. A try for another read lock had to queue behind
            // another acquire. A commit has confirmed the try, and it is about to be proposed. An
            // urgent writer overtakes the try, and waits for the readers. The try must now time
            // out, but that happens only when a batch is applied. Neither the writer nor a
            // confirmed try causes one. So request a batch, even an empty one, if a try may be
            // queued.
            self.stamp_due |= self.waiters.any_expired();
        }
        // If the grant is meant to become sticky, refuse now if it could not.
        self.check_name(waiter, step.now).map_err(Refusal::Other)?;
        // The log has a little disk space in reserve. Refusing acquires leaves that space to
        // releases and renewals. A retry whose claim holds the key is refused too, because
        // replacing the grant writes to the log like any other acquire. The old grant stays.
        if disk_low {
            return Err(Refusal::Other(Cause::DiskFull));
        }
        // If this is a retry, take over from the earlier attempt. A queued attempt is refused and
        // removed first, so that the checks below do not count one call twice. If they then refuse
        // the retry as well, the call has no attempt left in the queue.
        let inherited = self.succeed(waiter, step)?;
        let is_due = self.is_due(waiter);
        // `ranked(true)` sorts the acquire among the urgent ones, and `ranked(false)` among the
        // ordinary ones. An acquire that need not wait joins the urgent ones, so that no later one
        // overtakes it. A replacement stays at the front either way.
        waiter.place = waiter.place.ranked(is_due || waiter.flags.is_urgent);
        waiter.counted_as = match inherited {
            // The earlier attempt was admitted as a waiter, and the retry takes over its room. So
            // the retry is not refused, even if the limit on waiters was reached meanwhile.
            Some(CountedAs::Waiter) => CountedAs::Waiter,
            _ => self.admit(waiter, is_due, step.now).ok_or(Refusal::Limit)?,
        };
        self.check_quota(waiter, is_due)
            .map_err(denied(Right::Acquire))
    }

    /// Lets `waiter` take over from an earlier attempt under its claim, if there is one. The name
    /// means "be the successor of". The three cases are under "Retries under one claim" at the top
    /// of this file.
    ///
    /// If the earlier attempt was still queued, refuses that attempt, and returns how it was
    /// counted. Otherwise returns `None`.
    fn succeed(
        &mut self,
        waiter: &mut Waiter,
        step: &mut Step,
    ) -> Result<Option<CountedAs>, Refusal> {
        let (Some(claim), Some(state)) = (waiter.claim(), self.keys.get(&waiter.key)) else {
            return Ok(None);
        };
        let held = state.grant_of(waiter);
        let queued = self.waiters.of_claim(claim, &waiter.key).next_back();
        let queued = queued.map(|id| (id, self.waiters.get(id)));
        let granted = held.map(|held| held.applicant.attempt);
        let asked = queued.map(|(_, earlier)| earlier.applicant.attempt);
        // A delayed or duplicated request must not displace the attempt that the client is using.
        // So the attempt number must exceed both the grant's and the queued acquire's. (`None` is
        // less than any `Some`, so a first attempt passes.)
        if Some(waiter.applicant.attempt) <= granted.max(asked) {
            return Err(Refusal::Other(Cause::Repeated));
        }
        if held.is_some() || queued.is_some_and(|(_, earlier)| earlier.proposed) {
            waiter.place = Place::Holder;
        } else if let Some((_, earlier)) = queued {
            // Keep the earlier attempt's position, unless the new one's is better. If only the
            // retry is urgent, it therefore joins the urgent acquires at their end.
            waiter.place = waiter.place.min(earlier.place);
        }
        // A proposed attempt cannot be refused any more. Its outcome will answer it.
        let Some((id, earlier)) = queued.filter(|(_, earlier)| !earlier.proposed) else {
            return Ok(None);
        };
        let counted_as = earlier.counted_as;
        waiter.first_arrived = earlier.first_arrived;
        self.conclude(id, Answer::Refused(Cause::Superseded), step);
        Ok(Some(counted_as))
    }

    /// Returns true if it is already `waiter`'s turn, so that it need not wait: it will be first in
    /// the queue, and the key will have room once the pending releases are applied.
    fn is_due(&self, waiter: &Waiter) -> bool {
        self.keys.get(&waiter.key).is_none_or(|state| {
            // `waiter` is first if it is a replacement, if the queue is empty, or if it is urgent
            // and sorts before the present head.
            let passes = |(first, _): &(Place, _)| waiter.flags.is_urgent && waiter.place < *first;
            let is_first =
                waiter.place == Place::Holder || state.queue.keys().next().is_none_or(passes);
            is_first && state.has_room(waiter, ReleaseProgress::Pending)
        })
    }

    /// Returns whether a new acquire counts as in flight or as a waiter, or `None` if one of the
    /// server's limits refuses it.
    fn admit(&self, waiter: &Waiter, is_due: bool, now: u64) -> Option<CountedAs> {
        let state = self.keys.get(&waiter.key);
        // `needs_place` is true if this acquire raises the count of active keys. The first acquire
        // of a key does. So does each *shared* acquire (one that accepts several holders) after the
        // first shared one: three readers of one key count as three active keys.
        let needs_place = state.is_none_or(|state| state.needs_place(waiter.limit()));
        // A retry is exempt from the limit on active keys if it only replaces its own shared grant
        // or proposed attempt.
        if needs_place && !self.keys.are_admitted() && !self.replaces_permit(waiter) {
            return None;
        }
        // The acquire need not wait, or its wait has expired. One of the next batches will grant it
        // or time it out, so it does not count as a waiter.
        if is_due || waiter.deadline <= now {
            self.admission
                .acquires
                .is_open()
                .then_some(CountedAs::InFlight)
        } else {
            let queued = state.map_or(0, |state| state.queued);
            let has_room = queued < self.admission.waiters_per_key_max;
            (has_room && self.admission.waiters.is_open()).then_some(CountedAs::Waiter)
        }
    }

    /// Checks that the quota of its identity has room for an acquire that has just arrived.
    fn check_quota(&self, waiter: &Waiter, is_due: bool) -> Result<(), Denial> {
        let identity = &waiter.requester.identity;
        // A retry that replaces a shared grant or attempt adds no key to the quota.
        let (charge, is_counted) = (Charge::of(waiter), self.replaces_permit(waiter));
        self.quotas
            .check(identity, &waiter.key, charge, is_counted)?;
        // A try on a busy key does not count as a waiter, and adds no key to the quota if its
        // identity already uses that key. So the check above would admit any number of tries, and
        // they need a limit of their own.
        if waiter.counted_as == CountedAs::InFlight && !is_due {
            self.quotas.check_try(identity)?;
        }
        Ok(())
    }

    /// Times out the waiters whose wait has expired, if a batch that was proposed after their
    /// arrival has committed. The others must wait for such a batch.
    pub(super) fn end_waits(&mut self, step: &mut Step) {
        // `due` returns the next waiter that may be timed out.
        while let Some(id) = self.waiters.due(step.now) {
            self.conclude(id, Answer::TimedOut, step);
        }
    }

    /// Refuses the queued acquires of a session whose client seems to be dead. Each would otherwise
    /// be granted in its turn, and block the key for a whole lease. None of them is proposed, so
    /// the refusal is definitive.
    pub(super) fn drop_silent(&mut self, id: SessionId, step: &mut Step) {
        let Some(session) = step.sessions.get(id) else {
            return;
        };
        for waiter in self.unproposed(session) {
            // An acquire that counts as in flight is left alone: one of the next batches answers
            // it.
            if self.waiters.get(waiter).counted_as == CountedAs::Waiter {
                self.metrics.silent += 1;
                self.conclude(waiter, Answer::Refused(Cause::Silent), step);
            }
        }
    }

    /// Drops the watches and queued acquires of a session whose input has ended, since no client
    /// waits for them. Proposed acquires stay until their outcomes arrive.
    pub(super) fn input_ended(&mut self, id: SessionId, step: &mut Step) {
        let Some(session) = step.sessions.get_mut(id) else {
            return;
        };
        self.watches.drop_all(std::mem::take(&mut session.watches));
        let malformed = matches!(session.input, Input::Malformed(_));
        for waiter in self.unproposed(session) {
            // After malformed input the client can still read. So keep the acquires that the next
            // batches will answer, and drop only those that would have to wait.
            if !(malformed && self.waiters.get(waiter).counted_as == CountedAs::InFlight) {
                self.remove_waiter(waiter, step.sessions);
            }
        }
    }

    /// Drops the watches and queued acquires of a closed session. Proposed acquires stay until
    /// their outcomes arrive, so that their grants can be released.
    pub(super) fn closed(&mut self, session: Session, step: &mut Step) {
        for waiter in self.unproposed(&session) {
            self.remove_waiter(waiter, step.sessions);
        }
        self.watches.drop_all(session.watches);
    }

    /// Returns the session's acquires that have not been proposed.
    pub(super) fn unproposed(&self, session: &Session) -> Vec<WaiterId> {
        let is_unproposed = |id: &WaiterId| !self.waiters.get(*id).proposed;
        let ids = session.waiters.iter().copied();
        ids.filter(is_unproposed).collect()
    }
}
