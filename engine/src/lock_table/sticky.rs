//! Sticky grants, which belong to a name and may last for days.
//!
//! # Why the answers are safe
//!
//! - **The token can stay the same.** A sticky grant is converted from a short one, and loses its
//!   claim in that step. Withdrawals and the coordinator's own releases name the claim, so any that
//!   are still in flight end nothing.
//! - **A name has at most one grant of a key.** Only a conversion gives a name a grant. If the name
//!   has one by then, the short grant is released instead.
//! - **A dead waiter holds nothing for long.** The queue hands out only short grants, and a
//!   conversion needs the token that the caller has received.

use std::sync::Arc;

use wire::{Claim, HolderName, Key, Label, StickyLease, Token};

use super::command::{Change, Held, Stamp};
use super::endings::End;
use super::tenure::{Refusal, StickCommand, Sticky, Tenure};
use super::{Applicant, LockTable, hold_end, places};

impl Held {
    pub(super) fn sticky(&self) -> Option<&Sticky> {
        self.tenure.as_ref()?.sticky()
    }

    fn belongs_to(&self, holder: &HolderName, identity: &str) -> bool {
        self.sticky().is_some_and(|sticky| sticky.holder == *holder)
            && self.applicant.identity() == identity
    }

    pub(super) fn is_record(&self) -> bool {
        self.sticky().is_some_and(Sticky::is_record)
    }

    pub(super) fn is_runner(&self) -> bool {
        matches!(self.tenure.as_deref(), Some(Tenure::Reserving(_)))
    }

    pub(super) fn is_claimed(&self, (token, claim): (Token, Claim), identity: &str) -> bool {
        self.grant.token == token && self.applicant.is_claimed_by(claim, identity)
    }

    /// Makes the grant sticky with these terms, and removes its claim. The deadline only moves
    /// forward, and at most to the end of the maximum hold. If it does not move, a grant that was
    /// already sticky keeps its stored lease.
    pub(super) fn stick(
        &mut self,
        mut terms: Sticky,
        label: Option<&Label>,
        now: Stamp,
        hold: Option<u32>,
    ) {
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
    /// Extends the name's grant if it has one, and otherwise converts the command's short grant.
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
            recorded: held.sticky().and_then(|sticky| sticky.recorded),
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
        // If the name already had a grant, release the short one. A short grant that was just
        // converted has lost its claim, so it does not match.
        let released = self.end(key, End::Withdrawn, is_short);
        Ok(Change {
            sticky,
            released,
            ..Change::default()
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

    pub(super) fn check_places(&self, more: usize, places_max: usize) -> Result<(), Refusal> {
        // A command that needs no new place always passes. Others may have filled the reserve
        // beyond its limit since it took its place.
        let has_room = more == 0 || self.grants.tenures() + more <= places_max;
        has_room.then_some(()).ok_or(Refusal::StickyLimit)
    }
}
