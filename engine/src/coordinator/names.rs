//! Acquires and releases by a holder name that may already hold the key.
//!
//! The lock table simply extends whichever grant the name has. That is right for a renewal, but an
//! acquire promises more. So the coordinator handles these cases:
//!
//! - *The acquire has a lower limit than the grant.* If it succeeded, two names that share a key
//!   could each believe that they hold it alone.
//! - *The maximum hold would cut the lease short.* The caller would count on the whole lease.
//! - *The cluster is in quarantine.* The grant comes from a backup, and the lost cluster may have
//!   given the key to someone else since.
//! - *A release arrives late.* A client first looks up the name's token, so that its release cannot
//!   end a later grant of that name.
//! - *A conversion arrives late,* after its caller has given up and released by name. No process
//!   would know of the resulting lock. So a look-up *bars* the name's short grants from becoming
//!   sticky, and a caller that is still alive starts over. The bar is lost in a failover.
//!
//! Each reply is decided after the request's command has been applied, when the mirror is exact. So
//! a deposed leader decides nothing, and the reply takes account of any change to the grant since
//! the request arrived. A request that must change nothing still needs a commit, and proposes a
//! release of token 0.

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

    /// Returns the command for `request`, in a batch with this stamp that already contains `ahead`.
    ///
    /// An acquire that may be refused must not extend the grant or replace its label. That can only
    /// be decided here, where the stamp and all earlier commands are known.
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

    /// Bars every short grant that may have been acquired for `holder` from becoming sticky.
    fn bar_converts(&mut self, key: &Key, holder: &HolderName, identity: &str) {
        let state = self.keys.get_mut(key);
        for held in state.into_iter().flat_map(|state| state.grants.iter_mut()) {
            // The log does not record the name, so a grant from an earlier epoch may be for any.
            let is_for_name =
                held.granted.is_none() || self.acquired_for.get(&held.grant.token) == Some(holder);
            held.is_barred |= is_for_name && held.applicant.identity() == identity;
        }
    }

    /// Returns true if the acquire would convert a barred grant, or if its name may have a grant
    /// that does not satisfy it by the time its command is applied.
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
                // A conversion ahead of this command may make this grant the name's. The search for
                // one is slow, so it comes last.
                held.unsettled > 0 && objects() && is_being_converted(held)
            }
        })
    }

    /// Returns the cause for refusing an acquire at cluster time `now`, if the name's grant `held`
    /// does not satisfy it.
    pub(super) fn objection(
        &self,
        held: &MirroredGrant,
        demand: &Demand,
        identity: &Identity,
        now: Stamp,
    ) -> Option<Cause> {
        if now < self.quarantine_end {
            // The client then sends a queued acquire (`n`), and already knows how to wait when that
            // is refused for the quarantine.
            return Some(Cause::Ended);
        }
        // The grant that this call has just acquired has the right limit. Its hold began after the
        // call did, so the maximum hold covers the lease as the caller counts it. The check below
        // counts from now, and would refuse every lease that equals the maximum.
        if demand.short == Some(held.grant.token) {
            return None;
        }
        let mut latest_end = hold_end(held.since, identity.hold_seconds_max);
        // A lease that was granted before the maximum was lowered still counts. A record's lease
        // does not: records are exempt from the maximum, and must not be a way to hold a lock
        // longer.
        if !held.sticky().is_some_and(Sticky::is_record) {
            latest_end = latest_end.max(held.grant.deadline);
        }
        let cause = if demand.limit < held.limit() {
            Cause::HeldByName
        } else if hold_end(now, demand.lease.seconds()) > latest_end {
            Cause::Forbidden
        } else {
            return None;
        };
        // Clients expect only `Ended` as the refusal of a conversion, and start over on it.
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
        // The same name may hold the key under another identity. Reveal that only to a client that
        // may read the key.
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

/// Returns a command that changes nothing. Its commit proves that this node still leads.
pub(super) fn no_change(key: Key) -> Command {
    let (token, next) = (NO_TOKEN, None);
    Command::Release { key, token, next }
}
