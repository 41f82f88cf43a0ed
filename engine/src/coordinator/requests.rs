//! From the requests of sessions to queues and pending requests.
//!
//! Every acquire joins the queue of its key. The first is put to the lock table when the mirror
//! shows that the key is free, or is being released; the next one follows when the first is
//! answered. So no later acquire can reach the log first, and no waiter is asked for in vain. An
//! acquire without a wait is one whose wait is over at once: it gets its `T` as soon as that is
//! [confirmed](super::waiters), unless it has come to be first by then.
//!
//! # Requests that an identity may not make
//!
//! Such an acquire gets its `B` at once, like one that meets a limit. Such a release must *not* get
//! its `N` at once. A client counts a lease from the sending of a release that was answered before
//! the grant. An `N` that overtook a grant in flight would make the client believe in a lease that
//! is over. So the release goes through the log like any other, under a token that frees nothing.

use std::sync::Arc;

use wire::{Acquire, Key, Release, Reply, Token, Wait};

use super::admission::CountedAs;
use super::event::SessionId;
use super::keys::ReleaseProgress;
use super::quotas::Claim;
use super::serving::{PendingRelease, Serving};
use super::sessions::{Input, Session};
use super::step::Step;
use super::waiters::{Waiter, WaiterId};
use crate::identity::{Denial, Identity, Requester, Right};

/// The token that is never issued. Clients release it to learn the time, which needs no right.
const NO_TOKEN: Token = Token::new(0);

/// How much before its limit a wait ends in `T`, in nanoseconds: the reply is to reach the client
/// before the client's own deadline.
const WAIT_MARGIN_NANOS: u64 = 100_000_000;

impl Serving {
    /// Takes in an acquire of a session that may ask.
    pub(super) fn acquire(
        &mut self,
        id: SessionId,
        requester: Arc<Requester>,
        arrived: u64,
        acquire: Acquire,
        step: &mut Step,
    ) {
        let Acquire {
            wait,
            lease,
            owner,
            key,
        } = acquire;
        let deadline = wait_deadline(arrived, wait);
        let counted_as = self.admit(&key, deadline <= step.now);
        let identity = &requester.identity;
        let allowed = identity.check(Right::Acquire, key.as_str()).and_then(|()| {
            counted_as.map_or(Ok(()), |counted_as| {
                self.check_quota(identity, &key, counted_as)
            })
        });
        let (Some(counted_as), Ok(())) = (counted_as, allowed) else {
            match allowed {
                Ok(()) => self.metrics.turned_away(self.gauges().closed),
                Err(denial) => step.deny(requester, Right::Acquire, &key, denial),
            }
            step.reply(id, Reply::Busy { owner, key });
            return;
        };
        let waiter = Waiter {
            session: id,
            requester,
            owner,
            arrived,
            key,
            lease,
            deadline,
            counted_as,
            proposed: false,
        };
        self.insert_waiter(step.now, waiter, step.sessions);
    }

    /// Returns the limit that counts an acquire which has just arrived, if there is room for it.
    fn admit(&self, key: &Key, is_over: bool) -> Option<CountedAs> {
        let state = self.keys.get(key);
        let is_first = state.is_none_or(|state| state.is_open());
        if is_first || is_over {
            let is_admitted = state.is_some() || self.keys.are_admitted();
            let has_room = self.admission.acquires.is_open() && is_admitted;
            has_room.then_some(CountedAs::InFlight)
        } else {
            let queued = state.map_or(0, |state| state.queued);
            let has_room = queued < self.admission.waiters_per_key_max;
            (has_room && self.admission.waiters.is_open()).then_some(CountedAs::Waiter)
        }
    }

    /// Checks that the quota of `identity` has room for an acquire that has just arrived.
    fn check_quota(
        &self,
        identity: &Identity,
        key: &Key,
        counted_as: CountedAs,
    ) -> Result<(), Denial> {
        self.quotas
            .check(identity, key, Claim::Acquire(counted_as))?;
        let is_taken = || self.keys.get(key).is_some_and(|state| !state.is_open());
        if identity.quota.is_some() && counted_as == CountedAs::InFlight && is_taken() {
            self.quotas.check_try(identity)?;
        }
        Ok(())
    }

    /// Takes in a release of a session that may ask. It always goes to the table, whatever its
    /// token.
    pub(super) fn release(&mut self, id: SessionId, release: Release, step: &mut Step) {
        let Release { token: echo, key } = release;
        let session = step.sessions.get_mut(id).expect("the session may ask");
        session.releases += 1;
        let identity = &session.requester.identity;
        let token = match identity.check(Right::Release, key.as_str()) {
            Err(denial) if echo != NO_TOKEN => {
                let requester = Arc::clone(&session.requester);
                step.deny(requester, Right::Release, &key, denial);
                NO_TOKEN
            }
            _ => echo,
        };
        self.releases += 1;
        self.mark_release(&key, token, ReleaseProgress::Pending);
        let release = PendingRelease {
            token,
            echo,
            session: Some(id),
        };
        self.push_release(key, release);
    }

    /// Notes how far a release of `token` has come.
    pub(super) fn mark_release(&mut self, key: &Key, token: Token, progress: ReleaseProgress) {
        if let Some(state) = self.keys.get_mut(key)
            && let Some(held) = &mut state.held
            && held.grant.token == token
        {
            held.release = held.release.max(progress);
        }
    }

    /// Ends every wait that is over, if its `T` is confirmed.
    pub(super) fn end_waits(&mut self, step: &mut Step) {
        while let Some(id) = self.waiters.due(step.now) {
            self.time_out(id, step);
        }
    }

    /// Drops the acquires of a session whose input is over, since no client waits for them. What is
    /// proposed stays until its outcome is known, and after malformed input so does what needs no
    /// waiting.
    pub(super) fn input_ended(&mut self, id: SessionId, step: &mut Step) {
        let Some(session) = step.sessions.get(id) else {
            return;
        };
        let malformed = matches!(session.input, Input::Malformed(_));
        for waiter in self.unproposed(session) {
            if !(malformed && self.waiters.get(waiter).counted_as == CountedAs::InFlight) {
                self.remove_waiter(waiter, step.sessions);
            }
        }
    }

    /// Drops the waiters of a session that is gone. What is proposed stays until its outcome is
    /// known.
    pub(super) fn closed(&mut self, session: &Session, step: &mut Step) {
        for waiter in self.unproposed(session) {
            self.remove_waiter(waiter, step.sessions);
        }
    }

    /// Returns the session's acquires that are in no batch.
    pub(super) fn unproposed(&self, session: &Session) -> Vec<WaiterId> {
        let is_unproposed = |id: &WaiterId| !self.waiters.get(*id).proposed;
        let ids = session.waiters.iter().copied();
        ids.filter(is_unproposed).collect()
    }
}

/// When a wait that began at `arrived` ends in `T`.
fn wait_deadline(arrived: u64, wait: Wait) -> u64 {
    arrived.saturating_add(wait.nanos().saturating_sub(WAIT_MARGIN_NANOS))
}
