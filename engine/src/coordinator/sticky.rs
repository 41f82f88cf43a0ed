//! Handles the requests about sticky grants and runs, and their outcomes.
//!
//! To get a sticky grant, a client acquires an ordinary, *short* grant, and then *converts* it. The
//! conversion removes the grant's claim.
//!
//! To do a run, a client acquires the job's key, and sends a begin and later a finish. The begin
//! puts a *reservation* on the job's grant, which keeps room for the run's record.
//!
//! When such a request arrives, the coordinator checks rights and quotas. The request then goes
//! through the lane, and the lock table decides it. The mirror must not decide, because it may be
//! stale: a deposed leader's mirror could show no record for a run that has one.
//!
//! (The parameter `step` is the context of the event that is being handled. It is unrelated to the
//! steps of a run, which the comments here call the begin and the finish.)
//!
//! # A name must not wait for its own grant
//!
//! Suppose that the name `deploy` holds a key for a week, and another process queues for that key
//! under the same name. That process would wait for the whole week.
//!
//! So its acquire is refused with `HeldByName`, on arrival or as soon as the name gets the key. The
//! client then asks to extend the name's grant. That second request goes through the log, so a
//! stale refusal does no harm.
//!
//! # Unsettled grants
//!
//! Suppose that a client sends a conversion, gives up, and withdraws its claim. The conversion is
//! applied first and removes the claim, so the withdrawal ends nothing. If the next waiter had been
//! proposed right behind the withdrawal, it would find the key held.
//!
//! So a grant is marked as *unsettled* while an unanswered conversion, begin or finish names it. No
//! waiter is proposed behind the withdrawal of an unsettled grant. A retried acquire under the
//! grant's claim also waits until the grant is settled.
//!
//! # Guessed tokens
//!
//! A client could guess the token of an acquire that is still in flight, and send a conversion with
//! that token. The mirror does not have the grant yet, and so cannot mark it as unsettled.
//!
//! So a token that the mirror does not know is left out of the command, which then cannot affect
//! that grant. An honest client loses nothing, because it sends only tokens that it has received.
//!
//! # Records and quotas
//!
//! A record counts as one key in its identity's quota. If it counted only once it is written, many
//! runs could pass the quota's check together. So the record's key is counted without a gap: first
//! for the unanswered request, then for the reservation, and then for the record itself.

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
            // `HeldByName` would cause a tight loop during a quarantine. The client would ask to
            // extend the name's grant, be refused with `Ended`, and send this acquire again.
            // `Quarantine` makes the client wait instead.
            Some(_) if self.clock.at(now) < self.quarantine_end => Err(Cause::Quarantine),
            Some(_) => Err(Cause::HeldByName),
            None if self.sticky.places >= PLACES_MAX => Err(Cause::StickyLimit),
            None => Ok(()),
        }
    }

    /// Handles a `Stick` message, which carries one of the four requests of
    /// [`names`](super::names):
    ///
    /// - a *renewal* extends the name's sticky grant;
    /// - an *acquire by name* does the same, but only if that grant satisfies its limit and lease;
    /// - a *conversion* makes a short grant sticky;
    /// - a *look-up* returns the token of the name's grant.
    pub(super) fn stick(&mut self, id: SessionId, stick: Stick, flags: Flags, step: &mut Step) {
        let Stick {
            lease,
            owner,
            short,
            key,
            holder,
            label,
        } = stick;
        // The message's field `short` encodes which request this is. After this match, `short` is
        // only the token and claim of the grant to convert, and `None` for any other request.
        // `limit` is the number of holders that the client accepts, and `None` for a renewal.
        let (limit, short) = match StickForm::of(short) {
            // A look-up is the first half of a release by name, so it needs the right to release.
            // Its command changes nothing, and is proposed only so that the reply follows a commit.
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
        // A *long* lease, one beyond the maximum of ordinary locks, needs the right `sticky`.
        // `may_hold` checks that for a lease in the request. A renewal without a lease reuses the
        // lease of the name's grant. `is_long` covers that case, because the identity may have lost
        // the right since the grant was made.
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
            // `unsettle` marks the short grant, and returns false if the mirror does not have it.
            // The grant has then ended, or its token was guessed, so the command must not name it.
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
        // No flags are needed, because the reply to a release has no attributes.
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
        // prefix that covers the job also covers the record.
        //
        // `remember` is the record's lease. Like the lease of a sticky lock, it needs the right
        // `sticky` if it exceeds the maximum of ordinary locks.
        if !is_allowed(id, Right::Acquire, &job, step)
            || run.remember.is_long() && !is_allowed(id, Right::Sticky, &job, step)
        {
            return refuse(id, run.owner, Cause::Forbidden, job, step);
        }
        let requester = requester(id, step);
        let (identity, charge) = (&requester.identity, Charge::grant(Limit::EXCLUSIVE));
        // If the run already has a record, no key is added, so skip the quota's limit. A caller
        // with a full quota must still learn that it can skip the run.
        let is_recorded = self
            .grants(&record)
            .filter_map(MirroredGrant::sticky)
            .any(Sticky::is_record);
        if let Err(denial) = self.quotas.check(identity, &record, charge, is_recorded) {
            step.deny(requester, Right::Acquire, &record, denial);
            return refuse(id, run.owner, Cause::Limit, job, step);
        }
        // Count the record's key from now until this request's outcome arrives.
        self.quotas.add(identity.charged_name(), &record, charge);
        // Mark the job's grant as unsettled. `is_known` is false if the mirror does not have it.
        let is_known = self.unsettle(&job, (run.token, run.claim), &identity.name);
        let runner = self.grants(&job).find(|held| held.grant.token == run.token);
        // `held` is the time for which the caller has held the job's key, in nanoseconds. The
        // caller may have read its clock that long ago, so the check for a slow clock allows that
        // much more. A caller without a grant gets no such allowance.
        let held = runner.map_or(0, |held| {
            self.clock.at(step.now).0.saturating_sub(held.since.0)
        });
        let timing = CallTiming::of(options, unix_ms / 1_000, held / 1_000_000_000);
        let command = Box::new(RunCommand {
            step: run.step,
            job,
            // If the mirror does not have the grant, it has ended or its token was guessed. So send
            // a token that matches no grant.
            token: if is_known { run.token } else { NO_TOKEN },
            claim: run.claim,
            identity: identity.name.to_string(),
            record,
            remember: run.remember,
            label: run.label,
            // The *maximum hold*, the longest time for which an identity may keep a key, does not
            // apply to a record. It does apply to the job's grant, but this command never extends
            // that grant.
            hold_seconds_max: None,
        });
        let details = || Box::new(run_details(options, unix_ms));
        let (mut extras, mut purpose) = (options.extras.clone(), Purpose::Step(timing));
        // A caller with a slow clock may be about to repeat an old run. So first propose its begin
        // as a *peek*, which starts no run, and returns what is needed to check that. The real
        // begin follows if the peek passes (see `slow_clock`).
        if timing.clock_behind.is_some() {
            (extras.is_peek, purpose) = (true, Purpose::ClockCheck(timing));
        }
        // Choose a command that the log can store: `RunWithExtras` needs format version 5,
        // `RunWith` version 4, and `Run` version 3. The *extras* are the tick, the peek and the
        // reason for a failure. The first branch needs no check of the version, because a request
        // that gets here before version 5 has no extras: `Options::of` refuses or drops them.
        let command = if extras != *RunExtras::NONE {
            Command::RunWithExtras(command, details(), Box::new(extras))
        } else if self.level >= Level::Four {
            Command::RunWith(command, details())
        } else {
            Command::Run(command)
        };
        self.submit(id, run.owner, command, purpose, options.flags, step);
    }

    /// Returns the grants of `key` in the mirror.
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

    /// Updates the mirror from the outcome of a request of this module, and returns the reply.
    /// `now` is cluster time.
    ///
    /// The outcome gives a first reply. For an acquire by name, a conversion or a look-up, the
    /// updated mirror may then change that reply.
    pub(super) fn sticky_decided(
        &mut self,
        key: Key,
        request: &StickyRequest,
        outcome: Outcome,
        now: Stamp,
        step: &mut Step,
    ) -> Envelope<Reply> {
        let owner = request.owner;
        // The attributes for the reply to a begin or a finish, if the client can read them.
        let mut of_run = None;
        // Undo what the request did on arrival. First remove its mark from the unsettled grant.
        if let Some(held) = request
            .unsettles()
            .and_then(|token| self.keys.grant_mut(&key, token))
        {
            held.unsettled -= 1;
        }
        // A begin or a finish has also counted the record's key against the quota.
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
        // `released` is the token of the grant that the command has ended, if any.
        let (reply, released) = match outcome {
            // The request was a conversion that was not to be carried out, for one of the reasons
            // in `names`. When the batch was built, `sticky_command` replaced it with a withdrawal
            // of the short grant. `Ended` makes the client start over.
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
                    // The record could not be written, for example because its key is held as a
                    // lock. The protocol has no cause of its own for that, so report busy.
                    Refusal::Blocked => Cause::Limit,
                };
                (request.refusal(cause), None)
            }
            // The command was `no_change`, so the table has decided nothing. The request is one of
            // these:
            //
            // - A look-up. The match on `purpose` below always replaces this reply.
            // - An acquire that was kept from extending the name's grant, because that grant might
            //   not satisfy it. If the grant indeed does not, the match below supplies the cause.
            //   Otherwise `Ended` stands, and the client starts over.
            Outcome::NotCurrent { .. } => (request.refusal(Cause::Ended), None),
            outcome => unreachable!("{outcome:?} is no outcome of {request:?}"),
        };
        self.metrics.claims_released += u64::from(released.is_some());
        // Call `end_grant` even if nothing was released, because it also checks the key's queue. A
        // retried acquire may have been waiting there for the grant to be settled.
        self.end_grant(&key, released, step);
        // The command has committed and its outcome is in the mirror. So the mirror now equals the
        // table at that point of the log, and a reply may rest on it.
        let reply = match &request.purpose {
            Purpose::Plain | Purpose::Step(_) | Purpose::ClockCheck(_) => reply,
            // The table extends whichever grant the name has. Refuse the acquire all the same if
            // that grant does not satisfy the requested limit and lease.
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

    /// Returns the reply to a `Stick`, a begin or a finish that the table has carried out.
    fn reply_to(&self, request: &StickyRequest, change: &Change, now: Stamp) -> Reply {
        if let Command::Stick(_) = request.command {
            let held = change.sticky.as_ref().expect("the name holds the key");
            return self.held_reply(request, held.grant, now);
        }
        let (owner, durable, key) = (request.owner, self.durable, request.command.key().clone());
        // `recorded` tells the caller to skip the run. So hide the record from a caller that is to
        // do the work, which is when `reserving` is set. Such a caller does have a record after
        // `BeginAtMostOnce`, because that begin writes the record in advance.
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
            // `renewed` feeds a metric that counts renewed grants that expire, as a sign that their
            // holders have died. The expiry of a sticky grant is no such sign, so clear the flag.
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
        // If the grant is new or was not sticky before, a holder name may have just got the key.
        // Acquires that are queued under that name must then stop waiting.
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

    /// If the grant `token` is sticky, refuses the queued acquires that have its holder name. They
    /// would otherwise wait for their own grant.
    ///
    /// `claim` is the claim that the grant lost when it became sticky. A retried acquire under that
    /// claim may stand at the front of the queue, in order to replace the grant. It can no longer
    /// do so, and is moved to an ordinary position.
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
    // Choose the right to name in the log. `Denial::Right` means that the lease is long, and the
    // identity lacks the right `sticky`. Any other denial means that the lease exceeds the
    // identity's maximum hold, which is logged as a denied acquire.
    let right = if denial == Denial::Right {
        Right::Sticky
    } else {
        Right::Acquire
    };
    step.deny(requester, right, key, denial);
    false
}
