//! Judges a name's grant for an acquire or a release under that name.
//!
//! The lock table extends whichever grant the name has. That is right for a renewal, but an acquire
//! promises more. Handles:
//!
//! - *An acquire that is stricter than the grant.* Two names that share a key would both be told
//!   that they have it alone.
//! - *An acquire whose lease the maximum hold cuts short.* Its caller would count on all of it.
//! - *An acquire during a quarantine.* The grant comes from a backup, and the lost cluster may have
//!   given the key to someone else since.
//! - *A release that arrives late.* A client looks up the token first, so that its release cannot
//!   end a later grant of the name.
//! - *A convert that arrives late.* Its caller has given up and released by name, so no process
//!   would know of the lock. A look-up therefore *bars* the name's short grants from becoming
//!   sticky. A caller that is still there starts over. The next leader does not know of the bar.
//!
//! Every reply is decided when the request's command has been applied, at which point the mirror is
//! exact. So a deposed leader decides nothing, and neither does a grant that changed on the way. A
//! request that must change nothing sends a release of no token through the log.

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

    /// Returns the command of `request` for a batch with this stamp, in which it follows `ahead`.
    ///
    /// An acquire that may be refused must not extend the grant or replace its label. Only now are
    /// the stamp and all earlier commands known.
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
                let (key, token) = (key.clone(), Some(token));
                return Command::Withdraw { key, token, claim };
            }
            _ => {}
        }
        request.command.clone()
    }

    /// Bars every short grant that may have been acquired for `holder`.
    fn bar_converts(&mut self, key: &Key, holder: &HolderName, identity: &str) {
        let state = self.keys.get_mut(key);
        for held in state.into_iter().flat_map(|state| state.grants.iter_mut()) {
            // The log does not record the name, so an inherited grant may be for any.
            let is_for_name =
                held.granted.is_none() || self.acquired_for.get(&held.grant.token) == Some(holder);
            held.is_barred |= is_for_name && held.applicant.identity() == identity;
        }
    }

    /// Returns true if the acquire converts a barred grant, or if there is an objection to any
    /// grant that its name can have when its command is applied.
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
                // Few grants pass the first two tests, so the requests are seldom searched.
                held.unsettled > 0 && objects() && is_being_converted(held)
            }
        })
    }

    /// Returns why `held`, as the name's grant, does not satisfy an acquire at cluster time `now`.
    pub(super) fn objection(
        &self,
        held: &MirroredGrant,
        demand: &Demand,
        identity: &Identity,
        now: Stamp,
    ) -> Option<Cause> {
        if now < self.quarantine_end {
            // The client continues with `n`, whose refusal it already knows how to wait out.
            return Some(Cause::Ended);
        }
        // The acquire's own grant has its limit, and its hold began after the call did. A
        // refusal here would fail every acquire whose lease equals the maximum hold.
        if demand.short == Some(held.grant.token) {
            return None;
        }
        let mut latest_end = hold_end(held.since, identity.hold_seconds_max);
        // A lease from before the maximum was lowered still counts. A record's does not: it is
        // exempt from the maximum, and must not serve as a lock beyond it.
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
        // Clients expect no other refusal of a convert. They start over, as all do.
        Some(demand.short.map_or(cause, |_| Cause::Ended))
    }

    /// Answers a look-up at cluster time `now`.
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
        // No release will follow, so this counts in its place.
        self.metrics.claims_not_current += 1;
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

/// Returns a command that only shows that this node still leads.
pub(super) fn no_change(key: Key) -> Command {
    let (token, next) = (NO_TOKEN, None);
    Command::Release { key, token, next }
}
