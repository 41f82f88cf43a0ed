//! Sticky grants, which belong to a holder name and may last for days.
//!
//! A client gets one with two requests. It acquires an ordinary, *short* grant, and then *converts*
//! it with a `Stick` command. The same command extends a grant that the name already has. Every
//! sticky grant takes one of the table's limited [`places`].
//!
//! # Why the answers are safe
//!
//! - **A late withdrawal of the short grant does not end the sticky one,** although the conversion
//!   keeps the token. The client's withdrawal, or the coordinator's own release, may still be in
//!   flight. Both name the grant's claim. The conversion removes that claim, so they then end
//!   nothing.
//! - **A name has at most one grant of a key.** Only a conversion gives a name a grant. If the name
//!   has one by then, that grant is extended, and the short grant is released.
//! - **A dead waiter holds nothing for long.** The queue hands out only short grants. A conversion
//!   is a second request, which names the token that the client has received. A client that died in
//!   the queue never sends it.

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

    /// Returns true if its holder has begun a run, so that the grant reserves room for the record.
    pub(super) fn is_runner(&self) -> bool {
        matches!(self.tenure.as_deref(), Some(Tenure::Reserving(_)))
    }

    /// Returns true if it is the grant with this token, claim and identity.
    pub(super) fn is_claimed(&self, (token, claim): (Token, Claim), identity: &str) -> bool {
        self.grant.token == token && self.applicant.is_claimed_by(claim, identity)
    }

    /// Makes the grant sticky with these terms, and removes its claim.
    ///
    /// The deadline only moves forward. `hold` is the identity's *maximum hold*, the number of
    /// seconds for which it may keep a key, and the deadline is not moved beyond that.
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
            // The deadline stays, so keep the lease that set it. Decoding a snapshot fails if a
            // deadline is further away than its grant's stored lease.
            terms.lease = before.lease;
        }
        let label = label.map_or(self.applicant.label(), Label::as_str);
        self.applicant = Applicant::sticky(self.applicant.identity(), self.limit(), label);
        self.tenure = Some(Arc::new(Tenure::Sticky(terms)));
    }
}

/// Returns the end of a lease that begins at `now`.
pub(super) fn end_of(lease: StickyLease, now: Stamp) -> Stamp {
    // `hold_end` just adds seconds to a stamp, and gives `Stamp::NEVER` for a lease without end.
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
        // A grant that has a tenure already has its place. Any other needs one.
        self.check_places(
            usize::from(held.tenure.is_none()),
            places::for_lock(version),
        )?;
        // Without a lease in the command, reuse the sticky grant's own. A short grant has no sticky
        // lease to reuse. It gets `Ended`, because the command could only extend a sticky grant,
        // and the name has none.
        let lease = command.lease.or(held.sticky().map(|sticky| sticky.lease));
        let terms = Sticky {
            holder: holder.clone(),
            lease: lease.ok_or(Refusal::Ended)?,
            // The grant may be the record of a run. Extending it must keep the record's own fields.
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

    /// Ends the sticky grant of `holder` within `identity`, and returns its token. If `token` is
    /// given, the grant must have that token.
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

    /// Checks that `more` further places can be taken without exceeding `places_max`.
    pub(super) fn check_places(&self, more: usize, places_max: usize) -> Result<(), Refusal> {
        // A command that needs no new place always passes, even if more than `places_max` are
        // taken. That can happen, because other kinds of request have higher limits.
        let has_room = more == 0 || self.grants.tenures() + more <= places_max;
        has_room.then_some(()).ok_or(Refusal::StickyLimit)
    }
}
