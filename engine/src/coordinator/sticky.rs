//! Requests about sticky grants and runs, and their outcomes.
//!
//! These requests use the lane, and the lock table decides them. The mirror must not: a deposed
//! leader's mirror could show no record for a run that has one. The coordinator checks rights and
//! quotas, and keeps its queues consistent with the outcomes.
//!
//! To get a sticky grant, a client acquires an ordinary, short grant, and then *converts* it. The
//! conversion removes the grant's claim. To do a run, a client acquires the job's key and sends a
//! begin. The begin puts a *reservation* on the job's grant, which keeps room for the run's record.
//!
//! This module handles four cases:
//!
//! - *A name waits for its own grant.* The name `deploy` holds a key for a week, and another
//!   process queues for that key under the same name. It would wait for the whole week. So its
//!   acquire is refused with `held_by_name`, on arrival or as soon as the name gets the key. The
//!   client then asks to extend the name's grant. The table decides that request, so a stale
//!   refusal does no harm.
//! - *A conversion overtakes a withdrawal.* A client sends a conversion, gives up, and withdraws
//!   its claim. The conversion is applied first and removes the claim, so the withdrawal ends
//!   nothing. A waiter that was proposed behind the withdrawal would find the key held. So a grant
//!   is marked as *unsettled* while an unanswered conversion or step of a run names it. No waiter
//!   is proposed behind a withdrawal of such a grant, and a retry under its claim waits for the
//!   outcome.
//! - *A client guesses a token.* Its acquire is still in flight, and it sends a conversion with the
//!   token that it expects. The mirror has no such grant yet, so the grant cannot be marked as
//!   unsettled. No honest client does this, because none has been sent that token. So the command
//!   is proposed without the token, and cannot affect that grant.
//! - *Records could exceed a quota.* A record is a key of its own, but is written only later. If it
//!   counted only from then, many runs could pass the quota's check together. So the record's key
//!   is counted without a gap: first for the step that has arrived, then for the reservation, and
//!   then for the record itself.

use std::sync::Arc;

use wire::{
    Cause, Claim, Envelope, Key, Label, Level, Limit, Owner, Reply, Run, Stick, StickForm,
    StickyLease, Token, Unstick,
};

use super::event::SessionId;
use super::jobs::{run_attributes, run_details};
use super::keys::MirroredGrant;
use super::lane::{NO_TOKEN, is_allowed, refuse};
use super::names::no_change;
use super::options::{Flags, Options};
use super::outcomes::Answer;
use super::quotas::Charge;
use super::run_warnings::CallTiming;
use super::serving::{Demand, Purpose, RequestKind, Serving, StickyRequest, TableRequest};
use super::step::Step;
use super::waiters::Waiter;
use crate::identity::{Denial, Requester, Right};
use crate::lock_table::{
    Change, Command, Lock, Outcome, PLACES_MAX, Refusal, RunCommand, RunExtras, Stamp,
    StickCommand, Sticky, Tenure,
};

impl Serving {
    /// Checks that the grant of an acquire with a holder name could become sticky. It could not if
    /// the name already holds the key, or if the table has no room for another sticky grant.
    pub(super) fn check_name(&self, waiter: &Waiter, now: u64) -> Result<(), Cause> {
        let Some(holder) = &waiter.holder else {
            return Ok(());
        };
        match self.grant_of_name(&waiter.key, holder, waiter.applicant.identity()) {
            // After `HeldByName`, the client would try to extend its name's grant. In a quarantine
            // that is refused with `Ended`, so the client would queue again, in a tight loop.
            // `Quarantine` makes it wait instead.
            Some(_) if self.clock.at(now) < self.quarantine_end => Err(Cause::Quarantine),
            Some(_) => Err(Cause::HeldByName),
            None if self.sticky.places >= PLACES_MAX => Err(Cause::StickyLimit),
            None => Ok(()),
        }
    }

    /// Handles a request to renew, acquire or look up a name's sticky grant, or to convert a short
    /// grant. [`names`](super::names) describes the four. They share one message, and its field
    /// `short` tells them apart.
    pub(super) fn stick(&mut self, id: SessionId, stick: Stick, flags: Flags, step: &mut Step) {
        let Stick {
            lease,
            owner,
            short,
            key,
            holder,
            label,
        } = stick;
        // `limit` is the number of holders that the client accepts, and is `None` for a renewal.
        let (limit, short) = match StickForm::of(short) {
            // A look-up is the first half of a release by name, so it needs the right to release.
            StickForm::LookUp if is_allowed(id, Right::Release, &key, step) => {
                return self.submit(
                    id,
                    owner,
                    no_change(key),
                    Purpose::LookUp(holder),
                    flags,
                    step,
                );
            }
            StickForm::LookUp => return refuse(id, owner, Cause::Forbidden, key, step),
            StickForm::Renew => (None, None),
            StickForm::Acquire(limit) => (Some(limit), None),
            StickForm::Convert(token, claim) => {
                // If the short grant has ended, its limit is unknown, so assume the strictest.
                let held = self.grants(&key).find(|held| held.has_claim(Some(claim)));
                let limit = held.map_or(Limit::EXCLUSIVE, MirroredGrant::limit);
                (Some(limit), Some((token, claim)))
            }
        };
        let identity = Arc::clone(&requester(id, step).identity);
        // A renewal without a lease reuses the lease that is stored in the grant. A *long* lease,
        // one beyond the maximum of ordinary locks, needs the right `sticky`. The identity may have
        // lost that right since, so check it again.
        let own = self.grant_of_name(&key, &holder, &identity.name);
        let own = own.and_then(MirroredGrant::sticky);
        let is_long = lease.is_none() && own.is_some_and(|own| own.lease.is_long());
        if !may_hold(id, &key, lease, step) || is_long && !is_allowed(id, Right::Sticky, &key, step)
        {
            return refuse(id, owner, Cause::Forbidden, key, step);
        }
        // An acquire or a conversion demands a limit and a lease, which the name's grant is later
        // checked against. A renewal demands nothing.
        let demand = limit.zip(lease).map(|(limit, lease)| Demand {
            holder: holder.clone(),
            limit,
            lease,
            short: short.map(|(token, _)| token),
        });
        let command = Command::Stick(Box::new(StickCommand {
            // Mark the short grant as unsettled. If the mirror does not have it, it has ended or
            // the client has guessed its token, so leave it out of the command.
            short: short.filter(|short| self.unsettle(&key, *short, &identity.name)),
            key,
            holder,
            identity: identity.name.to_string(),
            lease,
            label,
            hold_seconds_max: identity.hold_seconds_max,
        }));
        let purpose = demand.map_or(Purpose::Plain, Purpose::Acquire);
        self.submit(id, owner, command, purpose, flags, step);
    }

    /// Handles a release by name.
    pub(super) fn unstick(&mut self, id: SessionId, unstick: Unstick, step: &mut Step) {
        let Unstick {
            owner,
            token,
            key,
            holder,
        } = unstick;
        if !is_allowed(id, Right::Release, &key, step) {
            self.metrics.claims_not_current += 1;
            return refuse(id, owner, Cause::Forbidden, key, step);
        }
        let holder = Box::new((holder, requester(id, step).identity.name.to_string()));
        let command = Command::Unstick { key, token, holder };
        self.submit(id, owner, command, Purpose::Plain, Flags::default(), step);
    }

    /// Handles the begin or the finish of a run. `unix_ms` is the leader's wall clock.
    pub(super) fn run(
        &mut self,
        id: SessionId,
        run: Run,
        options: &Options,
        unix_ms: u64,
        step: &mut Step,
    ) {
        let (job, record) = (run.key.job().clone(), run.key.record().clone());
        // Check the rights for the job's key only. The record's key begins with the job's, so any
        // prefix that covers the job also covers the record. `remember` is the record's lease.
        if !is_allowed(id, Right::Acquire, &job, step)
            || run.remember.is_long() && !is_allowed(id, Right::Sticky, &job, step)
        {
            return refuse(id, run.owner, Cause::Forbidden, job, step);
        }
        let requester = requester(id, step);
        let (identity, charge) = (&requester.identity, Charge::grant(Limit::EXCLUSIVE));
        // An existing record needs no further room, so a full quota does not turn a skip into a
        // refusal.
        let is_recorded = self
            .grants(&record)
            .filter_map(MirroredGrant::sticky)
            .any(Sticky::is_record);
        if let Err(denial) = self.quotas.check(identity, &record, charge, is_recorded) {
            step.deny(requester, Right::Acquire, &record, denial);
            return refuse(id, run.owner, Cause::Limit, job, step);
        }
        // Count the record's key from now until this step's outcome arrives.
        self.quotas.add(identity.charged_name(), &record, charge);
        let is_known = self.unsettle(&job, (run.token, run.claim), &identity.name);
        let runner = self.grants(&job).find(|held| held.grant.token == run.token);
        // The nanoseconds for which the caller has held the job's key. It may have read its clock
        // that long ago, which the check for a slow clock must allow for.
        let held = runner.map_or(0, |held| {
            self.clock.at(step.now).0.saturating_sub(held.since.0)
        });
        let timing = CallTiming::of(options, unix_ms / 1_000, held / 1_000_000_000);
        let command = Box::new(RunCommand {
            step: run.step,
            job,
            // If the mirror has no such grant, use a token that matches none.
            token: if is_known { run.token } else { NO_TOKEN },
            claim: run.claim,
            identity: identity.name.to_string(),
            record,
            remember: run.remember,
            label: run.label,
            // A record is exempt from the identity's maximum hold. That limit applies to the grant
            // of the job's key, which no step extends.
            hold_seconds_max: None,
        });
        let details = || Box::new(run_details(options, unix_ms));
        let (mut extras, mut purpose) = (options.extras.clone(), Purpose::Step(timing));
        // The caller's clock is slow, so it may be repeating an old run. First propose a *peek*,
        // which only checks that; see `slow_clock`.
        if timing.clock_behind.is_some() {
            (extras.is_peek, purpose) = (true, Purpose::ClockCheck(timing));
        }
        // Each format version from 3 to 5 has its own command for a step, and the log must be able
        // to store the one that is chosen. Extras need version 5. That needs no check here, because
        // `Options::of` refuses or drops them before the switch.
        let command = if extras != *RunExtras::NONE {
            Command::RunWithExtras(command, details(), Box::new(extras))
        } else if self.level >= Level::Four {
            Command::RunWith(command, details())
        } else {
            Command::Run(command)
        };
        self.submit(id, run.owner, command, purpose, options.flags, step);
    }

    pub(super) fn grants(&self, key: &Key) -> impl Iterator<Item = &MirroredGrant> {
        self.keys
            .get(key)
            .into_iter()
            .flat_map(|state| state.grants.iter())
    }

    /// Marks a grant as unsettled. Returns false if the mirror has no grant with this token, claim
    /// and identity.
    fn unsettle(&mut self, key: &Key, (token, claim): (Token, Claim), identity: &str) -> bool {
        let held = self.keys.grant_mut(key, token);
        let held = held.filter(|held| held.applicant.is_claimed_by(claim, identity));
        held.map(|held| held.unsettled += 1).is_some()
    }

    /// Queues a command in the lane, with what is needed to reply to it.
    fn submit(
        &mut self,
        session: SessionId,
        owner: Owner,
        command: Command,
        purpose: Purpose,
        flags: Flags,
        step: &mut Step,
    ) {
        let key = command.key().clone();
        let identity = Arc::clone(&requester(session, step).identity);
        let kind = RequestKind::Sticky(Box::new(StickyRequest {
            session,
            identity,
            owner,
            command,
            purpose,
            wants_details: flags.wants_details,
        }));
        self.enter_lane(session, TableRequest { key, kind }, step);
    }

    /// Updates the mirror from the outcome of a sticky request or a step, and returns the reply.
    /// `now` is cluster time.
    pub(super) fn sticky_decided(
        &mut self,
        key: Key,
        request: &StickyRequest,
        outcome: Outcome,
        now: Stamp,
        step: &mut Step,
    ) -> Envelope<Reply> {
        let owner = request.owner;
        // The attributes for the reply, if this is a step of a run and the client can read them.
        let mut of_run = None;
        // Undo what the request did on arrival: its mark on the grant, and its charge for the
        // record.
        if let Some(held) = request
            .unsettles()
            .and_then(|token| self.keys.grant_mut(&key, token))
        {
            held.unsettled -= 1;
        }
        if let (Some((run, ..)), Purpose::Step(timing) | Purpose::ClockCheck(timing)) =
            (request.command.step(), &request.purpose)
        {
            of_run = request
                .wants_details
                .then(|| run_attributes(&outcome, timing));
            let charge = Charge::grant(Limit::EXCLUSIVE);
            self.quotas
                .remove(request.identity.charged_name(), &run.record, charge);
        }
        let (reply, released) = match outcome {
            // This was a conversion that had to be refused, so `sticky_command` has proposed a
            // withdrawal of the short grant in its place.
            Outcome::Withdrawn(token) if matches!(request.purpose, Purpose::Acquire(_)) => {
                (request.refusal(Cause::Ended), token)
            }
            // A release by name.
            Outcome::Withdrawn(token) => {
                let released = token.is_some();
                self.metrics.claims_not_current += u64::from(!released);
                (
                    Reply::Withdrawn {
                        owner,
                        released,
                        key: key.clone(),
                    },
                    token,
                )
            }
            Outcome::Changed(Ok(change)) => {
                let reply = self.reply_to(request, &change, now);
                for lock in [change.sticky, change.reserving].into_iter().flatten() {
                    self.mirror(lock, step);
                }
                (reply, change.released)
            }
            Outcome::Changed(Err(refusal)) => {
                let cause = match refusal {
                    Refusal::Ended => Cause::Ended,
                    Refusal::StickyLimit => Cause::StickyLimit,
                    Refusal::Blocked => Cause::Limit,
                };
                (request.refusal(cause), None)
            }
            // The command was `no_change`, which was proposed only to get a commit. That is the
            // case for a look-up, and for an acquire that might have had to be refused. `Ended` is
            // only a default, on which an acquire starts over. The match on `purpose` below
            // replaces it for a look-up, and for an acquire that the name's grant really does not
            // satisfy.
            Outcome::NotCurrent { .. } => (request.refusal(Cause::Ended), None),
            outcome => unreachable!("{outcome:?} is no outcome of {request:?}"),
        };
        self.metrics.claims_released += u64::from(released.is_some());
        // Call `end_grant` even if nothing was released. It also serves the queue, where a retry
        // may have waited for this outcome.
        self.end_grant(&key, released, step);
        // The mirror is now exact. An acquire succeeds only if the name's grant satisfies its limit
        // and lease, whatever the table has answered.
        let reply = match &request.purpose {
            Purpose::Plain | Purpose::Step(_) | Purpose::ClockCheck(_) => reply,
            Purpose::Acquire(demand) => self
                .grant_of_name(&key, &demand.holder, &request.identity.name)
                .and_then(|held| self.objection(held, demand, &request.identity, now))
                .map_or(reply, |cause| request.refusal(cause)),
            Purpose::LookUp(holder) => self.look_up(&key, holder, request, now),
        };
        match of_run {
            Some(attributes) => Envelope::new(reply, attributes),
            None => self.with_slot(reply, request.wants_details),
        }
    }

    /// Returns the reply to a `Stick` or a step of a run that the table has carried out.
    fn reply_to(&self, request: &StickyRequest, change: &Change, now: Stamp) -> Reply {
        if let Command::Stick(_) = request.command {
            let held = change.sticky.as_ref().expect("the name holds the key");
            return self.held_reply(request, held.grant, now);
        }
        let (owner, durable, key) = (request.owner, self.durable, request.command.key().clone());
        // `reserving` is set if the caller is to do the work. Such a caller must not be told that
        // the run is recorded, or it would skip the run. That matters for `BeginAtMostOnce`, which
        // has just written the record itself.
        let record = change
            .sticky
            .as_ref()
            .filter(|_| change.reserving.is_none());
        let label = Label::try_from(record.map_or("", |record| record.applicant.label()));
        let label = label.expect("the labels of grants are checked");
        Reply::Run {
            owner,
            recorded: record.is_some(),
            durable,
            key,
            label,
        }
    }

    /// Copies a grant that a command has created or changed into the mirror.
    fn mirror(&mut self, lock: Lock, step: &mut Step) {
        let (key, token) = (lock.key.clone(), lock.grant.token);
        let before = self.keys.grant_mut(&key, token).cloned();
        if let Some(before) = &before {
            self.remove_tenure(&key, before);
            let mut held = before.clone();
            (held.grant, held.applicant, held.tenure) = (lock.grant, lock.applicant, lock.tenure);
            // A metric counts renewed grants that expire, as a sign that their holders have died.
            // The expiry of a sticky grant is no such sign, so clear the flag.
            held.renewed &= held.sticky().is_none();
            self.keys.amend(&key, token, |old| old.clone_from(&held));
            self.add_tenure(&key, &held);
            // Watches report the holders' labels.
            if held.applicant.label() != before.applicant.label() {
                self.holders_changed(&key);
            }
        } else {
            self.hold(&key, MirroredGrant::of(lock));
        }
        // The grant is new, or was not sticky before. So it may just have become a name's.
        if before
            .as_ref()
            .is_none_or(|before| before.sticky().is_none())
        {
            self.refuse_namesakes(
                &key,
                token,
                before.and_then(|held| held.applicant.claim),
                step,
            );
        }
    }

    /// If the grant `token` has become sticky, refuses the queued acquires with the same holder
    /// name, which would otherwise wait for their own grant.
    ///
    /// `claim` is the claim that the grant had before. A retry under that claim has nothing to
    /// replace any more, so it loses its position at the front of the queue.
    fn refuse_namesakes(&mut self, key: &Key, token: Token, claim: Option<Claim>, step: &mut Step) {
        let state = self.keys.get(key).expect("it is held");
        let Some(held) = state.grant(token).filter(|held| held.sticky().is_some()) else {
            return;
        };
        let is_namesake = |waiter: &Waiter| {
            let holder = waiter.holder.as_ref();
            holder.is_some_and(|holder| held.belongs_to(holder, waiter.applicant.identity()))
        };
        let namesakes = state
            .unproposed()
            .filter(|id| is_namesake(self.waiters.get(*id)));
        for id in Vec::from_iter(namesakes) {
            self.conclude(id, Answer::Refused(Cause::HeldByName), step);
        }
        self.requeue(key, claim, step);
        self.promote(key);
    }

    /// Adds the tenure of a grant, if it has one, to the counts and quotas. `key` must already be
    /// in the mirror.
    pub(super) fn add_tenure(&mut self, key: &Key, held: &MirroredGrant) {
        let Some(tenure) = &held.tenure else { return };
        self.sticky.places += 1;
        // A reservation counts the future record's key against the quota. The grant that carries it
        // is an ordinary one, so the counts of sticky grants below do not change.
        if let Tenure::Reserving(record) = &**tenure {
            return self
                .quotas
                .add(held.charged_to(), record, Charge::grant(Limit::EXCLUSIVE));
        }
        self.sticky.grants += 1;
        if held.grant.deadline == Stamp::NEVER {
            let state = self.keys.get_mut(key).expect("it is held");
            self.sticky.endless += 1;
            self.sticky.endless_with_waiters += usize::from(state.endless == 0 && state.queued > 0);
            state.endless += 1;
        }
    }

    /// Reverses [`add_tenure`](Self::add_tenure).
    pub(super) fn remove_tenure(&mut self, key: &Key, held: &MirroredGrant) {
        let Some(tenure) = &held.tenure else { return };
        self.sticky.places -= 1;
        if let Tenure::Reserving(record) = &**tenure {
            return self
                .quotas
                .remove(held.charged_to(), record, Charge::grant(Limit::EXCLUSIVE));
        }
        self.sticky.grants -= 1;
        if held.grant.deadline == Stamp::NEVER {
            let state = self.keys.get_mut(key).expect("it was held");
            state.endless -= 1;
            self.sticky.endless -= 1;
            self.sticky.endless_with_waiters -= usize::from(state.endless == 0 && state.queued > 0);
        }
    }
}

fn requester(id: SessionId, step: &Step) -> Arc<Requester> {
    let session = step.sessions.get(id).expect("the session may ask");
    Arc::clone(&session.requester)
}

/// Returns true if the session may hold `key` for `lease`. Otherwise the denial is counted and
/// logged.
fn may_hold(id: SessionId, key: &Key, lease: Option<StickyLease>, step: &mut Step) -> bool {
    if !is_allowed(id, Right::Acquire, key, step) {
        return false;
    }
    let requester = requester(id, step);
    let Some(Err(denial)) = lease.map(|lease| requester.identity.check_sticky(lease)) else {
        return true;
    };
    // The log names the right that was at stake. Either the identity lacks the right to long
    // leases, or the lease exceeds its maximum hold, which counts as a denied acquire.
    let right = if denial == Denial::Right {
        Right::Sticky
    } else {
        Right::Acquire
    };
    step.deny(requester, right, key, denial);
    false
}
