//! Checks that what callers were told about a key with sticky locks is true:
//!
//! - The key never has more holders than the smallest limit that any of them was promised.
//! - A name never has two tokens at once. That covers both a repeat that returns another token and
//!   a name that gets two permits.
//! - A sticky lock never ends early, and does not outlive the answer to its release.
//! - An acquire is refused for its name's grant only if it is stricter than that grant.
//!
//! A grant surely belongs to its name from its first answer until the latest end that was promised
//! for it, or until a release that can end it is called. Sound, because a lease counts from before
//! its request, and an extension proves that the grant had lasted until then. A grant never changes
//! its limit, so what one acquire was promised holds for all of its life.
//!
//! A release without a token can end any grant of its name until it, or a repeat of it, has an
//! answer. It cannot end a later one, however late its frames arrive.
//!
//! Misses: a lock that expires late or that a cancelled call leaves behind, the maximum hold, and
//! an HTTP release without a token.

use std::collections::BTreeMap;

use super::violation::{Violation, ms};
use crate::history::{History, StickyEvent, StickyStep};

/// The time in which a grant surely held its key.
pub(super) struct Hold<'a> {
    holder: &'a str,
    /// The smallest that an acquire was promised; `u16::MAX` if only renewals saw the grant.
    pub(super) limit: u16,
    pub(super) from: u64,
    pub(super) until: u64,
    /// The latest end that was promised. A release can bring `until` forward from it.
    promised: u64,
    /// When a release that covers the grant first had an answer.
    released: u64,
}

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut keys: BTreeMap<&str, Vec<&(u64, StickyEvent)>> = BTreeMap::new();
    for event in &history.sticky {
        keys.entry(&event.1.key).or_default().push(event);
    }
    let mut violations = Vec::new();
    for (key, events) in keys {
        let holds = holds(&events);
        let wrong_answers = events
            .iter()
            .filter_map(|(at, event)| Some((*at, wrong_answer(*at, event, &holds)?)));
        let found = conflicts(&holds).into_iter().chain(wrong_answers);
        violations.extend(found.map(|(at, text)| Violation::of_events(key, at, text)));
    }
    violations
}

/// The time from the first call of a release until it or a repeat has an answer.
#[derive(Clone, Copy)]
struct Release {
    called: u64,
    answered: u64,
}

/// Returns the releases of one key by their names and tokens, in the order of their calls.
fn releases<'a>(
    events: &[&'a (u64, StickyEvent)],
) -> BTreeMap<(&'a str, Option<u64>), Vec<Release>> {
    let mut releases: BTreeMap<_, Vec<Release>> = BTreeMap::new();
    for (at, event) in events {
        let (StickyStep::Releasing { token } | StickyStep::Released { token }) = event.step else {
            continue;
        };
        let earlier = releases.entry((event.holder.as_str(), token)).or_default();
        let open = earlier.last_mut().filter(|last| last.answered == u64::MAX);
        match (event.step, open) {
            (StickyStep::Releasing { .. }, None) => earlier.push(Release {
                called: *at,
                answered: u64::MAX,
            }),
            (StickyStep::Released { .. }, Some(open)) => open.answered = *at,
            _ => {}
        }
    }
    releases
}

/// Returns the grants of one key by their tokens.
pub(super) fn holds<'a>(events: &[&'a (u64, StickyEvent)]) -> BTreeMap<u64, Hold<'a>> {
    let mut holds = BTreeMap::new();
    for (at, event) in events {
        if let StickyStep::Held {
            token,
            until,
            limit,
            ..
        } = event.step
        {
            let hold = holds.entry(token).or_insert(Hold {
                holder: event.holder.as_str(),
                limit: u16::MAX,
                from: *at,
                until,
                promised: until,
                released: u64::MAX,
            });
            hold.promised = hold.promised.max(until);
            hold.until = hold.promised;
            hold.limit = hold.limit.min(limit.unwrap_or(u16::MAX));
        }
    }
    let releases = releases(events);
    for (token, hold) in &mut holds {
        let of = |token| releases.get(&(hold.holder, token)).into_iter().flatten();
        let by_token = of(Some(*token)).next();
        let by_name = of(None).find(|release| release.answered > hold.from);
        for release in by_token.into_iter().chain(by_name) {
            hold.until = hold.until.min(release.called);
            hold.released = hold.released.min(release.answered);
        }
    }
    holds
}

/// Judges each grant against those with smaller tokens, which were made before it.
fn conflicts(holds: &BTreeMap<u64, Hold<'_>>) -> Vec<(u64, String)> {
    let mut found = Vec::new();
    let mut beside: Vec<(u64, &Hold<'_>)> = Vec::new();
    for (token, hold) in holds {
        beside.retain(|(_, earlier)| earlier.until > hold.from);
        let limits = beside.iter().map(|(_, earlier)| earlier.limit);
        let limit = limits.fold(hold.limit, u16::min);
        if beside.len() >= limit.into() {
            let tokens = Vec::from_iter(beside.iter().map(|(token, _)| token));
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

/// Describes the answer that a caller got `at` that time, if the key's grants contradict it.
fn wrong_answer(at: u64, event: &StickyEvent, holds: &BTreeMap<u64, Hold<'_>>) -> Option<String> {
    let holder = event.holder.as_str();
    let held_since = |called| {
        let mut holds = holds.iter();
        holds.find(|(_, hold)| hold.from < called && at < hold.until && hold.holder == holder)
    };
    match event.step {
        StickyStep::Lost { called } => {
            let (token, hold) = held_since(called)?;
            let early = ms(hold.promised - at);
            Some(format!(
                "token {token} of {holder} ended at least {early} early"
            ))
        }
        StickyStep::Refused { called, limit } => {
            let (token, _) = held_since(called).filter(|(_, hold)| hold.limit <= limit)?;
            Some(format!(
                "{holder} was refused a limit of {limit}, which its token {token} satisfies"
            ))
        }
        StickyStep::Held { called, token, .. } => (holds[&token].released < called)
            .then(|| format!("{holder} still has token {token} after its release")),
        StickyStep::Releasing { .. } | StickyStep::Released { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::StickyStep::{Lost, Refused, Released, Releasing};
    use super::*;

    fn told(called: u64, token: u64, until: u64, limit: Option<u16>) -> StickyStep {
        StickyStep::Held {
            called,
            token,
            until,
            limit,
        }
    }

    fn held(token: u64, until: u64) -> StickyStep {
        told(0, token, until, Some(2))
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
    fn the_smallest_limit_that_any_holder_was_promised_counts() {
        let second = (20, "b", held(2, 500));
        for (holder, token) in [("a", 1), ("b", 2)] {
            for (limit, violations) in [(Some(1), 1), (Some(3), 0), (None, 0)] {
                let repeat = (30, holder, told(25, token, 100, limit));
                assert_eq!(count(&[second, repeat]), violations);
            }
        }
    }

    #[test]
    fn only_a_stricter_acquire_is_refused_for_its_name() {
        for (called, limit, violations) in [(20, 1, 0), (20, 2, 1), (20, 3, 1), (5, 2, 0)] {
            assert_eq!(count(&[(50, "a", Refused { called, limit })]), violations);
        }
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
    fn a_release_ends_no_grant_that_follows_the_answer_to_its_repeat() {
        let abandoned = (20, "a", Releasing { token: None });
        let repeated = (30, "a", Releasing { token: None });
        let answered = (35, "a", Released { token: None });
        let (again, lost) = ((40, "a", held(2, 200)), (60, "a", Lost { called: 50 }));
        assert_eq!(count(&[abandoned, repeated, answered, again, lost]), 1);
        assert_eq!(count(&[abandoned, repeated, again, lost]), 0);
        let next = (45, "a", Releasing { token: None });
        assert_eq!(count(&[abandoned, answered, again, next, lost]), 0);
    }

    #[test]
    fn a_grant_does_not_outlive_the_answer_to_its_release() {
        for token in [Some(1), None] {
            let (call, answer) = (Releasing { token }, Released { token });
            for (called, violations) in [(25, 0), (35, 1)] {
                let renewed = (40, "a", told(called, 1, 200, None));
                let events = [(20, "a", call), (30, "a", answer), renewed];
                assert_eq!(count(&events), violations);
            }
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
