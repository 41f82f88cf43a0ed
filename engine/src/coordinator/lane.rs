//! The requests of the release lane: releases, renewals and withdrawals. Those of
//! [`sticky`](super::sticky) use it too.
//!
//! No gate, quota or full disk refuses them, because that would cost a holder its lock or keep a
//! key from being freed. The lane bounds them: a session takes a place before it hands one over,
//! and [`Effect::ReleaseSettled`] gives the place back.
//!
//! # Requests that an identity may not make
//!
//! Such a release must *not* get its `N` at once. A client counts a lease from the sending of a
//! release that was answered before the grant. An `N` that overtook a grant in flight would make
//! the client believe in a lease that is over. So the release goes through the log like any other,
//! under a token that frees nothing. No client counts from a refused renewal or withdrawal.

use std::sync::Arc;

use wire::{Cause, Envelope, Key, Release, Renew, Reply, Token, Withdraw};

use super::event::{Effect, SessionId};
use super::keys::{MirroredGrant, ReleaseProgress};
use super::outcomes::Answer;
use super::serving::{RequestKind, Serving, TableRequest};
use super::step::Step;
use crate::identity::Right;

/// The token that is never issued. Clients release it to learn the time, which needs no right.
pub(super) const NO_TOKEN: Token = Token::new(0);

impl Serving {
    /// Takes in a release of a session that may ask. It always goes to the table, whatever its
    /// token.
    pub(super) fn release(&mut self, id: SessionId, release: Release, step: &mut Step) {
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

    /// Takes in a renewal of a session that may ask. The table says if the grant is current.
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

    /// Takes in a withdrawal of a session that may ask. An acquire under the claim that is already
    /// proposed stands before it in the log, so the table ends that grant.
    pub(super) fn withdraw(&mut self, session: SessionId, withdraw: Withdraw, step: &mut Step) {
        let key = withdraw.key.clone();
        if withdraw.token.is_none() {
            let ids = self.waiters.of_claim(withdraw.claim, &key);
            let queued: Vec<_> = ids.filter(|id| !self.waiters.get(*id).proposed).collect();
            for id in queued {
                self.conclude(id, Answer::Refused(Cause::Superseded), step);
            }
        }
        if !is_allowed(session, Right::Release, &key, step) {
            self.metrics.claims_not_current += u64::from(withdraw.token.is_some());
            return refuse(session, withdraw.owner, Cause::Forbidden, key, step);
        }
        let kind = RequestKind::Withdraw { session, withdraw };
        self.enter_lane(session, TableRequest { key, kind }, step);
    }

    /// Releases a grant that no client was told of.
    pub(super) fn give_back(&mut self, key: &Key, token: Token) {
        let held = self.keys.get(key).and_then(|state| state.grant(token));
        // The client of a sticky grant has learned of it after all.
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

    /// Releases a grant and returns true, unless it has ended or is being released anyway. So there
    /// is at most one such release per grant, and it needs no admission.
    fn release_without_session(&mut self, key: &Key, token: Token, kind: RequestKind) -> bool {
        let held = self.keys.get(key).and_then(|state| state.grant(token));
        if held.is_none_or(|held| held.release != ReleaseProgress::NotAsked) {
            return false;
        }
        let key = key.clone();
        self.push(TableRequest { key, kind });
        true
    }

    pub(super) fn enter_lane(&mut self, id: SessionId, request: TableRequest, step: &mut Step) {
        let session = step.sessions.get_mut(id).expect("the session may ask");
        session.releases += 1;
        self.releases += 1;
        self.push(request);
    }

    /// Answers a request that has been through the table, and gives its place back.
    pub(super) fn leave_lane(&mut self, id: SessionId, reply: Envelope<Reply>, step: &mut Step) {
        self.releases -= 1;
        if let Some(session) = step.sessions.get_mut(id) {
            session.releases -= 1;
            step.reply(id, reply);
        }
        step.effects.push(Effect::ReleaseSettled);
        step.finish_if_done(id);
    }

    fn push(&mut self, request: TableRequest) {
        self.mark_release(&request, ReleaseProgress::Pending);
        self.pending.push_back(request);
    }

    /// Notes how far `request` has come on the grant that it ends. Returns false if it ends none.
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
        // A conversion may come first, and then only a release by token ends the grant.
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

/// Refuses a request that has not entered the lane.
pub(super) fn refuse(id: SessionId, owner: wire::Owner, cause: Cause, key: Key, step: &mut Step) {
    step.reply(id, Reply::Refused { owner, cause, key });
    step.effects.push(Effect::ReleaseSettled);
}
