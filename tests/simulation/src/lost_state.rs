//! The answers that a cluster cannot get right after a restore, a recovery or a token floor.
//!
//! Such a cluster may not know the newest grants, holds keys that were released after its backup,
//! and refuses acquires during its quarantine. So until the last old lease has expired, `T`, `B`
//! watches, and the answers that report the end of an old grant are taken out of the history.
//! Sticky locks and records may be lost or come back for good, so they are judged only until then.
//!
//! Grants and renewals are never taken out: no key may have too many holders and no token may be
//! granted twice, whichever cluster granted them. Few keys have a lost holder, so any grant is a
//! violation while one of them could still exist, and so is any renewal of an inherited grant. So
//! is an acquire by name that returns an inherited sticky lock.

use std::ops::Range;

use checker::Violation;
use checker::history::{Answer, Call, History, MS, Outcome, Refusal, StickyStep, UnknownReason};

/// A time in which a cluster's lock table was not the one that clients had seen.
pub(crate) struct LostState {
    /// In the history's time.
    pub(crate) time: Range<u64>,
    /// No token of the old lock table is greater.
    pub(crate) token_max: u64,
    /// No greater token may be granted before this time.
    pub(crate) quarantine_end: u64,
    /// From this time on the old cluster is gone, so none of its tokens may be renewed.
    pub(crate) renewals_end: u64,
}

impl LostState {
    /// Returns the first grant that the quarantine should have prevented.
    pub(crate) fn early_grant(&self, history: &History) -> Option<Violation> {
        let mut grants = history.grants();
        let early =
            grants.find(|g| g.token > self.token_max && g.op.ended < self.quarantine_end)?;
        let ms = (self.quarantine_end - early.op.ended) / MS;
        Some(Violation {
            checker: "quarantine".to_owned(),
            key: Some(early.key.to_owned()),
            at: early.op.ended,
            ops: vec![early.op.id],
            text: format!(
                "token {} was granted {ms} ms before the old leases had expired",
                early.token
            ),
        })
    }

    /// Returns the first acquire on a key with sticky locks that the quarantine should have
    /// refused. It needs the events that [`excuse`](Self::excuse) removes.
    pub(crate) fn early_sticky_grant(&self, history: &History) -> Option<Violation> {
        history.sticky.iter().find_map(|(at, event)| {
            let StickyStep::Held {
                called,
                token,
                limit: Some(_),
                ..
            } = event.step
            else {
                return None;
            };
            let is_from_new_cluster = token > self.token_max || called > self.renewals_end;
            (is_from_new_cluster && *at < self.quarantine_end).then(|| Violation {
                checker: "quarantine".to_owned(),
                key: Some(event.key.to_string()),
                at: *at,
                ops: Vec::new(),
                text: format!(
                    "an acquire returned token {token} {} ms before the old leases had expired",
                    (self.quarantine_end - at) / MS
                ),
            })
        })
    }

    /// Returns the first renewal of a grant that should have lost its claim.
    pub(crate) fn inherited_renewal(&self, history: &History) -> Option<Violation> {
        history
            .operations
            .iter()
            .find_map(|op| match (&op.call, op.outcome) {
                (
                    Call::Renew {
                        key,
                        token,
                        automatic: false,
                        ..
                    },
                    Outcome::Ok(Answer::Renewed { .. }),
                ) if *token <= self.token_max && op.called > self.renewals_end => Some(Violation {
                    checker: "inherited".to_owned(),
                    key: Some(key.to_string()),
                    at: op.ended,
                    ops: vec![op.id],
                    text: format!("token {token} of a lost cluster was renewed"),
                }),
                _ => None,
            })
    }

    /// Makes the answers that depend on the lost state say nothing.
    pub(crate) fn excuse(&self, history: &mut History) {
        history.sticky.retain(|(at, _)| *at < self.time.start);
        history.once.retain(|(at, _)| *at < self.time.start);
        history.jobs.retain(|(at, _)| *at < self.time.start);
        history.job_reports.retain(|(at, _)| *at < self.time.start);
        // A backup from before the format switch numbers its grants anew.
        history
            .slots
            .retain(|(at, told)| *at < self.time.start || told.token > self.token_max);
        let sightings = &mut history.sightings;
        sightings.retain(|(at, seen)| *at < self.time.start || seen.since >= self.time.end);
        let operations = history.operations.iter_mut();
        let during =
            operations.filter(|op| op.ended >= self.time.start && op.called < self.time.end);
        for operation in during {
            operation.outcome = match (&operation.call, operation.outcome) {
                (Call::Release { token, .. }, Outcome::Ok(_)) if *token <= self.token_max => {
                    Outcome::Info(UnknownReason::Lost)
                }
                (Call::Renew { token, .. }, Outcome::Ok(Answer::NotCurrent))
                    if *token <= self.token_max =>
                {
                    Outcome::Info(UnknownReason::Lost)
                }
                (Call::Withdraw { .. }, Outcome::Ok(_)) => Outcome::Info(UnknownReason::Lost),
                (Call::Acquire { .. }, Outcome::Fail(Refusal::TimedOut | Refusal::Busy)) => {
                    Outcome::Fail(Refusal::Unsent)
                }
                (_, outcome) => outcome,
            };
        }
    }
}
