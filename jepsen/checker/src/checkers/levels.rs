//! Once a cluster has served level 2, every client can use it.
//!
//! A violation is a call in quiet times that failed for lack of level 2, more than
//! [`ANNOUNCED_NS_MAX`] after the first grant under a claim. Sound, because the format version
//! never falls, and a node announces the new level to its sessions when it applies the switch.
//! The official client has no use for levels 2 and 3, so it is not judged while a node offers one.

use super::quiet::QuietPeriods;
use super::violation::Violation;
use crate::history::{ClientKind, History, Outcome, Refusal, S};

/// How long all healthy nodes may take to announce level 2, in nanoseconds.
const ANNOUNCED_NS_MAX: u64 = 2 * S;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let Some(first) = history.first_claimed_grant() else {
        return Vec::new();
    };
    let quiet = QuietPeriods::of(history);
    let mut statuses = history.statuses.iter();
    let below_level_4 = statuses.rfind(|(_, status)| matches!(status.format_version, 2 | 3));
    let refused = history.operations.iter().filter(|op| {
        let unusable = below_level_4.filter(|_| op.call.by() == ClientKind::Official);
        let offered = first.op.ended.max(unusable.map_or(0, |(at, _)| *at));
        op.outcome == Outcome::Fail(Refusal::Unsupported)
            && !op.call.is_urgent()
            && op.called > offered + ANNOUNCED_NS_MAX
            && quiet.contain_call(op)
    });
    let text = "level 2 was not offered, although the cluster had served it";
    refused
        .map(|op| Violation::at_key(op.call.key(), op.ended, &[first.op, op], text))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    #[test]
    fn a_level_that_was_served_stays_on_offer() {
        let found = |claim, at| {
            let build = HistoryBuilder::default().grant("k", 1, 1_000, 1_005, 1);
            let build = build
                .claimed(claim, 1)
                .refused("k", 0, at, at, Refusal::Unsupported);
            check(&build.history()).len()
        };
        assert_eq!([500, 3_005, 3_006].map(|at| found(7, at)), [0, 0, 1]);
        assert_eq!(found(0, 9_000), 0);
    }
}
