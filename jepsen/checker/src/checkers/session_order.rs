//! Of the grants of one session an earlier answer has the smaller token.
//!
//! Sound, because the protocol promises that a session is told what the lock table decides in the
//! order in which it was decided, and because tokens are drawn in that order. (A client rests on
//! it: an answered release of no token shows it that a lease behind it begins later.)
//!
//! Misses: the order of grants relative to releases, and the sessions of the official client.

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::history::{Call, Grant, History};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut sessions: BTreeMap<u64, Vec<Grant<'_>>> = BTreeMap::new();
    for grant in history.grants() {
        if let Call::Acquire { session, .. } = grant.op.call
            && session != 0
        {
            sessions.entry(session).or_default().push(grant);
        }
    }
    let mut violations = Vec::new();
    for mut grants in sessions.into_values() {
        grants.sort_by_key(|grant| (grant.op.ended, grant.token));
        let neighbours = grants.windows(2);
        violations.extend(
            neighbours
                .filter(|pair| pair[0].token > pair[1].token)
                .map(|pair| {
                    let (first, second) = (pair[0], pair[1]);
                    let text = "a session was told of a later grant first";
                    let ops = [first.op, second.op];
                    Violation::at_key(second.key, second.op.ended, &ops, text)
                }),
        );
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    fn found(second_session: u64) -> usize {
        let build = HistoryBuilder::default()
            .grant("a", 10, 0, 5, 2)
            .in_session(1)
            .grant("b", 10, 0, 6, 1)
            .in_session(second_session);
        check(&build.history()).len()
    }

    #[test]
    fn an_answer_that_overtakes_an_earlier_one_is_found() {
        assert_eq!(found(1), 1);
    }

    #[test]
    fn sessions_have_no_order_among_themselves() {
        assert_eq!(found(2), 0);
    }
}
