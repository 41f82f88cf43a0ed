//! A key with sticky locks never has more holders than permits, a name never has two tokens at
//! once, and a sticky lock never ends early. The second covers both a repeat that returns another
//! token and a name that gets two permits.
//!
//! A grant surely belongs to its name from its first answer until the latest end that was promised
//! for it, or until a release that can end it is about to be sent. Sound, because a lease counts
//! from before its request, and an extension proves that the grant had lasted until then. A release
//! without a token may be delayed for any time, so it cuts all later grants of its name short too.

use std::collections::BTreeMap;

use super::violation::{Violation, ms};
use crate::history::{History, StickyEvent, StickyStep};

/// The time in which a grant surely held its key.
struct Hold<'a> {
    holder: &'a str,
    limit: u16,
    from: u64,
    until: u64,
}

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut keys: BTreeMap<&str, Vec<&(u64, StickyEvent)>> = BTreeMap::new();
    for event in &history.sticky {
        keys.entry(&event.1.key).or_default().push(event);
    }
    let mut violations = Vec::new();
    for (key, events) in keys {
        let holds = holds(&events);
        let found = conflicts(&holds)
            .into_iter()
            .chain(early_ends(&events, &holds));
        violations.extend(found.map(|(at, text)| Violation::of_events(key, at, text)));
    }
    violations
}

/// Returns the grants of one key by their tokens.
fn holds<'a>(events: &[&'a (u64, StickyEvent)]) -> BTreeMap<u64, Hold<'a>> {
    let mut holds = BTreeMap::new();
    let mut releases = BTreeMap::new();
    for (at, event) in events {
        let holder = event.holder.as_str();
        match event.step {
            StickyStep::Held {
                token,
                until,
                limit,
            } => {
                let hold = holds.entry(token).or_insert(Hold {
                    holder,
                    limit,
                    from: *at,
                    until,
                });
                hold.until = hold.until.max(until);
            }
            StickyStep::Releasing { token } => {
                releases.entry((holder, token)).or_insert(*at);
            }
            StickyStep::Lost { .. } => {}
        }
    }
    for (token, hold) in &mut holds {
        let released = [Some(*token), None].map(|token| releases.get(&(hold.holder, token)));
        hold.until = released
            .into_iter()
            .flatten()
            .fold(hold.until, |end, at| end.min(*at));
    }
    holds
}

/// Judges each grant against those with smaller tokens, which were made before it.
fn conflicts(holds: &BTreeMap<u64, Hold<'_>>) -> Vec<(u64, String)> {
    let mut found = Vec::new();
    let mut beside: Vec<(u64, &Hold<'_>)> = Vec::new();
    for (token, hold) in holds {
        beside.retain(|(_, earlier)| earlier.until > hold.from);
        if beside.len() >= hold.limit.into() {
            let tokens = Vec::from_iter(beside.iter().map(|(token, _)| token));
            let limit = hold.limit;
            let text =
                format!("token {token} was granted beside {tokens:?}, at a limit of {limit}");
            found.push((hold.from, text));
        }
        // The earlier grant may have been converted only after this one had ended.
        let twin = beside.iter().find(|(_, earlier)| {
            earlier.holder == hold.holder
                && earlier.from.max(hold.from) < earlier.until.min(hold.until)
        });
        if let Some((twin, _)) = twin.filter(|_| !hold.holder.is_empty()) {
            let text = format!("{} has the tokens {twin} and {token} at once", hold.holder);
            found.push((hold.from, text));
        }
        beside.push((*token, hold));
    }
    found
}

fn early_ends(
    events: &[&(u64, StickyEvent)],
    holds: &BTreeMap<u64, Hold<'_>>,
) -> Vec<(u64, String)> {
    let early_end = |(at, event): &&(u64, StickyEvent)| {
        let StickyStep::Lost { called } = event.step else {
            return None;
        };
        let (token, hold) = holds.iter().find(|(_, hold)| {
            hold.from < called && *at < hold.until && *hold.holder == event.holder
        })?;
        let (holder, early) = (hold.holder, ms(hold.until - at));
        Some((
            *at,
            format!("token {token} of {holder} ended at least {early} early"),
        ))
    };
    events.iter().filter_map(early_end).collect()
}

#[cfg(test)]
mod tests {
    use super::StickyStep::{Lost, Releasing};
    use super::*;

    fn held(token: u64, until: u64) -> StickyStep {
        StickyStep::Held {
            token,
            until,
            limit: 2,
        }
    }

    /// Counts the violations if these events follow a grant to `a` that lasts from 10 to 100.
    fn count(events: &[(u64, &str, StickyStep)]) -> usize {
        let first = [(10, "a", held(1, 100))];
        let events = first.iter().chain(events).map(|&(at, holder, step)| {
            let (key, holder) = ("k".into(), holder.into());
            (at, StickyEvent { key, holder, step })
        });
        check(&History {
            sticky: events.collect(),
            ..History::default()
        })
        .len()
    }

    #[test]
    fn permits_are_counted_until_the_last_promised_end() {
        let second = (20, "", held(2, 500));
        assert_eq!(count(&[second, (99, "", held(3, 500))]), 1);
        assert_eq!(count(&[second, (100, "", held(3, 500))]), 0);
        assert_eq!(
            count(&[second, (30, "a", held(1, 200)), (150, "b", held(3, 500))]),
            1
        );
    }

    #[test]
    fn a_name_has_one_token_until_a_release_that_can_end_it() {
        assert_eq!(count(&[(20, "a", held(1, 90))]), 0);
        for (token, violations) in [(Some(7), 1), (Some(1), 0), (None, 0)] {
            let events = [(20, "a", Releasing { token }), (30, "a", held(2, 90))];
            assert_eq!(count(&events), violations);
        }
    }

    #[test]
    fn a_renewal_is_refused_only_outside_the_lease() {
        assert_eq!(count(&[(50, "a", Lost { called: 20 })]), 1);
        assert_eq!(count(&[(50, "a", Lost { called: 5 })]), 0);
        assert_eq!(count(&[(100, "a", Lost { called: 20 })]), 0);
        assert_eq!(count(&[(50, "b", Lost { called: 20 })]), 0);
    }
}
