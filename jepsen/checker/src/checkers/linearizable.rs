//! Each key of a sample is a linearizable fenced mutex: there is one order of everything that was
//! done to it, every call having its place between its call and its end, in which a plain mutex
//! would have answered the same.
//!
//! The search is Wing and Gong's with Lowe's memory, just in time
//! (<https://doi.org/10.1002/cpe.3928>). It goes through the calls and ends in order of time and
//! keeps the set of all [`Configuration`]s that explain what was answered so far. Where a call
//! ends, each configuration must have given it a place; those that can't are dropped, and a key
//! whose set becomes empty is not linearizable. Only calls under way are remembered, so the window
//! is as wide as the clients are many, however long the run. (Keys are independent: linearizability
//! is local.)
//!
//! # The mutex
//!
//! - `acquire → A(t)`: free → held by t. Tokens grow, so the grants of a key have their places in
//!   order of token.
//! - `acquire → T` with wait 0: the key is held. (After a wait, `T` says nothing about the key.)
//! - `release(t) → R`: held by t → free. `→ N`: not held by t.
//! - hidden `expire(t)`: held by t → free; legal only after t's acquire was called plus its lease.
//! - `renew(t) → k`: held by t, and `expire(t)` becomes legal later. A withdrawal or a higher
//!   attempt of t's claim makes it legal from its call on ([`Tenures::kept_until`]).
//! - A release of t of unknown outcome may free t at any time after its call, for ever.
//! - An acquire of unknown outcome may take the key once, at any time after its call, under a token
//!   that is not known, and give it back at any time (its lease ends, or the server releases what
//!   its client did not take). It never counts as failed.
//!
//! A key that is also asked for with a limit above 1 is no mutex, and is left to `exclusion`.
//!
//! # What keeps the search small
//!
//! Answers that only look (`T`, `N`) change nothing, so each gets its place as soon as one is
//! legal. A free key is taken by an unknown acquire only where an answer needs it to be held.
//! Unknown acquires are told apart by nothing but their calls, so it is enough to count how many
//! were used. Of two configurations that agree on the holder and on the grants so far, one that has
//! used no more unknown acquires and has given a place to every call that has one in the other can
//! go on in every way in which the other can, so the other is dropped
//! ([`Configuration::covers`]). So the number of unknown acquires makes no difference to the cost.
//!
//! If there are still more than [`CONFIGURATIONS_MAX`], those that agree on holder and grants are
//! joined to one that covers them all. That never blames a correct service, and costs strength: an
//! answer is then also taken if parts of several explanations explain it, but no single one.

use std::collections::{BTreeMap, BTreeSet};

use super::sample::sampled_keys;
use super::tenures::Tenures;
use super::violation::Violation;
use crate::history::{Answer, Call, ClientKind, History, OpId, Operation, Outcome, Refusal};

/// Configurations of one key that are kept apart. Some ten are usual.
const CONFIGURATIONS_MAX: usize = 1_000;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let (sample, _) = sampled_keys(history);
    let keys = history.by_key();
    keys.iter()
        .filter(|(key, _)| sample.contains(**key))
        .filter(|(_, operations)| is_mutex(operations))
        .filter_map(|(key, operations)| Search::new(operations).run(key))
        .collect()
}

fn is_mutex(operations: &[&Operation]) -> bool {
    let mut terms = operations.iter().filter_map(|op| op.call.terms());
    terms.all(|terms| terms.limit == 1)
}

/// The holder of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    None,
    Token(u64),
    /// An acquire of unknown outcome.
    Unknown,
}

/// One explanation of what was answered so far.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    holder: Holder,
    /// How many of the key's known grants have their place.
    granted: usize,
    /// How many acquires of unknown outcome have one.
    unknown: usize,
    /// The calls under way that have one.
    placed: BTreeSet<OpId>,
}

impl Configuration {
    /// Returns true if this one can go on in every way in which `other` can.
    fn covers(&self, other: &Self) -> bool {
        (self.holder, self.granted) == (other.holder, other.granted)
            && self.unknown <= other.unknown
            && self.placed.is_superset(&other.placed)
    }
}

/// Configurations of which none covers another.
#[derive(Debug, Default)]
struct Explanations(BTreeMap<(Holder, usize), Vec<Configuration>>);

impl Explanations {
    /// Adds one. Returns false if it was covered already.
    fn add(&mut self, new: Configuration) -> bool {
        let alike = self.0.entry((new.holder, new.granted)).or_default();
        if alike.iter().any(|known| known.covers(&new)) {
            return false;
        }
        alike.retain(|known| !new.covers(known));
        alike.push(new);
        true
    }

    fn are_too_many(&self) -> bool {
        let count: usize = self.0.values().map(Vec::len).sum();
        count > self.0.len() + CONFIGURATIONS_MAX
    }

    /// Joins those that agree on holder and grants. Returns what is left.
    fn join(&mut self) -> Vec<Configuration> {
        for alike in self.0.values_mut() {
            let joined = alike.drain(..).reduce(|mut joined, other| {
                joined.unknown = joined.unknown.min(other.unknown);
                joined.placed.extend(other.placed);
                joined
            });
            alike.extend(joined);
        }
        self.0.values().flatten().cloned().collect()
    }

    fn into_iter(self) -> impl Iterator<Item = Configuration> {
        self.0.into_values().flatten()
    }
}

/// An answered call, as a plain mutex sees it.
#[derive(Clone, Copy, Debug)]
enum ModelCall {
    Take(u64),
    Free(u64),
    /// An immediate try that finds the key held.
    FindHeld,
    /// A release of a token that does not hold the key.
    FindNotHeldBy(u64),
    /// A renewal that succeeds.
    FindHeldBy(u64),
}

/// An event of the key's history.
enum KeyEvent<'a> {
    /// A call that is answered later.
    Call(&'a Operation, ModelCall),
    /// From now on the token's grant may end without a word.
    MayEnd(u64),
    /// From now on an acquire of unknown outcome may take the key.
    Unknown,
    /// The answer.
    End(&'a Operation),
}

struct Search<'a> {
    /// In order of time; calls come before ends of the same moment.
    events: Vec<(u64, u8, KeyEvent<'a>)>,
    /// The tokens of the key's known grants, in order.
    tokens: Vec<u64>,
    under_way: BTreeMap<OpId, ModelCall>,
    may_end: BTreeSet<u64>,
    unknown: usize,
    configurations: Vec<Configuration>,
}

impl<'a> Search<'a> {
    fn new(operations: &[&'a Operation]) -> Self {
        let mut events = Vec::new();
        let mut tokens = Vec::new();
        let tenures = Tenures::of(operations);
        for operation in operations {
            let (at, end) = (operation.called, operation.ended);
            if let Some(grant) = operation.grant() {
                tokens.push(grant.token);
                events.push((tenures.kept_until(grant), 0, KeyEvent::MayEnd(grant.token)));
            }
            if let Some(token) = may_free(operation) {
                events.push((at, 0, KeyEvent::MayEnd(token)));
            }
            if is_unknown_acquire(operation) {
                events.push((at, 0, KeyEvent::Unknown));
            }
            if let Some(call) = model_call(operation) {
                events.push((at, 0, KeyEvent::Call(operation, call)));
                events.push((end, 1, KeyEvent::End(operation)));
            }
        }
        events.sort_by_key(|(at, rank, _)| (*at, *rank));
        tokens.sort_unstable();
        let start = Configuration {
            holder: Holder::None,
            granted: 0,
            unknown: 0,
            placed: BTreeSet::new(),
        };
        Self {
            events,
            tokens,
            under_way: BTreeMap::new(),
            may_end: BTreeSet::new(),
            unknown: 0,
            configurations: vec![start],
        }
    }

    fn run(mut self, key: &str) -> Option<Violation> {
        for (at, _, moment) in std::mem::take(&mut self.events) {
            match moment {
                KeyEvent::Call(operation, call) => {
                    self.under_way.insert(operation.id, call);
                }
                KeyEvent::MayEnd(token) => {
                    self.may_end.insert(token);
                }
                KeyEvent::Unknown => self.unknown += 1,
                KeyEvent::End(operation) => {
                    let before: BTreeSet<Holder> = self
                        .configurations
                        .iter()
                        .map(|known| known.holder)
                        .collect();
                    self.end(operation.id);
                    if self.configurations.is_empty() {
                        let holders = before.iter().map(|holder| format!("{holder:?}"));
                        let holders: Vec<String> = holders.into_iter().collect();
                        let text = format!(
                            "no order explains this answer (the holder may have been {})",
                            holders.join(" or ")
                        );
                        return Some(Violation::at_key(key, at, &[operation], text));
                    }
                }
            }
        }
        None
    }

    /// Keeps the configurations in which `op` has its place, going on from those in which it has
    /// none yet.
    fn end(&mut self, op: OpId) {
        let mut kept = Explanations::default();
        let mut seen = Explanations::default();
        let before = std::mem::take(&mut self.configurations).into_iter();
        let mut open: Vec<Configuration> = before.map(|known| self.place_looks(known)).collect();
        while let Some(mut known) = open.pop() {
            if known.placed.remove(&op) {
                kept.add(known);
                continue;
            }
            for next in self.steps(&known) {
                let next = self.place_looks(next);
                if seen.add(next.clone()) {
                    open.push(next);
                }
            }
            if seen.are_too_many() {
                open = seen.join();
            }
        }
        self.under_way.remove(&op);
        self.configurations = kept.into_iter().collect();
    }

    /// Gives every call its place that only looks and finds what it was answered.
    fn place_looks(&self, mut known: Configuration) -> Configuration {
        for (op, call) in &self.under_way {
            let true_now = match call {
                ModelCall::FindHeld => known.holder != Holder::None,
                ModelCall::FindNotHeldBy(token) => known.holder != Holder::Token(*token),
                ModelCall::FindHeldBy(token) => known.holder == Holder::Token(*token),
                ModelCall::Take(_) | ModelCall::Free(_) => false,
            };
            if true_now {
                known.placed.insert(*op);
            }
        }
        known
    }

    /// Returns what may come next.
    fn steps(&self, known: &Configuration) -> Vec<Configuration> {
        let mut steps = Vec::new();
        let mut step = |holder, placed: Option<OpId>, granted, unknown| {
            let mut next = Configuration {
                holder,
                granted,
                unknown,
                placed: known.placed.clone(),
            };
            next.placed.extend(placed);
            steps.push(next);
        };
        let (granted, unknown) = (known.granted, known.unknown);
        let waiting = self
            .under_way
            .iter()
            .filter(|(op, _)| !known.placed.contains(op));
        match known.holder {
            Holder::None => {
                let mut wanted_held = false;
                for (op, call) in waiting {
                    match call {
                        ModelCall::Take(token) if self.tokens.get(granted) == Some(token) => {
                            step(Holder::Token(*token), Some(*op), granted + 1, unknown);
                        }
                        ModelCall::FindHeld => wanted_held = true,
                        _ => {}
                    }
                }
                if wanted_held && unknown < self.unknown {
                    step(Holder::Unknown, None, granted, unknown + 1);
                }
            }
            Holder::Token(token) => {
                for (op, call) in waiting {
                    if matches!(call, ModelCall::Free(freed) if *freed == token) {
                        step(Holder::None, Some(*op), granted, unknown);
                    }
                }
                if self.may_end.contains(&token) {
                    step(Holder::None, None, granted, unknown);
                }
            }
            Holder::Unknown => step(Holder::None, None, granted, unknown),
        }
        steps
    }
}

/// Returns the token that a release of unknown outcome may free.
fn may_free(operation: &Operation) -> Option<u64> {
    match (&operation.call, operation.outcome) {
        (Call::Release { token, .. }, Outcome::Info(_)) => Some(*token),
        _ => None,
    }
}

fn is_unknown_acquire(operation: &Operation) -> bool {
    matches!(
        (&operation.call, operation.outcome),
        (Call::Acquire { .. }, Outcome::Info(_))
    )
}

/// Returns what a plain mutex sees of a call; `None` if that is nothing.
fn model_call(operation: &Operation) -> Option<ModelCall> {
    match (&operation.call, operation.outcome) {
        (Call::Acquire { .. }, Outcome::Ok(Answer::Granted { token, .. })) => {
            Some(ModelCall::Take(token))
        }
        (
            Call::Acquire {
                wait_s: 0,
                by: ClientKind::Raw | ClientKind::Http,
                ..
            },
            Outcome::Fail(Refusal::TimedOut),
        ) => Some(ModelCall::FindHeld),
        (Call::Release { token, .. }, Outcome::Ok(Answer::Released)) => {
            Some(ModelCall::Free(*token))
        }
        (Call::Release { token, .. }, Outcome::Ok(Answer::NotCurrent)) => {
            Some(ModelCall::FindNotHeldBy(*token))
        }
        (
            Call::Renew {
                token,
                automatic: false,
                ..
            },
            Outcome::Ok(Answer::Renewed { .. }),
        ) => Some(ModelCall::FindHeldBy(*token)),
        // A call of unknown outcome is not one that failed: see `may_free` and `Unknown`.
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::UnknownReason;
    use crate::history::builder::HistoryBuilder;

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    #[test]
    fn a_plain_mutex_is_fine() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .refused("k", 0, 6, 8, Refusal::TimedOut)
            .released("k", 1, 10, 20)
            .grant("k", 10, 15, 18, 2)
            .not_current("k", 1, 30, 40)
            .released("k", 2, 50, 60);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_lease_ends_only_when_it_is_over() {
        let second = |answered| {
            HistoryBuilder::default()
                .grant("k", 1, 0, 5, 1)
                .grant("k", 1, 6, answered, 2)
        };
        assert_eq!(count(second(1_000)), 0);
        assert_eq!(count(second(999)), 1);
    }

    #[test]
    fn a_renewal_finds_its_grant_current() {
        let found = |called| {
            let build = HistoryBuilder::default()
                .grant("k", 1, 0, 5, 1)
                .claimed(7, 1);
            let build = build.released("k", 1, 10, 20);
            count(build.renewed("k", 1, 7, (called, 30)))
        };
        assert_eq!([19, 21].map(found), [0, 1]);
    }

    #[test]
    fn a_release_frees_only_after_its_call() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .grant("k", 10, 6, 9, 2)
            .released("k", 1, 10, 20);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_release_that_frees_what_is_over_is_found() {
        // The second grant shows that the first one had ended by its lease.
        let build = HistoryBuilder::default()
            .grant("k", 1, 0, 5, 1)
            .grant("k", 9, 6, 1_100, 2)
            .released("k", 1, 1_200, 1_300);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn a_refused_release_of_the_current_token_is_found() {
        for by in [ClientKind::Raw, ClientKind::Official] {
            let build = HistoryBuilder::default().grant("k", 10, 0, 5, 1);
            let build = build.release(by, "k", 1, (10, 20), Answer::NotCurrent);
            assert_eq!(count(build), 1);
        }
    }

    #[test]
    fn a_try_on_a_free_key_must_not_find_it_held() {
        let build = HistoryBuilder::default().refused("k", 0, 10, 20, Refusal::TimedOut);
        assert_eq!(count(build), 1);
        let build = HistoryBuilder::default()
            .refused("k", 5, 0, 5, Refusal::Moved)
            .refused("k", 0, 10, 20, Refusal::TimedOut);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn an_acquire_of_unknown_outcome_explains_one_time_of_being_held() {
        let held = |build: HistoryBuilder, at| build.refused("k", 0, at, at + 5, Refusal::TimedOut);
        let build = HistoryBuilder::default().unknown("k", 10, 0, 5, UnknownReason::Lost);
        let build = held(held(build, 10), 20);
        assert_eq!(count(build), 0);
        let build = HistoryBuilder::default().unknown("k", 10, 0, 5, UnknownReason::Lost);
        let build = held(build, 10).grant("k", 10, 20, 25, 1);
        let build = held(build.released("k", 1, 30, 35), 40);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn an_open_call_is_never_counted_as_failed() {
        let build = HistoryBuilder::default().open("k", 10, 0).refused(
            "k",
            0,
            9_000,
            9_010,
            Refusal::TimedOut,
        );
        assert_eq!(count(build), 0);
        let release = HistoryBuilder::default()
            .grant("k", 60, 0, 5, 1)
            .release_lost("k", 1, 10, 20)
            .grant("k", 10, 8_000, 8_010, 2);
        assert_eq!(count(release), 0);
    }

    #[test]
    fn grants_have_their_places_in_order_of_token() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 100, 2)
            .released("k", 2, 101, 102)
            .grant("k", 10, 103, 110, 1);
        assert_eq!(count(build), 1);
    }

    #[test]
    fn calls_that_overlap_may_have_any_order() {
        let build = HistoryBuilder::default()
            .grant("k", 10, 0, 100, 2)
            .grant("k", 10, 0, 90, 1)
            .released("k", 1, 91, 120)
            .refused("k", 0, 1, 2, Refusal::TimedOut)
            .not_current("k", 2, 1, 99);
        assert_eq!(count(build), 0);
    }

    #[test]
    fn many_clients_at_once_are_judged() {
        let mut build = HistoryBuilder::default();
        for token in 1..=60 {
            build = build.grant("k", 10, 0, 10 * token, token);
            build = build.released("k", token, 10 * token, 10 * token + 5);
            build = build.unknown("k", 10, 10 * token, 10 * token + 1, UnknownReason::Lost);
        }
        assert_eq!(count(build), 0);
    }

    #[test]
    fn unknown_acquires_cost_nothing() {
        let mut build = HistoryBuilder::default();
        for round in 0..3_000 {
            let at = 10 * round;
            build = build
                .unknown("k", 10, at, at + 1, UnknownReason::Lost)
                .refused("k", 0, at + 2, at + 3, Refusal::TimedOut)
                .grant("k", 10, at + 4, at + 5, round + 1)
                .released("k", round + 1, at + 6, at + 7);
        }
        assert_eq!(count(build), 0);
    }

    #[test]
    fn a_key_with_countless_explanations_is_judged_all_the_same() {
        // Any of the tries may have found the key held by any of the grants.
        let storm = |last| {
            let mut build = HistoryBuilder::default();
            for token in 1..=12 {
                build = build
                    .grant("k", 10, 0, 100, token)
                    .released("k", token, 0, 100)
                    .not_current("k", token, 0, 100)
                    .refused("k", 0, 0, 100, Refusal::TimedOut);
            }
            build.refused("k", 0, 101, last, Refusal::TimedOut)
        };
        assert_eq!(count(storm(102)), 1);
    }

    fn free(unknown: usize, placed: impl IntoIterator<Item = OpId>) -> Configuration {
        Configuration {
            holder: Holder::None,
            granted: 0,
            unknown,
            placed: placed.into_iter().collect(),
        }
    }

    #[test]
    fn an_explanation_is_dropped_only_for_one_that_has_used_no_more_and_placed_no_less() {
        let mut all = Explanations::default();
        assert!(all.add(free(1, [7])));
        assert!(!all.add(free(2, [7])));
        assert!(!all.add(free(1, [])));
        assert!(all.add(free(0, [])));
        assert!(all.add(free(1, [7, 8])));
        assert_eq!(
            Vec::from_iter(all.into_iter()),
            [free(0, []), free(1, [7, 8])]
        );
    }

    #[test]
    fn too_many_explanations_are_joined_to_one_that_covers_them() {
        let mut all = Explanations::default();
        for op in 0..1_002 {
            assert!(!all.are_too_many());
            all.add(free(1 + op as usize, [op]));
        }
        assert!(all.are_too_many());
        assert_eq!(all.join(), [free(1, 0..1_002)]);
    }
}
