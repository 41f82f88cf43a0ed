//! The sticky grants and runs of the model server.

use std::time::{Duration, Instant};

use wire::{Cause, Claim, HolderName, Label, Reply, Run, RunStep, Stick, Unstick};

use super::model::{Bug, Table, refusal};

/// The claim of a converted grant, which no client knows.
const NO_CLAIM: [u8; 16] = [0xfe; 16];

impl Table {
    /// Returns the place of the grant that a name holds.
    pub(super) fn held_by(&self, holder: &HolderName) -> Option<usize> {
        let is_it = |name: &HolderName| name == holder || self.has(Bug::IgnoresNames);
        let mut grants = self.grants.iter();
        grants.position(|grant| grant.holder.as_ref().is_some_and(is_it))
    }

    pub(super) fn stick(&mut self, request: Stick) -> Reply {
        let Stick {
            lease,
            owner,
            short,
            key,
            holder,
            ..
        } = request;
        if self.held_by(&holder).is_some() && !self.has(Bug::KeepsSecondPermit) {
            self.end(|grant| {
                grant.holder.is_none() && Some((grant.token, grant.request.claim)) == short
            });
        }
        let mut grants = self.grants.iter();
        let converted = grants.position(|grant| Some((grant.token, grant.request.claim)) == short);
        let Some(place) = self.held_by(&holder).or(converted) else {
            let cause = Cause::Ended;
            return Reply::Refused { owner, cause, key };
        };
        if !self.has(Bug::KeepsWaitersOfName) {
            let is_of_name = |claim| self.names.contains(&(claim, holder.clone()));
            for waiting in self.queue.extract_if(.., |it| is_of_name(it.0.claim)) {
                let _ = waiting.1.send(refusal(waiting.0, Cause::HeldByName));
            }
        }
        let lease = Duration::from_secs(lease.unwrap().seconds().unwrap().into());
        let (grant, until) = (&mut self.grants[place], Instant::now() + lease);
        grant.until = match self.bug {
            Some(Bug::ForgetsRenewal) => grant.until,
            Some(Bug::ShortensLease) => until,
            _ => grant.until.max(until),
        };
        if self.bug != Some(Bug::KeepsClaim) {
            grant.request.claim = Claim::new(NO_CLAIM).unwrap();
        }
        grant.holder = Some(holder);
        let (token, left_ms) = (grant.token, lease.as_millis() as u64);
        Reply::Sticky {
            owner,
            token,
            left_ms,
            durable: false,
            key,
        }
    }

    pub(super) fn unstick(&mut self, request: Unstick) -> Reply {
        let Unstick {
            owner,
            token,
            key,
            holder,
        } = request;
        let token = token.filter(|_| !self.has(Bug::WithdrawsAnyToken));
        let held = self.held_by(&holder).map(|place| self.grants[place].token);
        let released = self.end(|grant| Some(grant.token) == held && token.or(held) == held);
        Reply::Withdrawn {
            owner,
            released,
            key,
        }
    }

    pub(super) fn run(&mut self, request: Run) -> Reply {
        let Run {
            step,
            owner,
            token,
            claim,
            label,
            ..
        } = request;
        let key = request.key.job().clone();
        let is_own = self
            .record
            .as_ref()
            .is_some_and(|(writer, _)| *writer == claim);
        let is_current = self.grants.iter().any(|grant| grant.token == token);
        let is_repeat = is_own && step == RunStep::Finish && !self.has(Bug::RefusesRepeats);
        if !is_current && !is_repeat && !self.has(Bug::RecordsWithoutGrant) {
            let cause = Cause::Ended;
            return Reply::Refused { owner, cause, key };
        }
        let mut found = self
            .record
            .clone()
            .filter(|_| !is_own || self.has(Bug::RefusesRepeats));
        let writes = match step {
            RunStep::Begin => self.has(Bug::RecordsAtBegin),
            RunStep::BeginAtMostOnce => !self.has(Bug::RecordsOnlyAtFinish),
            RunStep::Finish => true,
        };
        if writes && found.is_none() {
            self.record = Some((claim, label));
        }
        if step == RunStep::Finish {
            found.clone_from(&self.record);
            let keeps = self.has(Bug::KeepsKeyAtFinish);
            self.end(|grant| grant.token == token && !keeps);
        }
        let (recorded, label) = (found.is_some(), found.map_or(Label::default(), |it| it.1));
        Reply::Run {
            owner,
            recorded,
            durable: false,
            key,
            label,
        }
    }
}
