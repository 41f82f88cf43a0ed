//! Sticky grants, which belong to a name and may last for days, and the records of runs.
//!
//! # Why the answers are safe
//!
//! - **The token can stay the same.** A sticky grant is made of a short one, and loses its claim in
//!   that step. Withdrawals and compensating releases name the claim, so those that are still in
//!   flight end nothing.
//! - **A name has at most one grant of a key.** Only a conversion gives a name a grant. If the name
//!   has one by then, the short grant is released instead.
//! - **A dead caller holds nothing for long.** The queue hands out short grants only, and a
//!   conversion needs the token that the caller has received.
//! - **Only a record skips a run.** A reservation is a mark on the job's grant, not a grant on the
//!   record's key, and ends with the job's grant.
//! - **Only the holder of the job's key writes a record.** Every step is fenced by token and claim.
//!   The record and the release are one step, so the next runner cannot come between them.
//! - **A run that has begun has room for its record.** The finish replaces the job's grant with the
//!   record: one grant for one, and one of the [`places`] for one.

use std::sync::Arc;

use wire::level3::{Claim, HolderName, Label, Limit, RECORD_HOLDER, RunStep, StickyLease};
use wire::{Key, Lease, Token};

use super::command::{Change, Grant, Held, Lock, Stamp};
use super::endings::End;
use super::tenure::{Refusal, RunCommand, StickCommand, Sticky, Tenure};
use super::{Applicant, LockTable, hold_end, places};

impl Held {
    pub(super) fn sticky(&self) -> Option<&Sticky> {
        self.tenure.as_ref()?.sticky()
    }

    fn belongs_to(&self, holder: &HolderName, identity: &str) -> bool {
        self.sticky().is_some_and(|sticky| sticky.holder == *holder)
            && self.applicant.identity() == identity
    }

    fn is_record(&self) -> bool {
        self.sticky().is_some_and(Sticky::is_record)
    }

    fn is_claimed(&self, (token, claim): (Token, Claim), identity: &str) -> bool {
        self.grant.token == token && self.applicant.is_claimed_by(claim, identity)
    }

    /// Gives the grant these terms and no claim, and moves its deadline forward if they allow it. A
    /// sticky grant keeps its lease if they do not.
    fn stick(&mut self, mut terms: Sticky, label: Option<&Label>, now: Stamp, hold: Option<u32>) {
        let deadline = end_of(terms.lease, now).min(hold_end(self.since, hold));
        if deadline > self.grant.deadline {
            self.grant.deadline = deadline;
        } else if let Some(before) = self.sticky() {
            terms.lease = before.lease;
        }
        let label = label.map_or(self.applicant.label(), Label::as_str);
        self.applicant = Applicant::sticky(self.applicant.identity(), self.limit(), label);
        self.tenure = Some(Arc::new(Tenure::Sticky(terms)));
    }
}

/// Returns the end of a lease that begins at `now`.
pub(super) fn end_of(lease: StickyLease, now: Stamp) -> Stamp {
    hold_end(now, lease.seconds())
}

impl LockTable {
    pub(super) fn stick(&mut self, command: &StickCommand, version: u8) -> Result<Change, Refusal> {
        let StickCommand {
            key,
            holder,
            identity,
            ..
        } = command;
        let is_short = |held: &Held| {
            command
                .short
                .is_some_and(|short| held.is_claimed(short, identity))
        };
        let holders = self.grants.of(key);
        let named = holders
            .iter()
            .find(|held| held.belongs_to(holder, identity));
        let held = named.or_else(|| holders.iter().find(|held| is_short(held)));
        let held = held.ok_or(Refusal::Ended)?;
        self.check_places(
            usize::from(held.tenure.is_none()),
            places::for_lock(version),
        )?;
        let lease = command.lease.or(held.sticky().map(|sticky| sticky.lease));
        let terms = Sticky {
            holder: holder.clone(),
            lease: lease.ok_or(Refusal::Ended)?,
            writer: held.sticky().and_then(|sticky| sticky.writer),
        };
        let (token, now) = (held.grant.token, self.now);
        let sticky = self.grants.change(
            key,
            |held| held.grant.token == token,
            |held| {
                held.stick(terms, command.label.as_ref(), now, command.hold_seconds_max);
                held.lock(key)
            },
        );
        // A grant that was just converted has no claim, so this finds only a second one.
        let released = self.end(key, End::Withdrawn, is_short);
        Ok(Change {
            sticky,
            reserving: None,
            released,
        })
    }

    pub(super) fn unstick(
        &mut self,
        key: &Key,
        token: Option<Token>,
        holder: &HolderName,
        identity: &str,
    ) -> Option<Token> {
        self.end(key, End::Released, |held| {
            held.belongs_to(holder, identity) && token.is_none_or(|token| held.grant.token == token)
        })
    }

    pub(super) fn run(&mut self, run: &RunCommand, version: u8) -> Result<Change, Refusal> {
        let is_runner = |held: &Held| held.is_claimed((run.token, run.claim), &run.identity);
        let runner = self.grants.of(&run.job).iter().find(|held| is_runner(held));
        let record = self
            .grants
            .of(&run.record)
            .iter()
            .find(|held| held.is_record());
        let writer = record.and_then(|record| record.sticky()?.writer);
        let is_repeat = writer == Some((run.claim, run.step));
        let is_finish = run.step == RunStep::Finish;
        let mut change = Change {
            sticky: record.map(|record| record.lock(&run.record)),
            ..Change::default()
        };
        let Some(runner) = runner else {
            // A finish has released the grant itself.
            return (is_finish && is_repeat)
                .then_some(change)
                .ok_or(Refusal::Ended);
        };
        if record.is_some() && !is_finish && !is_repeat {
            return Ok(change);
        }
        self.check_room(run, runner, record.is_some(), version)?;
        if is_finish {
            change.released = self.end(&run.job, End::Finished, is_runner);
        } else {
            // Also at most once: the record may expire, or be released, before the finish.
            change.reserving = self.grants.change(&run.job, is_runner, |held| {
                held.tenure = Some(Arc::new(Tenure::Reserving(run.record.clone())));
                held.lock(&run.job)
            });
        }
        if run.step != RunStep::Begin {
            change.sticky = Some(self.write_record(run));
        }
        Ok(change)
    }

    /// Checks that the step has room for what it adds, and a begin also for its finish.
    fn check_room(
        &self,
        run: &RunCommand,
        runner: &Held,
        has_record: bool,
        version: u8,
    ) -> Result<(), Refusal> {
        let needed = match run.step {
            RunStep::Begin => 1,
            RunStep::BeginAtMostOnce => 1 + usize::from(!has_record),
            RunStep::Finish => usize::from(!has_record),
        };
        let more = needed.saturating_sub(usize::from(runner.tenure.is_some()));
        self.check_places(more, places::for_run(version, &run.job, &self.grants))?;
        let is_full = run.step == RunStep::BeginAtMostOnce
            && self
                .active_keys_max
                .is_none_or(|max| self.grants.len() >= max as usize);
        let is_blocked =
            is_full || !self.grants.of(&run.record).is_empty() || self.tokens_granted == u64::MAX;
        (has_record || !is_blocked)
            .then_some(())
            .ok_or(Refusal::Blocked)
    }

    fn check_places(&self, more: usize, places_max: usize) -> Result<(), Refusal> {
        // Others may have filled the reserve beyond this command's limit since it took its place.
        let has_room = more == 0 || self.grants.tenures() + more <= places_max;
        has_room.then_some(()).ok_or(Refusal::StickyLimit)
    }

    /// Updates the record of a run, or makes it. There must be room.
    fn write_record(&mut self, run: &RunCommand) -> Lock {
        let (key, now) = (&run.record, self.now);
        let write = |held: &mut Held| {
            let terms = Sticky {
                holder: RECORD_HOLDER.parse().expect("it is a valid name"),
                lease: run.remember,
                writer: Some((run.claim, run.step)),
            };
            held.stick(terms, Some(&run.label), now, run.hold_seconds_max);
            held.lock(key)
        };
        if let Some(record) = self.grants.change(key, Held::is_record, write) {
            return record;
        }
        self.tokens_granted += 1;
        // Like every sticky grant, it begins as a short one.
        let lease = Lease::from_seconds(1).expect("it is a valid lease");
        let mut held = Held {
            grant: Grant {
                token: Token::new(self.tokens_granted),
                deadline: self.end_of(lease),
            },
            lease,
            since: now,
            applicant: Applicant::sticky(&run.identity, Limit::EXCLUSIVE, ""),
            tenure: None,
        };
        let record = write(&mut held);
        self.grants.insert(key, held);
        record
    }
}
