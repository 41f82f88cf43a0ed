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
//!
//! Every reply is decided when the request's command has been applied, at which point the mirror is
//! exact. So a deposed leader decides nothing, and neither does a grant that changed on the way. A
//! request that must change nothing sends a release of no token through the log.

use wire::Key;
use wire::level3::{Cause, HolderName, Reply};

use super::keys::MirroredGrant;
use super::outcomes::NANOS_PER_MILLISECOND;
use super::serving::{Demand, Purpose, RequestKind, Serving, StickyRequest};
use crate::identity::{Identity, Right};
use crate::lock_table::{Grant, Stamp, Sticky, hold_end};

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

    /// Returns why the name's grant does not satisfy an acquire at cluster time `now`, if it has
    /// one that does not.
    pub(super) fn objection(
        &self,
        key: &Key,
        demand: &Demand,
        identity: &Identity,
        now: Stamp,
    ) -> Option<Cause> {
        let held = self.grant_of_name(key, &demand.holder, &identity.name)?;
        if now < self.quarantine_end {
            // The client continues with `n`, whose refusal it already knows how to wait out.
            return Some(Cause::Ended);
        }
        // The acquire's own grant has its limit, and its hold began after the call did.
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
        // Released clients expect no other refusal of a convert. They start over, as all do.
        Some(demand.short.map_or(cause, |_| Cause::Ended))
    }

    /// Returns true if an unanswered convert may give the name a grant whose limit is too large.
    pub(super) fn is_outrun(&self, key: &Key, demand: &Demand, identity: &Identity) -> bool {
        let is_laxer = |held: &&MirroredGrant| held.unsettled > 0 && demand.limit < held.limit();
        let mut laxer = self.grants(key).filter(is_laxer);
        // Such grants are rare, so the requests are seldom searched.
        laxer.any(|held| {
            let in_flight = self.in_flight.iter().flat_map(|batch| &batch.requests);
            in_flight.chain(&self.pending).any(|request| {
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
        })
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
