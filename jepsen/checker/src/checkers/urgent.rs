//! An urgent waiter is served before the ordinary ones that it finds waiting. `exclusion` checks
//! that it passes no holder, and `fifo` that it passes no urgent waiter.
//!
//! It is judged if its arrival is proven while an exclusive holder surely had the key. Sound,
//! because no waiter was being granted then, and one leader served from that arrival to its grant.
//! Only a first attempt counts as a waiter, since a later one may replace its claim's grant.
//!
//! Misses: queues behind shared holders, and a library or the HTTP API that drops the urgency.

use super::tenures::Tenures;
use super::violation::{Judged, Violation};
use crate::history::{ClientKind, Grant, History};

pub(super) const GRANTS: &str = "urgent grants";

/// How many grants before and after an urgent one are compared with it. No queue is that long.
const NEIGHBOURS_MAX: usize = 32;

pub(super) fn check(history: &History, judged: &mut Judged) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (key, operations) in history.by_key() {
        if !operations.iter().any(|op| op.call.is_urgent()) {
            continue;
        }
        let tenures = Tenures::of(&operations);
        let mut grants = Vec::from_iter(operations.iter().filter_map(|op| op.grant()));
        grants.sort_by_key(|grant| grant.token);
        for (index, urgent) in grants.iter().enumerate().filter(|it| it.1.terms.urgent) {
            judged.add(GRANTS, 1);
            let Some(arrived) = urgent.op.arrived else {
                continue;
            };
            let near = grants.iter().take(index + NEIGHBOURS_MAX);
            let mut from_holder =
                near.skip(index.saturating_sub(NEIGHBOURS_MAX))
                    .skip_while(|it| {
                        it.terms.limit > 1
                            || !(it.op.ended..tenures.held_until(**it)).contains(&arrived)
                    });
            let Some(holder) = from_holder.next() else {
                continue;
            };
            // A replacement may have passed a waiter that was due, and that one keeps its turn.
            let since = if is_first_attempt(holder) {
                0
            } else {
                holder.op.ended
            };
            let blocked = since..urgent.op.called;
            let waiters = from_holder.filter(|it| {
                is_first_attempt(it) && !it.terms.urgent && blocked.contains(&it.op.called)
            });
            for waiter in waiters {
                judged.add("waiters to pass", 1);
                if waiter.token < urgent.token {
                    let (ops, text) = ([urgent.op, waiter.op], "an ordinary waiter went first");
                    violations.push(Violation::at_key(key, waiter.op.ended, &ops, text));
                }
            }
        }
    }
    violations
}

fn is_first_attempt(grant: &Grant<'_>) -> bool {
    grant.op.call.by() == ClientKind::Raw && grant.terms.attempt <= 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    #[test]
    fn it_goes_first_if_it_arrives_before_the_release() {
        let found = |arrived, token| {
            let build = HistoryBuilder::default()
                .grant("k", 10, 0, 5, 1)
                .grant("k", 10, 6, 600, 5 - token)
                .grant("k", 10, 10, 600, token)
                .urgent(true)
                .arrived(arrived)
                .released("k", 1, 20, 30);
            let mut judged = Judged::default();
            (
                check(&build.history(), &mut judged).len(),
                judged.text().contains("1 waiters"),
            )
        };
        assert_eq!(found(19, 2), (0, true));
        assert_eq!(found(19, 3), (1, true));
        assert_eq!(found(21, 3), (0, false));
    }
}
