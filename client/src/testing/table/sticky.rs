//! The sticky grants and runs of the server in memory.

use std::time::Duration;

use tokio::time::Instant;
use wire::Token;
use wire::level3::{
    Cause, Claim, HolderName, Label, Limit, RECORD_HOLDER, Reply, Run, RunStep, Stick, StickyLease,
};

use super::{Grant, Lock, LockTable};

pub(super) struct Sticky {
    holder: HolderName,
    /// The lease that last moved the deadline.
    lease: StickyLease,
    /// For a record: the last step that wrote it, and the runner's claim.
    written: Option<(RunStep, Claim)>,
}

impl Grant {
    pub(super) fn is_held_by(&self, holder: &HolderName) -> bool {
        self.sticky
            .as_ref()
            .is_some_and(|own| own.holder == *holder)
    }

    /// Makes the grant sticky unless it is, and lets it last at least `lease` from now.
    fn extend(&mut self, holder: HolderName, lease: StickyLease, now: Instant) -> &mut Sticky {
        self.claim = None;
        let sticky = self.sticky.get_or_insert(Sticky {
            holder,
            lease,
            written: None,
        });
        let until = lease
            .seconds()
            .map(|seconds| now + Duration::from_secs(seconds.into()));
        if self
            .until
            .is_some_and(|old| until.is_none_or(|new| new > old))
        {
            (self.until, sticky.lease) = (until, lease);
        }
        sticky
    }
}

impl Lock {
    pub(super) fn stick(&mut self, request: Stick, now: Instant) -> Reply {
        let (owner, key, holder) = (request.owner, request.key, request.holder);
        let is_short = |grant: &Grant| {
            request.short.is_some() && request.short == grant.claim.map(|own| (grant.token, own))
        };
        if self.grants.iter().any(|grant| grant.is_held_by(&holder)) {
            self.end(is_short);
        }
        let mut grants = self.grants.iter_mut();
        let Some(grant) = grants.find(|grant| grant.is_held_by(&holder) || is_short(grant)) else {
            let cause = Cause::Ended;
            return Reply::Refused { owner, cause, key };
        };
        let lease = request.lease.or(grant.sticky.as_ref().map(|own| own.lease));
        grant.extend(holder, lease.expect("a convert has a lease"), now);
        if let Some(label) = request.label {
            grant.label = label;
        }
        let left_ms = grant
            .until
            .and_then(|until| (until - now).as_millis().try_into().ok());
        Reply::Sticky {
            owner,
            token: grant.token,
            left_ms: left_ms.unwrap_or(Reply::NO_END),
            durable: true,
            key,
        }
    }
}

impl LockTable {
    /// Does a step of a run. Returns the record's label, unless the caller is to do the work.
    pub(super) fn run(&mut self, run: Run, now: Instant) -> Result<Option<Label>, Cause> {
        let holder: HolderName = RECORD_HOLDER.parse().expect("it is a name");
        let is_runner = |grant: &Grant| (grant.token, grant.claim) == (run.token, Some(run.claim));
        let is_current = self.lock(run.key.job()).grants.iter().any(is_runner);
        let written = Some((run.step, run.claim));
        let records = &mut self
            .locks
            .entry(run.key.record().clone())
            .or_default()
            .grants;
        let record = records.first().filter(|grant| grant.is_held_by(&holder));
        let is_repeat = record.is_some_and(|it| it.sticky.iter().any(|it| it.written == written));
        match (run.step, record) {
            (RunStep::Finish, Some(record)) if is_repeat => return Ok(Some(record.label.clone())),
            _ if !is_current => return Err(Cause::Ended),
            (_, None) if !records.is_empty() => return Err(Cause::Limit),
            (RunStep::Begin, None) => return Ok(None),
            (RunStep::Finish, Some(_)) => {}
            (_, Some(record)) => return Ok((!is_repeat).then(|| record.label.clone())),
            (_, None) => {
                self.last_token += 1;
                records.push(Grant {
                    token: Token::new(self.last_token),
                    limit: Limit::EXCLUSIVE,
                    label: Label::default(),
                    claim: None,
                    sticky: None,
                    until: Some(now),
                });
            }
        }
        records[0].label = run.label.clone();
        records[0].extend(holder, run.remember, now).written = written;
        let has_finished = run.step == RunStep::Finish && self.lock(run.key.job()).end(is_runner);
        Ok(has_finished.then_some(run.label))
    }
}
