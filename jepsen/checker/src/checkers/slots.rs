//! No two current holders of a key were told the same slot. A slot is below its grant's limit, and
//! stays the same through renewals, repeated acquires by name, and a replacement under its claim.
//!
//! Two grants count as current together by the rules of `exclusion` and `sticky`, and it is sound
//! for their reasons: the one with the smaller token surely held the key at the other's answer.
//!
//! Misses: a slot that is not the lowest free one.

use std::collections::BTreeMap;

use super::release_times::ReleaseTimes;
use super::sticky;
use super::tenures::Tenures;
use super::violation::{Judged, Violation};
use crate::history::{ClientKind, Grant, History, Outcome};

pub(super) const PAIRS: &str = "pairs of slots";

pub(super) fn check(history: &History, judged: &mut Judged) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut keys: BTreeMap<&str, BTreeMap<u64, u16>> = BTreeMap::new();
    for (at, told) in &history.slots {
        let before = keys
            .entry(&told.key)
            .or_default()
            .insert(told.token, told.slot);
        judged.add("repeated slots", before.iter().len());
        if let Some(before) = before.filter(|before| *before != told.slot) {
            let text = format!("token {} had slot {before}, then {}", told.token, told.slot);
            violations.push(Violation::of_events(&told.key, *at, text));
        }
    }
    let mut operations = history.by_key();
    for (key, slots) in keys {
        let mut blame = |at, text| violations.push(Violation::of_events(key, at, text));
        let events = Vec::from_iter(history.sticky.iter().filter(|it| it.1.key.as_str() == key));
        let mut holds = BTreeMap::new();
        for (token, hold) in sticky::holds(&events) {
            holds.insert(token, (hold.from..hold.until, hold.limit));
        }
        let operations = operations.remove(key).unwrap_or_default();
        let (tenures, releases) = (Tenures::of(&operations), ReleaseTimes::of(&operations));
        for grant in operations.iter().filter_map(|op| op.grant()) {
            let (token, at) = (grant.token, grant.op.ended);
            holds.insert(token, (at..tenures.held_until(grant), grant.terms.limit));
            if let Some(old) = replaced(grant, &tenures, &history.token_floors)
                && at < releases.called(old)
                && let (Some(before), Some(slot)) = (slots.get(&old), slots.get(&token))
            {
                judged.add("replaced slots", 1);
                if before != slot {
                    blame(
                        at,
                        format!("token {token} replaced {old}, but not in its slot"),
                    );
                }
            }
        }
        // The token, slot and end of each earlier grant that still holds the key.
        let mut beside: Vec<(u64, u16, u64)> = Vec::new();
        for (token, (held, limit)) in holds {
            let Some(&slot) = slots.get(&token) else {
                continue;
            };
            if slot >= limit {
                blame(
                    held.start,
                    format!("token {token} has slot {slot} of {limit}"),
                );
            }
            beside.retain(|(.., end)| held.start < *end);
            judged.add(PAIRS, beside.len());
            if let Some((other, ..)) = beside.iter().find(|(_, taken, _)| *taken == slot) {
                blame(
                    held.start,
                    format!("tokens {other} and {token} share slot {slot}"),
                );
            }
            beside.push((token, slot, held.end));
        }
    }
    violations
}

/// Returns the token that a grant has surely replaced, unless it was released: its lease lasted,
/// and nothing else under the claim can have taken effect. A token floor removes claims.
fn replaced(new: Grant<'_>, tenures: &Tenures<'_>, floors: &[u64]) -> Option<u64> {
    let mut others = tenures.of_claim(new.terms.claim).iter().filter(|op| {
        op.id != new.op.id && op.called < new.op.ended && !matches!(op.outcome, Outcome::Fail(_))
    });
    let old = others.next()?.grant()?;
    let is_sure = others.next().is_none()
        && new.op.call.by() == ClientKind::Raw
        && old.token < new.token
        && new.op.ended < old.op.called + old.lease
        && !floors
            .iter()
            .any(|floor| (old.token..new.token).contains(floor));
    is_sure.then_some(old.token)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;
    use crate::history::{SlotEvent, StickyEvent, StickyStep};

    #[test]
    fn slots_are_distinct_below_the_limit_and_stable() {
        let pair = |second_at, claim| {
            let first = HistoryBuilder::default()
                .grant("k", 10, 0, 5, 1)
                .limit(3)
                .claimed(7, 1);
            first
                .grant("k", 10, 6, second_at, 2)
                .limit(3)
                .claimed(claim, 2)
                .history()
        };
        let held = |token| {
            let step = StickyStep::Held {
                called: 0,
                token,
                until: 9,
                limit: Some(3),
            };
            let (key, holder) = ("k".into(), "".into());
            (token, StickyEvent { key, holder, step })
        };
        let sticky = History {
            sticky: vec![held(1), held(2)],
            ..History::default()
        };
        // Token 1 has slot 1. Then this token is told this slot.
        for (mut history, second, fault, counted) in [
            (pair(9, 8), (2, 0), "", ", 1 pairs of slots"),
            (pair(9_999, 8), (2, 1), "share slot 1", ", 1 pairs of slots"),
            (pair(10_000, 8), (2, 1), "", ""),
            (sticky, (2, 1), "share slot 1", ", 1 pairs of slots"),
            (pair(10_000, 8), (2, 3), "slot 3 of 3", ""),
            (pair(9, 8), (1, 0), "then 0", ", 1 repeated slots"),
            (pair(9, 7), (2, 1), "", ", 1 replaced slots"),
            (pair(9, 7), (2, 0), "not in its slot", ", 1 replaced slots"),
            (pair(10_000, 7), (2, 0), "", ""),
        ] {
            for (token, slot) in [(1, 1), second] {
                let key = "k".into();
                history.slots.push((0, SlotEvent { key, token, slot }));
            }
            let mut judged = Judged::default();
            let found =
                String::from_iter(check(&history, &mut judged).into_iter().map(|it| it.text));
            assert!(
                found.contains(fault) && found.is_empty() == fault.is_empty(),
                "{fault}: {found}"
            );
            assert_eq!(judged.text(), counted);
        }
    }
}
