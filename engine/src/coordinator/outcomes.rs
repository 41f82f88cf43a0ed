//! From the outcomes of a batch to replies.
//!
//! Outcomes are taken in log order, and each is answered at once: so of one session's replies that
//! the table decided an earlier one was decided earlier, which is what a client's probe relies on.

use std::sync::Arc;

use wire::{Attributes, Cause, Envelope, Key, Level, Reason, Reply, Token, name};

use super::admission::CountedAs;
use super::event::{Effect, SessionId};
use super::keys::{MirroredGrant, ReleaseProgress};
use super::quotas::Charge;
use super::serving::{BatchInFlight, RequestKind, Serving, TableRequest};
use super::sessions::Input;
use super::step::Step;
use super::waiters::{Waiter, WaiterId};
use crate::history::Waited;
use crate::lock_table::{Applicant, Applied, Attempt, Outcome, Slot, Stamp, Sticky};

pub(super) const NANOS_PER_MILLISECOND: u64 = 1_000_000;

/// A client adds the time that it waited to its lease, by its own clock. That clock may run slower
/// than the leader's, so one part in this many is left out: twice the most that NTP slews a clock.
const CLOCK_TOLERANCE: u64 = 1_000;

/// The end of an acquire.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    /// With the monotonic time at which its batch was stamped, which is before the lease began.
    Granted(Token, u64),
    TimedOut,
    Refused(Cause),
    /// No token is left, for any client, ever.
    Exhausted,
}

impl Answer {
    fn of(attempt: Attempt, taken_at: u64) -> Self {
        match attempt {
            Attempt::Granted(grant) => Self::Granted(grant.token, taken_at),
            // The coordinator asks only for keys that have room by then, but a record passes no
            // queue. The wait has not expired, so this is no timeout.
            Attempt::Held(_) => Self::Refused(Cause::Limit),
            Attempt::Repeated => Self::Refused(Cause::Repeated),
            Attempt::HeldTooLong => Self::Refused(Cause::Forbidden),
            Attempt::KeysFull => Self::Refused(Cause::Limit),
            Attempt::Quarantined => Self::Refused(Cause::Quarantine),
            Attempt::TokensExhausted => Self::Exhausted,
        }
    }
}

impl Serving {
    /// Answers the requests of a batch that was applied. A batch that is not the oldest in flight
    /// (there is none such in this epoch) is not this coordinator's: it only moves the mirror's
    /// clock.
    pub(super) fn applied(&mut self, applied: Applied, step: &mut Step) {
        while let Some((key, token)) = self.keys.first_expired(applied.now) {
            let ended = self.end_grant(&key, Some(token), step);
            let ended = ended.expect("it was just found");
            // A record is meant to expire.
            if ended.sticky().is_some_and(Sticky::is_record) {
                continue;
            }
            let holder = ended.requester();
            self.metrics.expired += 1;
            self.metrics.expired_renewed += u64::from(ended.renewed);
            step.effects.push(Effect::Expired {
                key,
                token,
                holder,
                applicant: ended.applicant,
                tenure: ended.tenure,
            });
        }
        if let Some(batch) = self.land(&applied) {
            assert_eq!(
                batch.requests.len(),
                applied.outcomes.len(),
                "the table answers every command"
            );
            for (request, outcome) in batch.requests.into_iter().zip(applied.outcomes) {
                self.decided(request, outcome, (applied.now, batch.taken_at), step);
            }
            self.confirm(batch.next_waiter, step);
        }
        let runner_end = self.keys.first_runner_end();
        self.clock.committed(step.now, applied.now, runner_end);
        self.answer_watches(step);
    }

    /// Takes out the batch in flight that was applied, which is always the oldest.
    fn land(&mut self, applied: &Applied) -> Option<BatchInFlight> {
        let oldest = self.in_flight.front()?;
        if self.origin != applied.origin || oldest.sequence != applied.sequence {
            return None;
        }
        self.in_flight.pop_front()
    }

    /// Updates the mirror from one outcome, and answers its request. `stamp` is cluster time after
    /// the batch, and `taken_at` the monotonic time at which the batch was stamped.
    fn decided(
        &mut self,
        TableRequest { key, kind }: TableRequest,
        outcome: Outcome,
        (stamp, taken_at): (Stamp, u64),
        step: &mut Step,
    ) {
        let (session, reply) = match (kind, outcome) {
            (RequestKind::Acquire(Some(id)), Outcome::Acquired(attempt)) => {
                // The old command is exclusive, and a switch may have overtaken it.
                let slot = (self.level >= Level::Four).then_some(0);
                return self.attempted(
                    id,
                    attempt,
                    (Applicant::unrecorded(), slot),
                    (stamp, taken_at),
                    step,
                );
            }
            (RequestKind::Acquire(Some(id)), Outcome::AcquiredAs(attempt, applicant, slot)) => {
                return self.attempted(id, attempt, (applicant, slot), (stamp, taken_at), step);
            }
            (
                RequestKind::Release {
                    token,
                    echo,
                    session,
                    ..
                },
                outcome,
            ) => {
                // Whatever the outcome, the grant is not current any more.
                self.end_grant(&key, Some(token), step);
                let Some(session) = session else { return };
                match outcome.is_released() {
                    true => (session, Reply::Released { token: echo, key }),
                    false => (session, Reply::NotCurrent { token: echo, key }),
                }
            }
            (RequestKind::Renew { session, renew, .. }, Outcome::Renewed(Some(deadline))) => {
                self.keys.amend(&key, renew.token, |held| {
                    (held.grant.deadline, held.renewed) = (deadline, true);
                });
                self.metrics.renewed += 1;
                let (owner, lease_ms) = (renew.owner, milliseconds(deadline.0 - stamp.0));
                (
                    session,
                    Reply::Renewed {
                        owner,
                        lease_ms,
                        key,
                    },
                )
            }
            (RequestKind::Renew { session, renew, .. }, Outcome::Renewed(None)) => {
                self.metrics.renewals_refused += 1;
                let (owner, cause) = (renew.owner, Cause::Ended);
                (session, Reply::Refused { owner, cause, key })
            }
            (RequestKind::Withdraw { session, withdraw }, Outcome::Withdrawn(token)) => {
                self.end_grant(&key, token, step);
                let (owner, released) = (withdraw.owner, token.is_some());
                match withdraw.token {
                    None => self.metrics.withdrawn += u64::from(released),
                    Some(_) if released => self.metrics.claims_released += 1,
                    Some(_) => self.metrics.claims_not_current += 1,
                }
                (
                    session,
                    Reply::Withdrawn {
                        owner,
                        released,
                        key,
                    },
                )
            }
            (RequestKind::GiveBack { .. }, Outcome::Withdrawn(token)) => {
                self.end_grant(&key, token, step);
                return;
            }
            (RequestKind::Sticky(mut request), outcome) => {
                if request.passes_clock_check(&outcome) {
                    let kind = RequestKind::Sticky(request);
                    return self.pending.push_back(TableRequest { key, kind });
                }
                let refusal = request.slow_clock_refusal(&outcome);
                let refusal = refusal.map(|refusal| refusal.reply(request.owner, &key));
                let reply = self.sticky_decided(key, &request, outcome, stamp, step);
                let reply = refusal.unwrap_or(reply);
                return self.leave_lane(request.session, reply, step);
            }
            (RequestKind::Retire, Outcome::Retired(_)) => {
                self.retirements -= 1;
                return;
            }
            (kind, outcome) => unreachable!("{outcome:?} is no outcome of {kind:?}"),
        };
        self.leave_lane(session, reply.into(), step);
    }

    /// Adds a grant to the mirror, and counts it for the quota of its holder.
    pub(super) fn hold(&mut self, key: &Key, held: MirroredGrant) {
        self.quotas
            .add(held.charged_to(), key, Charge::grant(held.limit()));
        let tenured = held.tenure.is_some().then(|| held.clone());
        self.keys.hold(key, held);
        if let Some(held) = tenured {
            self.add_tenure(key, &held);
        }
        self.holders_changed(key);
    }

    /// Removes the grant with this token, if there is one, and serves the key's queue.
    pub(super) fn end_grant(
        &mut self,
        key: &Key,
        token: Option<Token>,
        step: &mut Step,
    ) -> Option<MirroredGrant> {
        let ended = self.free(key, |held| Some(held.grant.token) == token, step.now);
        self.requeue(
            key,
            ended.as_ref().and_then(|held| held.applicant.claim),
            step,
        );
        self.promote(key);
        ended
    }

    /// Removes the grant that `is_named` picks from the mirror, and counts its end.
    fn free(
        &mut self,
        key: &Key,
        is_named: impl Fn(&MirroredGrant) -> bool,
        now: u64,
    ) -> Option<MirroredGrant> {
        let held = self.keys.free(key, is_named)?;
        self.remove_tenure(key, &held);
        self.acquired_for.remove(&held.grant.token);
        self.metrics
            .held(held.granted.as_ref().map(|(_, since)| *since), now);
        self.quotas
            .remove(held.charged_to(), key, Charge::grant(held.limit()));
        self.holders_changed(key);
        Some(held)
    }

    /// Answers an acquire that was proposed.
    fn attempted(
        &mut self,
        id: WaiterId,
        attempt: Attempt,
        (applicant, slot): (Arc<Applicant>, Option<Slot>),
        (stamp, taken_at): (Stamp, u64),
        step: &mut Step,
    ) {
        // The waiter goes before the grant comes, so that the two never take two places at a gate.
        let waiter = self.unqueue(id, step.sessions);
        if let Some(session) = step.sessions.get_mut(waiter.session) {
            session.waiters_proposed -= 1;
        }
        if let Attempt::Granted(grant) = attempt {
            let (claim, mut since) = (waiter.claim(), stamp);
            if claim.is_some() {
                let replaced = self.free(&waiter.key, |held| held.has_claim(claim), step.now);
                self.metrics.replaced += u64::from(replaced.is_some());
                since = replaced.map_or(stamp, |held| held.since);
            }
            let held = MirroredGrant {
                grant,
                slot,
                since,
                applicant,
                granted: Some((Arc::clone(&waiter.requester), step.now)),
                release: ReleaseProgress::NotAsked,
                renewed: false,
                tenure: None,
                unsettled: 0,
                is_barred: false,
            };
            if let Some(holder) = &waiter.holder {
                self.acquired_for.insert(grant.token, holder.clone());
            }
            self.hold(&waiter.key, held);
        } else {
            self.requeue(&waiter.key, waiter.claim(), step);
        }
        self.promote(&waiter.key);
        self.answer(waiter, Answer::of(attempt, taken_at), step);
    }

    /// Says `T` to those whose wait is over and that had arrived, before `next`, when the batch was
    /// taken that is applied now. An acquire without a wait gets it only if the holders leave no
    /// room for it or for the first in line; else it stays, because those before it may go, and it
    /// is asked for when it is the first.
    fn confirm(&mut self, next: WaiterId, step: &mut Step) {
        for id in self.waiters.confirm(next) {
            let waiter = self.waiters.get(id);
            let state = self.keys.get(&waiter.key).expect("it is queued");
            let first = state.unproposed().next().map(|id| self.waiters.get(id));
            let is_blocked =
                || state.blocks(waiter) || first.is_some_and(|first| state.blocks(first));
            if !waiter.is_try() || is_blocked() {
                self.conclude(id, Answer::TimedOut, step);
            }
        }
    }

    /// Answers an acquire that is not proposed.
    pub(super) fn conclude(&mut self, id: WaiterId, answer: Answer, step: &mut Step) {
        let waiter = self.remove_waiter(id, step.sessions);
        self.answer(waiter, answer, step);
    }

    /// Tells an acquire's session its answer. A grant that can't be told is given back.
    pub(super) fn answer(&mut self, waiter: Waiter, answer: Answer, step: &mut Step) {
        if waiter.counted_as == CountedAs::Waiter {
            step.effects.push(Effect::Waited(Waited {
                key: waiter.key.clone(),
                nanos: step.now.saturating_sub(waiter.arrived),
                call_nanos: step.now.saturating_sub(waiter.first_arrived),
                token: match answer {
                    Answer::Granted(token, _) => Some(token),
                    _ => None,
                },
            }));
        }
        let (id, wants_details) = (waiter.session, waiter.flags.wants_details);
        let session = step.sessions.get(id);
        if let Answer::Granted(token, _) = answer
            && !session.is_some_and(|session| session.takes_grants())
        {
            self.give_back(&waiter.key, token);
        }
        if let Some(session) = session.filter(|session| session.input != Input::Closed) {
            let reply = match answer {
                _ if session.refused => Reply::Error(Reason::NotActive),
                Answer::Granted(token, taken_at) => {
                    self.metrics.waited(waiter.first_arrived, step.now);
                    grant_reply(waiter, token, taken_at)
                }
                Answer::TimedOut => {
                    let Waiter { owner, key, .. } = waiter;
                    Reply::TimedOut { owner, key }
                }
                Answer::Refused(cause) => self.refusal(waiter, cause),
                Answer::Exhausted => {
                    self.refuse(id, step);
                    Reply::Error(Reason::NotActive)
                }
            };
            step.reply(id, self.with_slot(reply, wants_details));
        }
        step.finish_if_done(id);
    }

    /// Adds the slot to a reply that names a grant, if the request has asked for details.
    pub(super) fn with_slot(&self, reply: Reply, wants_details: bool) -> Envelope<Reply> {
        if wants_details
            && let Reply::Claimed { key, token, .. } | Reply::Sticky { key, token, .. } = &reply
            && let Some(slot) = self.keys.get(key).and_then(|it| it.grant(*token)?.slot)
        {
            return Envelope::new(reply, Attributes::default().with(name::SLOT, slot));
        }
        reply.into()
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

/// Returns the reply that grants an acquire, in the words of its level.
fn grant_reply(waiter: Waiter, token: Token, taken_at: u64) -> Reply {
    let is_claimed = waiter.claim().is_some();
    let Waiter { owner, key, .. } = waiter;
    if !is_claimed {
        return Reply::Granted { token, owner, key };
    }
    let waited = taken_at.saturating_sub(waiter.arrived);
    Reply::Claimed {
        token,
        owner,
        waited_ms: milliseconds(waited - waited.div_ceil(CLOCK_TOLERANCE)),
        key,
    }
}

/// Rounds down, so that a client never counts on more than there is.
fn milliseconds(nanos: u64) -> u32 {
    u32::try_from(nanos / NANOS_PER_MILLISECOND).unwrap_or(u32::MAX)
}
