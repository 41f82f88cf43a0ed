//! The answers that a cluster cannot get right after a restore, a recovery or a token floor.
//!
//! Such a cluster may not know the newest grants, holds keys that were released after its backup,
//! and refuses acquires during its quarantine. So until the last old lease has expired, `T`, `B`
//! and the answers to releases of old tokens are taken out of the history. Grants are never taken
//! out: no key may have two holders and no token may be granted twice, whichever cluster granted
//! them. Few keys have a lost holder, so any grant is a violation while one of them could still
//! exist.

use std::ops::Range;

use checker::Violation;
use checker::history::{Call, History, MS, Outcome, Refusal, UnknownReason};

/// A time in which a cluster's lock table was not the one that clients had seen.
pub(crate) struct LostState {
    /// In the history's time.
    pub(crate) time: Range<u64>,
    /// No token of the old lock table is greater.
    pub(crate) token_max: u64,
    /// No greater token may be granted before this time.
    pub(crate) quarantine_end: u64,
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

    /// Makes the answers that depend on the lost state say nothing.
    pub(crate) fn excuse(&self, history: &mut History) {
        let operations = history.operations.iter_mut();
        let during =
            operations.filter(|op| op.ended >= self.time.start && op.called < self.time.end);
        for operation in during {
            operation.outcome = match (&operation.call, operation.outcome) {
                (Call::Release { token, .. }, Outcome::Ok(_)) if *token <= self.token_max => {
                    Outcome::Info(UnknownReason::Lost)
                }
                (_, Outcome::Fail(Refusal::TimedOut | Refusal::Busy)) => {
                    Outcome::Fail(Refusal::Unsent)
                }
                (_, outcome) => outcome,
            };
        }
    }
}
