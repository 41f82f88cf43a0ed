//! Requests about sticky grants and runs, and their outcomes.
//!
//! These requests use the lane, and the lock table decides them. The mirror must not: a deposed
//! leader's mirror could show no record for a run that has one. The coordinator checks rights and
//! quotas, and keeps its queues consistent with the outcomes. It handles these cases:
//!
//! - *A name waits for its own grant.* Its acquire is refused with `held_by_name`, on arrival or
//!   when the name gets the key. The client then sends a request that the table decides, so a stale
//!   refusal does no harm.
//! - *A conversion overtakes a withdrawal.* The withdrawal then ends nothing, so the next waiter
//!   must not be proposed behind it. A grant is therefore *unsettled* while a conversion or a step
//!   of a run names it. Withdrawals do not mark such a grant as being released, and a retry under
//!   its claim waits for the outcome.
//! - *A client guesses a token.* A grant that is not in the mirror yet cannot be marked as
//!   unsettled. But no client has been sent its token either, so the command is proposed without
//!   that token.
//! - *Records could exceed a quota.* The record's key is charged without a gap: first to the step
//!   that has arrived, then to the reservation, and then to the record.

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
    /// Checks that the grant of an acquire with a holder name could become sticky.
    pub(super) fn check_name(&self, waiter: &Waiter, now: u64) -> Result<(), Cause> {
        let Some(holder) = &waiter.holder else {
            return Ok(());
        };
        match self.grant_of_name(&waiter.key, holder, waiter.applicant.identity()) {
            // After `HeldByName`, the client would try to extend its name's grant. In a quarantine
            // that is refused, so the client would return here in a loop.
            Some(_) if self.clock.at(now) < self.quarantine_end => Err(Cause::Quarantine),
            Some(_) => Err(Cause::HeldByName),
            None if self.sticky.places >= PLACES_MAX => Err(Cause::StickyLimit),
            None => Ok(()),
        }
    }

    /// Handles a request to renew, acquire or look up a name's sticky grant, or to convert a short
    /// grant. All four use the frame `s`.
    pub(super) fn stick(&mut self, id: SessionId, stick: Stick, flags: Flags, step: &mut Step) {
        let Stick {
            lease,
            owner,
            short,
            key,
            holder,
            label,
        } = stick;
        let (limit, short) = match StickForm::of(short) {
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
        // A renewal without a lease reuses the grant's own. If that is long, the identity must
        // still have the right to it.
        let own = self.grant_of_name(&key, &holder, &identity.name);
        let own = own.and_then(MirroredGrant::sticky);
        let is_long = lease.is_none() && own.is_some_and(|own| own.lease.is_long());
        if !may_hold(id, &key, lease, step) || is_long && !is_allowed(id, Right::Sticky, &key, step)
        {
            return refuse(id, owner, Cause::Forbidden, key, step);
        }
        let demand = limit.zip(lease).map(|(limit, lease)| Demand {
            holder: holder.clone(),
            limit,
            lease,
            short: short.map(|(token, _)| token),
        });
        let command = Command::Stick(Box::new(StickCommand {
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

    /// Handles the begin or the finish of a run.
    pub(super) fn run(
        &mut self,
        id: SessionId,
        run: Run,
        options: &Options,
        unix_ms: u64,
        step: &mut Step,
    ) {
        let (job, record) = (run.key.job().clone(), run.key.record().clone());
        // The record's key begins with the job's, so it is within the same prefix.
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
        self.quotas.add(identity.charged_name(), &record, charge);
        let is_known = self.unsettle(&job, (run.token, run.claim), &identity.name);
        let runner = self.grants(&job).find(|held| held.grant.token == run.token);
        let held = runner.map_or(0, |held| {
            self.clock.at(step.now).0.saturating_sub(held.since.0)
        });
        let timing = CallTiming::of(options, unix_ms / 1_000, held / 1_000_000_000);
        let command = Box::new(RunCommand {
            step: run.step,
            job,
            token: if is_known { run.token } else { NO_TOKEN },
            claim: run.claim,
            identity: identity.name.to_string(),
            record,
            remember: run.remember,
            label: run.label,
            // The maximum hold bounds the job's grant, which no step extends.
            hold_seconds_max: None,
        });
        let details = || Box::new(run_details(options, unix_ms));
        let (mut extras, mut purpose) = (options.extras.clone(), Purpose::Step(timing));
        // The caller's clock is slow, so peek first; see `slow_clock`.
        if timing.clock_behind.is_some() {
            (extras.is_peek, purpose) = (true, Purpose::ClockCheck(timing));
        }
        // Each format version from 3 to 5 has its own command for a step. Use none that the log
        // cannot store yet. Before version 5, `Options::of` lets no extras through.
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

    /// Updates the mirror from an outcome, and returns the reply. `now` is cluster time.
    pub(super) fn sticky_decided(
        &mut self,
        key: Key,
        request: &StickyRequest,
        outcome: Outcome,
        now: Stamp,
        step: &mut Step,
    ) -> Envelope<Reply> {
        let owner = request.owner;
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
            // `sticky_command` has withdrawn the short grant instead of converting it.
            Outcome::Withdrawn(token) if matches!(request.purpose, Purpose::Acquire(_)) => {
                (request.refusal(Cause::Ended), token)
            }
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
            // The command was `no_change`. `Ended` makes an acquire start over. The code below
            // replaces this reply for a look-up, and for an acquire that has an objection.
            Outcome::NotCurrent { .. } => (request.refusal(Cause::Ended), None),
            outcome => unreachable!("{outcome:?} is no outcome of {request:?}"),
        };
        self.metrics.claims_released += u64::from(released.is_some());
        // Call `end_grant` even if nothing was released. It also serves the queue, where a retry
        // may have waited for this outcome.
        self.end_grant(&key, released, step);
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
        // A caller that is to do the work must not be told that the run is recorded, even if its
        // own begin has just written the record.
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
            // `renewed` feeds the metric for holders that have died, and the expiry of a sticky
            // grant is no sign of that.
            held.renewed &= held.sticky().is_none();
            self.keys.amend(&key, token, |old| old.clone_from(&held));
            self.add_tenure(&key, &held);
            if held.applicant.label() != before.applicant.label() {
                self.holders_changed(&key);
            }
        } else {
            self.hold(&key, MirroredGrant::of(lock));
        }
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

    /// If the grant `token` has become sticky, refuses the queued acquires of the same name, which
    /// would wait for their own grant. A retry under the grant's former `claim` loses its place at
    /// the front.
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
    let right = if denial == Denial::Right {
        Right::Sticky
    } else {
        Right::Acquire
    };
    step.deny(requester, right, key, denial);
    false
}
