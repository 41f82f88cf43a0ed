//! Releases, renewals and withdrawals, which reach the next batch through the *lane*. The requests
//! of [`sticky`](super::sticky) use the lane too.
//!
//! A *release* names a grant by its token. A *withdrawal* names it by its claim. With a token as
//! well, a withdrawal is how a client of level 2 or later releases its lock. Without a token, it
//! cancels an acquire whose result the client does not know.
//!
//! These three requests are never refused because of a limit on acquires, a quota or a full disk. A
//! refusal would cost a holder its lock, or keep a key from being freed.
//!
//! The lane's size bounds them instead. The lane has a fixed number of *places*. A session takes a
//! place before it passes a request to the coordinator, and [`Effect::ReleaseSettled`] returns the
//! place.
//!
//! # A release without the right
//!
//! A release that its identity may not make must *not* be refused at once. The reason is how a
//! client of level 1 times its lease. While the client waits for a grant, it sends releases as
//! *probes*. If a probe is answered before the grant, the client concludes that its lease began
//! after it sent that probe. An immediate refusal would break that reasoning:
//!
//! 1. The client's acquire is stamped at 0 s with a lease of 10 s, but its commit is slow.
//! 2. At 3 s the client sends a release, which is refused at once.
//! 3. The grant arrives. The client counts its lease until 13 s, but the table ends it at 10 s.
//!
//! So such a release goes through the log like any other, with a token that frees nothing.
//!
//! No client counts a lease from a refused renewal or withdrawal, so those are refused at once.

use std::sync::Arc;

use wire::{Cause, Envelope, Key, Release, Renew, Reply, Token, Withdraw};

use super::event::{Effect, SessionId};
use super::keys::{MirroredGrant, ReleaseProgress};
use super::outcomes::Answer;
use super::serving::{RequestKind, Serving, TableRequest};
use super::step::Step;
use crate::identity::Right;

/// A token that is never issued, so releasing it frees nothing. A waiting client uses it for its
/// probes, which need no right.
pub(super) const NO_TOKEN: Token = Token::new(0);

impl Serving {
    /// Handles a release. It always goes through the log, even if the mirror has no such grant.
    pub(super) fn release(&mut self, id: SessionId, release: Release, step: &mut Step) {
        // The reply repeats the client's token (`echo`), even if the command gets another.
        let Release { token: echo, key } = release;
        let is_allowed = echo == NO_TOKEN || is_allowed(id, Right::Release, &key, step);
        let kind = RequestKind::Release {
            token: if is_allowed { echo } else { NO_TOKEN },
            echo,
            session: Some(id),
            is_forced: false,
        };
        self.enter_lane(id, TableRequest { key, kind }, step);
    }

    /// Handles a renewal. Only the table decides whether the grant is still current.
    pub(super) fn renew(&mut self, session: SessionId, renew: Renew, step: &mut Step) {
        if !is_allowed(session, Right::Acquire, &renew.key, step) {
            self.metrics.renewals_refused += 1;
            return refuse(session, renew.owner, Cause::Forbidden, renew.key, step);
        }
        let asking = step.sessions.get(session).expect("the session may ask");
        let key = renew.key.clone();
        let kind = RequestKind::Renew {
            session,
            renew,
            hold_seconds_max: asking.requester.identity.hold_seconds_max,
        };
        self.enter_lane(session, TableRequest { key, kind }, step);
    }

    /// Handles a withdrawal. If an acquire under the claim is already proposed, it precedes the
    /// withdrawal in the log, so the table ends the grant that it makes.
    pub(super) fn withdraw(&mut self, session: SessionId, withdraw: Withdraw, step: &mut Step) {
        let key = withdraw.key.clone();
        // Without a token, the client cancels its call. That includes attempts that are still
        // queued, which the table does not know. Cancelling those needs no right to release.
        if withdraw.token.is_none() {
            let ids = self.waiters.of_claim(withdraw.claim, &key);
            let queued: Vec<_> = ids.filter(|id| !self.waiters.get(*id).proposed).collect();
            for id in queued {
                self.conclude(id, Answer::Refused(Cause::Superseded), step);
            }
        }
        if !is_allowed(session, Right::Release, &key, step) {
            // With a token this was a release, so count it as a release that ended nothing.
            self.metrics.claims_not_current += u64::from(withdraw.token.is_some());
            return refuse(session, withdraw.owner, Cause::Forbidden, key, step);
        }
        let kind = RequestKind::Withdraw { session, withdraw };
        self.enter_lane(session, TableRequest { key, kind }, step);
    }

    /// Releases a grant whose reply could not be delivered.
    pub(super) fn give_back(&mut self, key: &Key, token: Token) {
        let held = self.keys.get(key).and_then(|state| state.grant(token));
        // If the grant has ended, there is nothing to do. If it has become sticky, the client must
        // have learned its token after all, so the grant is in use and must stay.
        let Some(held) = held.filter(|held| held.sticky().is_none()) else {
            return;
        };
        let kind = RequestKind::own_release(token, held.applicant.claim);
        self.metrics.given_back += u64::from(self.release_without_session(key, token, kind));
    }

    /// Releases a grant for an operator.
    pub(super) fn force_release(&mut self, key: &Key, token: Token) {
        let kind = RequestKind::Release {
            token,
            echo: token,
            session: None,
            is_forced: true,
        };
        self.metrics.forced += u64::from(self.release_without_session(key, token, kind));
    }

    /// Queues a release and returns true, unless the grant has ended or is already being released.
    /// So there is at most one such release for each grant, and it needs no place in the lane.
    fn release_without_session(&mut self, key: &Key, token: Token, kind: RequestKind) -> bool {
        let held = self.keys.get(key).and_then(|state| state.grant(token));
        if held.is_none_or(|held| held.release != ReleaseProgress::NotAsked) {
            return false;
        }
        let key = key.clone();
        self.push(TableRequest { key, kind });
        true
    }

    /// Queues a session's request for the next batch. The counters named `releases` count every
    /// kind of request in the lane.
    pub(super) fn enter_lane(&mut self, id: SessionId, request: TableRequest, step: &mut Step) {
        let session = step.sessions.get_mut(id).expect("the session may ask");
        session.releases += 1;
        self.releases += 1;
        self.push(request);
    }

    /// Replies to a request whose outcome has arrived, and returns its place in the lane.
    pub(super) fn leave_lane(&mut self, id: SessionId, reply: Envelope<Reply>, step: &mut Step) {
        self.releases -= 1;
        if let Some(session) = step.sessions.get_mut(id) {
            session.releases -= 1;
            step.reply(id, reply);
        }
        // Return the place even if the session has closed. Otherwise the lane would shrink.
        step.effects.push(Effect::ReleaseSettled);
        step.finish_if_done(id);
    }

    /// Queues `request` for the next batch. If it releases a grant, notes that in the mirror.
    fn push(&mut self, request: TableRequest) {
        self.mark_release(&request, ReleaseProgress::Pending);
        self.pending.push_back(request);
    }

    /// Records `progress` on the grant that `request` releases, so that the next waiter can be
    /// proposed right behind the release. Returns false if the request releases no grant in the
    /// mirror.
    pub(super) fn mark_release(
        &mut self,
        request: &TableRequest,
        progress: ReleaseProgress,
    ) -> bool {
        if let RequestKind::Acquire(_) | RequestKind::Renew { .. } | RequestKind::Sticky(_) =
            request.kind
        {
            return false;
        }
        let is_named = |held: &&mut MirroredGrant| request.ends(held);
        let state = self.keys.get_mut(&request.key);
        let Some(held) = state.and_then(|state| state.grants.iter_mut().find(is_named)) else {
            return false;
        };
        // A release by token is sure to end the grant, but a withdrawal needs the grant's claim.
        // The grant is *unsettled* while an unanswered request, such as a conversion to a sticky
        // grant, may take that claim away. The withdrawal would then end nothing, and a waiter
        // proposed behind it would find the key held. So a withdrawal does not mark an unsettled
        // grant.
        if held.unsettled == 0 || matches!(request.kind, RequestKind::Release { .. }) {
            held.release = held.release.max(progress);
        }
        true
    }
}

/// Returns true if the session has `right` for `key`. Otherwise the denial is counted and logged.
pub(super) fn is_allowed(id: SessionId, right: Right, key: &Key, step: &mut Step) -> bool {
    let requester = &step
        .sessions
        .get(id)
        .expect("the session may ask")
        .requester;
    let Err(denial) = requester.identity.check(right, key.as_str()) else {
        return true;
    };
    step.deny(Arc::clone(requester), right, key, denial);
    false
}

/// Refuses a request before it is queued, and returns the place that its session took in the lane.
pub(super) fn refuse(id: SessionId, owner: wire::Owner, cause: Cause, key: Key, step: &mut Step) {
    step.reply(id, Reply::Refused { owner, cause, key });
    step.effects.push(Effect::ReleaseSettled);
}
