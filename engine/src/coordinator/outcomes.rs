//! From the outcomes of a batch to replies.
//!
//! Outcomes are taken in log order, and each is answered at once: so of one session's replies that
//! the table decided an earlier one was decided earlier, which is what a client's probe relies on.

use std::sync::Arc;

use wire::{Key, Reason, Reply, Token};

use super::event::{Effect, SessionId};
use super::keys::EndedGrant;
use super::quotas::Claim;
use super::serving::{BatchInFlight, PendingRelease, Serving};
use super::sessions::Input;
use super::step::Step;
use super::waiters::{Waiter, WaiterId};
use crate::lock_table::{Applied, Attempt};

/// The end of an acquire.
#[derive(Clone, Copy, Debug)]
enum Answer {
    Granted(Token),
    TimedOut,
    Busy,
    /// No token is left, for any client, ever.
    Exhausted,
}

impl From<Attempt> for Answer {
    fn from(attempt: Attempt) -> Self {
        match attempt {
            Attempt::Granted(grant) => Self::Granted(grant.token),
            // Not seen: the coordinator asks only for keys that are free by then.
            Attempt::Held(_) => Self::TimedOut,
            Attempt::KeysFull | Attempt::Quarantined => Self::Busy,
            Attempt::TokensExhausted => Self::Exhausted,
        }
    }
}

impl Serving {
    /// Answers the requests of a batch that was applied. A batch that is not the oldest in flight
    /// (there is none such in this epoch) is not this coordinator's: it only moves the mirror's
    /// clock.
    pub(super) fn applied(&mut self, applied: Applied, step: &mut Step) {
        while let Some((key, ended)) = self.keys.end_one(applied.now) {
            self.metrics.expired += 1;
            self.count_end(&key, &ended, step.now);
            self.promote(&key);
            let (token, holder) = (ended.held.grant.token, ended.holder);
            step.effects.push(Effect::Expired { key, token, holder });
        }
        let Some(batch) = self.land(&applied) else {
            return;
        };
        assert_eq!(
            batch.requests.len(),
            applied.outcomes.len(),
            "the table answers every command"
        );
        for (request, outcome) in batch.requests.into_iter().zip(applied.outcomes) {
            let key = request.key;
            if let Some(release) = request.release {
                self.released(&key, release, outcome.is_released(), step);
            }
            if let Some(waiter) = request.waiter {
                let attempt = outcome.attempt();
                let attempt = attempt.expect("the table says what came of every acquire");
                self.attempted(&key, waiter, attempt, step);
            }
            self.promote(&key);
        }
        self.confirm(batch.next_waiter, step);
    }

    /// Counts the end of a grant, in the metrics and for the quota of its holder.
    fn count_end(&mut self, key: &Key, ended: &EndedGrant, now: u64) {
        self.metrics.held(ended.held.since, now);
        if let Some(holder) = &ended.holder {
            self.quotas.remove(&holder.identity, key, Claim::Grant);
        }
    }

    /// Takes out the batch in flight that was applied, which is always the oldest.
    fn land(&mut self, applied: &Applied) -> Option<BatchInFlight> {
        let oldest = self.in_flight.front()?;
        if self.origin != applied.origin || oldest.sequence != applied.sequence {
            return None;
        }
        self.in_flight.pop_front()
    }

    /// Answers an acquire that was proposed.
    fn attempted(&mut self, key: &Key, id: WaiterId, attempt: Attempt, step: &mut Step) {
        if let Attempt::Granted(grant) = attempt {
            self.keys.hold(key, grant, Some(step.now));
        }
        let (state, waiter) = (self.keys.entry(key), self.waiters.get(id));
        state.proposed = None;
        if let Attempt::Granted(_) = attempt {
            let holder = Arc::clone(&waiter.requester);
            self.quotas.add(&holder.identity, key, Claim::Grant);
            // The mirror has missed the end of a grant only if a foreign batch released it.
            if let Some(before) = state.holder.replace(holder) {
                self.quotas.remove(&before.identity, key, Claim::Grant);
            }
        }
        if let Some(session) = step.sessions.get_mut(waiter.session) {
            session.waiters_proposed -= 1;
        }
        self.conclude(id, attempt.into(), step);
    }

    /// Says `T` to those whose wait is over and that had arrived, before `next`, when the batch was
    /// taken that is applied now. An acquire without a wait gets it only if its key is held; else
    /// it stays, because those before it may go, and it is asked for when it is the first.
    fn confirm(&mut self, next: WaiterId, step: &mut Step) {
        for id in self.waiters.confirm(next) {
            let waiter = self.waiters.get(id);
            let state = self.keys.get(&waiter.key);
            if !waiter.is_try() || state.is_some_and(|state| state.held.is_some()) {
                self.time_out(id, step);
            }
        }
    }

    /// Says `T` to an acquire that is not proposed.
    pub(super) fn time_out(&mut self, id: WaiterId, step: &mut Step) {
        self.conclude(id, Answer::TimedOut, step);
    }

    fn conclude(&mut self, id: WaiterId, answer: Answer, step: &mut Step) {
        let waiter = self.remove_waiter(id, step.sessions);
        let session = waiter.session;
        self.answer(waiter, answer, step);
        step.finish_if_done(session);
    }

    /// Answers a release; `is_released` says if its token was the key's current one.
    fn released(&mut self, key: &Key, release: PendingRelease, is_released: bool, step: &mut Step) {
        if is_released && let Some(ended) = self.keys.free(key, release.token) {
            self.count_end(key, &ended, step.now);
        }
        let Some(id) = release.session else { return };
        self.releases -= 1;
        if let Some(session) = step.sessions.get_mut(id) {
            session.releases -= 1;
            let (key, token) = (key.clone(), release.echo);
            let reply = if is_released {
                Reply::Released { token, key }
            } else {
                Reply::NotCurrent { token, key }
            };
            step.reply(id, reply);
        }
        step.effects.push(Effect::ReleaseSettled);
        step.finish_if_done(id);
    }

    /// Tells an acquire's session its answer. A grant that can't be told is given back.
    fn answer(&mut self, waiter: Waiter, answer: Answer, step: &mut Step) {
        let Waiter {
            session: id,
            owner,
            arrived,
            key,
            ..
        } = waiter;
        let session = step.sessions.get(id);
        if let Answer::Granted(token) = answer
            && !session.is_some_and(|session| session.takes_grants())
        {
            self.give_back(&key, token);
        }
        let Some(session) = session.filter(|session| session.input != Input::Closed) else {
            return;
        };
        let reply = match answer {
            _ if session.refused => Reply::Error(Reason::NotActive),
            Answer::Granted(token) => {
                self.metrics.waited(arrived, step.now);
                Reply::Granted { token, owner, key }
            }
            Answer::TimedOut => Reply::TimedOut { owner, key },
            Answer::Busy => Reply::Busy { owner, key },
            Answer::Exhausted => {
                self.refuse(id, step);
                Reply::Error(Reason::NotActive)
            }
        };
        step.reply(id, reply);
    }

    /// Tokens are exhausted: refuses what else the session has asked for and not proposed. The
    /// refusal is definitive, as it must be: no acquire behind this one is ever granted. What is
    /// proposed is refused when its outcome is here.
    fn refuse(&mut self, id: SessionId, step: &mut Step) {
        let Some(session) = step.sessions.get_mut(id) else {
            return;
        };
        session.refused = true;
        for waiter in self.unproposed(session) {
            step.reply(id, Reply::Error(Reason::NotActive));
            self.remove_waiter(waiter, step.sessions);
        }
    }
}
