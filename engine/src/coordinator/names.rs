//! Acquires and releases of sticky locks, by a holder name that may already hold the key.
//!
//! A sticky grant belongs to a holder name, such as `deploy`, and any process of the same identity
//! may use that name. There are four requests:
//!
//! - An *acquire by name* succeeds if the name already holds the key, and extends that grant.
//! - A *conversion* is for a name that does not hold the key. The client first queues for an
//!   ordinary, short grant, and then asks to make that grant sticky.
//! - A *renewal* extends the name's grant as far as is allowed.
//! - A *look-up* returns the token of the name's grant. It is the first half of a release by name.
//!
//! The *maximum hold* is the longest time for which an identity may keep a key, renewals included.
//!
//! # Faults that this module prevents
//!
//! The lock table simply extends whichever grant the name has. That is enough for a renewal. But a
//! client that acquires relies on the limit and the lease that it asked for, and requests can
//! arrive late. So the coordinator handles five cases.
//!
//! *The acquire has a lower limit than the grant.* The names `a` and `b` share a key with limit 2.
//! Now `a` acquires the key with limit 1. If that succeeded, `a` would believe that it holds the
//! key alone. So the acquire is refused with `HeldByName`.
//!
//! *The maximum hold would cut the lease short.* A name has held a key for 50 of its 60 minutes,
//! and acquires it for 30 more. The table would give it 10 minutes, while the client counted on 30.
//! So the acquire is refused with `Forbidden`.
//!
//! *The cluster is in quarantine.* The name's grant comes from a backup, and the lost cluster may
//! have given the key to another client since. So the acquire is refused with `Ended`, as if the
//! name had no grant.
//!
//! *A release arrives late.* Meanwhile the name has acquired the key anew, and the release would
//! end that new grant. So a client first looks up the token, and releases only that token.
//!
//! *A conversion arrives late.* The client has given up on the conversion, has released by name,
//! and has found nothing to release. The conversion would now create a lock that no process knows
//! of. So a look-up *bars* the name's short grants from becoming sticky. Their conversion is
//! refused with `Ended`, and a client that is still alive starts over. The bar is not replicated,
//! so it is lost in a failover.
//!
//! # When the checks run
//!
//! An acquire or a conversion is checked twice. The first check is made when its batch is built. If
//! the request may have to be refused, its command is replaced by one that extends nothing.
//!
//! The second check decides the reply. It is made after the command has been applied, when the
//! mirror is exact. So a deposed leader decides nothing, and the reply takes account of any change
//! to the grant since the request arrived. A request that must change nothing therefore still needs
//! a commit, and proposes [`no_change`].

use wire::{Cause, HolderName, Key, Reply};

use super::keys::MirroredGrant;
use super::lane::NO_TOKEN;
use super::outcomes::NANOS_PER_MILLISECOND;
use super::serving::{Demand, Purpose, RequestKind, Serving, StickyRequest, TableRequest};
use crate::identity::{Identity, Right};
use crate::lock_table::{Command, Grant, Stamp, Sticky, hold_end};

impl Serving {
    /// Returns the sticky grant that `holder` has of `key` within `identity`.
    pub(super) fn grant_of_name(
        &self,
        key: &Key,
        holder: &HolderName,
        identity: &str,
    ) -> Option<&MirroredGrant> {
        self.grants(key)
            .find(|held| held.belongs_to(holder, identity))
    }

    /// Returns the command to propose for `request`. `stamp` is the cluster time of the batch, and
    /// `ahead` holds the requests that are already in it.
    ///
    /// This is the first check. The table would extend the name's grant and replace its label, even
    /// for an acquire that the coordinator then refuses. So an acquire that may be refused gets a
    /// command that extends nothing. The choice has to wait until the batch is built, because only
    /// then are the stamp and all earlier commands known.
    pub(super) fn sticky_command(
        &mut self,
        request: &StickyRequest,
        ahead: &[TableRequest],
        stamp: Stamp,
    ) -> Command {
        let (key, identity) = (request.command.key(), &request.identity);
        match (&request.purpose, &request.command) {
            (Purpose::LookUp(holder), _) => self.bar_converts(key, holder, &identity.name),
            (Purpose::Acquire(demand), Command::Stick(stick))
                if self.may_be_refused(key, demand, identity, ahead, stamp) =>
            {
                // An acquire by name has no short grant to clean up. It needs only a commit, after
                // which the second check chooses the reply.
                let Some((token, claim)) = stick.short else {
                    return no_change(key.clone());
                };
                // The short grant will not be converted, so free it for the next waiter.
                let (key, token) = (key.clone(), Some(token));
                return Command::Withdraw { key, token, claim };
            }
            _ => {}
        }
        request.command.clone()
    }

    /// Bars every short grant that may have been acquired for `holder` from becoming sticky, so
    /// that a late conversion cannot undo the release that follows this look-up.
    fn bar_converts(&mut self, key: &Key, holder: &HolderName, identity: &str) {
        let state = self.keys.get_mut(key);
        for held in state.into_iter().flat_map(|state| state.grants.iter_mut()) {
            // This leader knows the name behind each grant that it has made itself. The log does
            // not record that name. So a grant from an earlier epoch (`granted` is `None`) may be
            // for any name, and is barred to be safe.
            let is_for_name =
                held.granted.is_none() || self.acquired_for.get(&held.grant.token) == Some(holder);
            held.is_barred |= is_for_name && held.applicant.identity() == identity;
        }
    }

    /// Returns true if the acquire or conversion `demand` may have to be refused. That is so if the
    /// key has one of these grants:
    ///
    /// - the name's sticky grant, which does not satisfy the demand;
    /// - the short grant that this request would convert, which is barred;
    /// - another short grant that does not satisfy the demand, and that an earlier request is about
    ///   to convert for the same name.
    fn may_be_refused(
        &self,
        key: &Key,
        demand: &Demand,
        identity: &Identity,
        ahead: &[TableRequest],
        stamp: Stamp,
    ) -> bool {
        let is_being_converted = |held: &MirroredGrant| {
            let in_flight = self.in_flight.iter().flat_map(|batch| &batch.requests);
            in_flight.chain(ahead).any(|request| {
                let RequestKind::Sticky(request) = &request.kind else {
                    return false;
                };
                let Purpose::Acquire(convert) = &request.purpose else {
                    return false;
                };
                convert.short == Some(held.grant.token)
                    && convert.holder == demand.holder
                    && request.identity.name == identity.name
            })
        };
        self.grants(key).any(|held| {
            let objects = || self.objection(held, demand, identity, stamp).is_some();
            if held.sticky().is_some() {
                held.belongs_to(&demand.holder, &identity.name) && objects()
            } else if demand.short == Some(held.grant.token) {
                held.is_barred
            } else {
                // A conversion ahead of this command may make this grant the name's. `unsettled`
                // includes every unanswered conversion of the grant, so at 0 there is none. The
                // search for the conversion is slow, so it comes last.
                held.unsettled > 0 && objects() && is_being_converted(held)
            }
        })
    }

    /// Checks whether the name's grant `held` satisfies the limit and the lease of an acquire, at
    /// cluster time `now`. Returns the cause for refusing the acquire, or `None` if the grant
    /// satisfies it.
    pub(super) fn objection(
        &self,
        held: &MirroredGrant,
        demand: &Demand,
        identity: &Identity,
        now: Stamp,
    ) -> Option<Cause> {
        if now < self.quarantine_end {
            // Reply as if the name had no grant. The client then falls back to an ordinary, queued
            // acquire. That is refused with the cause `Quarantine`, for which the client already
            // knows how to wait.
            return Some(Cause::Ended);
        }
        // If `held` is the grant that this request converts, the same call has just acquired it,
        // with this limit. The lease fits too: it is at most the maximum hold, and the client began
        // to count it before the grant was made.
        //
        // The check below would be wrong here, because it counts the lease from now. With a maximum
        // hold of 60 s, it would refuse a lease of 60 s for a grant that is only milliseconds old.
        if demand.short == Some(held.grant.token) {
            return None;
        }
        // The latest time until which an acquire may rely on the grant is the end of its maximum
        // hold.
        let mut latest_end = hold_end(held.since, identity.hold_seconds_max);
        // If the maximum hold was lowered after the lease was granted, the grant's deadline may be
        // later. The grant does last until that deadline, so an acquire may rely on it.
        //
        // The deadline of a run's record does not count. Records are exempt from the maximum hold,
        // so a client could otherwise exceed that maximum by acquiring under a record's name.
        if !held.sticky().is_some_and(Sticky::is_record) {
            latest_end = latest_end.max(held.grant.deadline);
        }
        // If the grant accepts more holders than the acquire does, the name holds the key, but not
        // on these terms. If the requested lease would end too late, the maximum hold forbids it.
        // (The call of `hold_end` below just adds the lease to `now`.)
        let cause = if demand.limit < held.limit() {
            Cause::HeldByName
        } else if hold_end(now, demand.lease.seconds()) > latest_end {
            Cause::Forbidden
        } else {
            return None;
        };
        // For a conversion, report either cause as `Ended`. Clients do not expect the other two in
        // reply to a conversion, and they start over on `Ended`.
        Some(demand.short.map_or(cause, |_| Cause::Ended))
    }

    /// Returns the reply to a look-up of the name's token, at cluster time `now`.
    pub(super) fn look_up(
        &mut self,
        key: &Key,
        holder: &HolderName,
        request: &StickyRequest,
        now: Stamp,
    ) -> Reply {
        if let Some(held) = self.grant_of_name(key, holder, &request.identity.name) {
            return self.held_reply(request, held.grant, now);
        }
        // The client will send no release after this, so count the failed release here.
        self.metrics.claims_not_current += 1;
        // Another identity may hold the key under the same name, which would explain why the
        // release finds nothing. In reply to a look-up, `HeldByName` reports that case, but only to
        // a client that may read the key. `Ended` means simply that the name has no grant.
        let mut names = self.grants(key).filter_map(MirroredGrant::sticky);
        let has_namesake = names.any(|sticky| sticky.holder == *holder);
        let may_read = request.identity.check(Right::Read, key.as_str()).is_ok();
        request.refusal(if has_namesake && may_read {
            Cause::HeldByName
        } else {
            Cause::Ended
        })
    }

    /// Returns the reply that the name holds the key under `grant` at cluster time `now`.
    pub(super) fn held_reply(&self, request: &StickyRequest, grant: Grant, now: Stamp) -> Reply {
        Reply::Sticky {
            owner: request.owner,
            token: grant.token,
            left_ms: match grant.deadline {
                Stamp::NEVER => Reply::NO_END,
                deadline => (deadline.0 - now.0) / NANOS_PER_MILLISECOND,
            },
            durable: self.durable,
            key: request.command.key().clone(),
        }
    }
}

/// Returns a command that changes nothing: a release of token 0, which is never issued. Its commit
/// proves that this node still leads.
pub(super) fn no_change(key: Key) -> Command {
    let (token, next) = (NO_TOKEN, None);
    Command::Release { key, token, next }
}
