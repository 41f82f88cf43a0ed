//! Handles an applied batch: updates the mirror from its outcomes, and replies to its requests.
//!
//! Outcomes are handled in log order, and each is answered at once. So a session gets the table's
//! replies in the order in which the table decided them.
//!
//! Clients of level 1 rely on that order. While they wait they send *probes*, which are releases
//! that free nothing. If a probe is answered before the grant, the lease began after the probe was
//! sent.
//!
//! Whenever a key's grants or queue change, the code calls `promote`. That checks whether the head
//! of the queue can now be proposed.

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

/// The reply with a grant reports how long the acquire waited, and the client moves the start of
/// its lease forward by that much. If the client's clock runs slower than the leader's, it would
/// start counting too late. So the reported wait is reduced by one part in this many, which is
/// 0.1 %. That is twice the maximum rate at which NTP slews a clock.
const CLOCK_TOLERANCE: u64 = 1_000;

/// How an acquire ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    /// The token, and the monotonic time at which the batch was stamped. The lease began no earlier
    /// than that time.
    Granted(Token, u64),
    TimedOut,
    Refused(Cause),
    /// The token counter or cluster time has run out, so no client can get a grant.
    Exhausted,
}

impl Answer {
    fn of(attempt: Attempt, taken_at: u64) -> Self {
        match attempt {
            Attempt::Granted(grant) => Self::Granted(grant.token, taken_at),
            // This is rare, because an acquire is proposed only if the key will have room. But the
            // record of a run is written without queueing, and may have taken the key first. A
            // timeout would be wrong while the acquire's wait has not expired, so report `Limit`,
            // which means busy.
            Attempt::Held(_) => Self::Refused(Cause::Limit),
            Attempt::Repeated => Self::Refused(Cause::Repeated),
            // A retry, under a claim that has held the key for as long as its identity may.
            Attempt::HeldTooLong => Self::Refused(Cause::Forbidden),
            Attempt::KeysFull => Self::Refused(Cause::Limit),
            Attempt::Quarantined => Self::Refused(Cause::Quarantine),
            Attempt::TokensExhausted => Self::Exhausted,
        }
    }
}

impl Serving {
    /// Updates the mirror from an applied batch, and replies to the batch's requests.
    ///
    /// Batches are applied in the order in which they were proposed, so `applied` should be the
    /// oldest batch in flight. If it is not, it only moves time forward, and answers no request.
    pub(super) fn applied(&mut self, applied: Applied, step: &mut Step) {
        // The table expires leases before it runs the batch's commands, and the mirror must do the
        // same.
        while let Some((key, token)) = self.keys.first_expired(applied.now) {
            let ended = self.end_grant(&key, Some(token), step);
            let ended = ended.expect("it was just found");
            // A record is meant to expire, so that is not worth a log line or a metric.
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
            // Send timeouts after the outcomes are in the mirror. An acquire without a wait is then
            // judged against the holders as of this batch.
            self.confirm(batch.next_waiter, step);
        }
        // While a run is in progress, the leader's clock stops near the end of that run's lease
        // unless batches commit (see `cluster_clock`). This commit lets it advance again.
        let runner_end = self.keys.first_runner_end();
        self.clock.committed(step.now, applied.now, runner_end);
        self.answer_watches(step);
    }

    /// Removes and returns the oldest batch in flight, if that is the one that was applied.
    fn land(&mut self, applied: &Applied) -> Option<BatchInFlight> {
        let oldest = self.in_flight.front()?;
        // Outcomes are matched to requests by position, so those of another batch would go to the
        // wrong clients.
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
                // `Acquire` is the command of format version 1, and its outcome names no slot. But
                // the log may have switched to format version 4 after the command was proposed, and
                // the table has then given the grant a slot. The grant is exclusive, so that slot
                // is 0.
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
                // Either this release has ended the grant, or the grant had ended before.
                self.end_grant(&key, Some(token), step);
                // The coordinator's own releases and forced ones have no session to reply to, and
                // no place in the lane.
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
                // An identity may have a maximum time for which it can keep a key, which may have
                // capped the deadline. So report the time that is really left, not the requested
                // lease.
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
                // With a token, a withdrawal is how a client releases its lock. Without one, it
                // cancels an acquire. The metrics keep the two apart.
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
                // A begin from a caller with a slow clock is first proposed as a *peek*, which only
                // checks whether it may repeat an old run (see `slow_clock`). If this was such a
                // peek and it has passed, propose the real begin. The request stays in the lane,
                // and gets no reply yet.
                if request.passes_clock_check(&outcome) {
                    let kind = RequestKind::Sticky(request);
                    return self.pending.push_back(TableRequest { key, kind });
                }
                let refusal = request.slow_clock_refusal(&outcome);
                let refusal = refusal.map(|refusal| refusal.reply(request.owner, &key));
                // `sticky_decided` must run even if the refusal replaces its reply. On arrival, the
                // request left a mark on the job's grant and counted a key against the quota, and
                // `sticky_decided` undoes both.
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
        // `add_tenure` needs the grant after the mirror has taken it, so copy it in that case only.
        let tenured = held.tenure.is_some().then(|| held.clone());
        self.keys.hold(key, held);
        if let Some(held) = tenured {
            self.add_tenure(key, &held);
        }
        self.holders_changed(key);
    }

    /// Removes the grant with this token from the mirror, and returns it. The key's queue is
    /// checked for a waiter to propose, even if `token` is `None` or names no grant.
    pub(super) fn end_grant(
        &mut self,
        key: &Key,
        token: Option<Token>,
        step: &mut Step,
    ) -> Option<MirroredGrant> {
        let ended = self.free(key, |held| Some(held.grant.token) == token, step.now);
        // A retry under this grant's claim may stand at the front of the queue, to replace the
        // grant. There is nothing to replace now, so it must queue like any other acquire.
        self.requeue(
            key,
            ended.as_ref().and_then(|held| held.applicant.claim),
            step,
        );
        self.promote(key);
        ended
    }

    /// Removes the grant that matches `is_named` from the mirror, the quotas and the counts.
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

    /// Handles the outcome of an acquire that was proposed.
    fn attempted(
        &mut self,
        id: WaiterId,
        attempt: Attempt,
        (applicant, slot): (Arc<Applicant>, Option<Slot>),
        (stamp, taken_at): (Stamp, u64),
        step: &mut Step,
    ) {
        // Remove the waiter before adding its grant. On a shared key, both would otherwise count as
        // active keys for a moment. That could reach the limit, which would then refuse acquires
        // until use has fallen well below it.
        let waiter = self.unqueue(id, step.sessions);
        if let Some(session) = step.sessions.get_mut(waiter.session) {
            session.waiters_proposed -= 1;
        }
        if let Attempt::Granted(grant) = attempt {
            let (claim, mut since) = (waiter.claim(), stamp);
            // The table has replaced any earlier grant of this claim. The new grant inherits the
            // old one's start, so that retries cannot extend the maximum time for which an identity
            // may keep a key.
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
            // This attempt got no grant. A later attempt under the same claim may stand at the
            // front of the queue, expecting to replace that grant. It must now queue like any other
            // acquire.
            self.requeue(&waiter.key, waiter.claim(), step);
        }
        self.promote(&waiter.key);
        self.answer(waiter, Answer::of(attempt, taken_at), step);
    }

    /// Times out the expired waiters that arrived before the applied batch was proposed, which are
    /// those with an id below `next`. The batch's commit proves that this node still led.
    fn confirm(&mut self, next: WaiterId, step: &mut Step) {
        for id in self.waiters.confirm(next) {
            let waiter = self.waiters.get(id);
            let state = self.keys.get(&waiter.key).expect("it is queued");
            let first = state.unproposed().next().map(|id| self.waiters.get(id));
            let is_blocked =
                || state.blocks(waiter) || first.is_some_and(|first| state.blocks(first));
            // An ordinary waiter simply times out. A *try*, an acquire without a wait, has expired
            // on arrival, but must not time out on a key that is free. So a try times out only if
            // the holders leave no room for it, or for the head of the queue, which it cannot
            // overtake. Otherwise it stays queued, and may still be proposed.
            if !waiter.is_try() || is_blocked() {
                self.conclude(id, Answer::TimedOut, step);
            }
        }
    }

    /// Removes an acquire that has not been proposed from its queue, and replies to it.
    pub(super) fn conclude(&mut self, id: WaiterId, answer: Answer, step: &mut Step) {
        let waiter = self.remove_waiter(id, step.sessions);
        self.answer(waiter, answer, step);
    }

    /// Replies to an acquire that has left its queue. If the session cannot take a grant, the grant
    /// is released.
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
        // No client would learn of this grant, so it would block the key for its whole lease.
        if let Answer::Granted(token, _) = answer
            && !session.is_some_and(|session| session.takes_grants())
        {
            self.give_back(&waiter.key, token);
        }
        if let Some(session) = session.filter(|session| session.input != Input::Closed) {
            let reply = match answer {
                // The session was promised that none of its unanswered acquires is granted.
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
                // The protocol has no reply for this, so refuse the whole session, like a node that
                // does not serve.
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

    /// Refuses a session because the table has run out of tokens, and answers all its acquires that
    /// are not proposed. The proposed ones are refused when their outcomes arrive.
    ///
    /// Such a refusal promises that none of the session's unanswered acquires is granted. That
    /// holds even for the proposed ones, because the table can grant nothing any more.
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

/// Returns the reply that grants an acquire: `Granted` at level 1, or `Claimed` if it has a claim.
fn grant_reply(waiter: Waiter, token: Token, taken_at: u64) -> Reply {
    let is_claimed = waiter.claim().is_some();
    let Waiter { owner, key, .. } = waiter;
    if !is_claimed {
        return Reply::Granted { token, owner, key };
    }
    // The client counts its lease from the time at which it sent this attempt, plus the wait
    // reported here. If the wait were overstated, the client would count on its lock after the
    // lease has expired. So measure only until the batch was stamped, not until now. And measure
    // from the arrival of this attempt, not of an earlier one.
    let waited = taken_at.saturating_sub(waiter.arrived);
    Reply::Claimed {
        token,
        owner,
        waited_ms: milliseconds(waited - waited.div_ceil(CLOCK_TOLERANCE)),
        key,
    }
}

/// Converts to milliseconds. It rounds down, so that a client never counts on more time than it
/// has.
fn milliseconds(nanos: u64) -> u32 {
    u32::try_from(nanos / NANOS_PER_MILLISECOND).unwrap_or(u32::MAX)
}
