//! The dispatcher's queue of the calls that are waiting for a session, in order of arrival.
//!
//! Handles: thousands of calls that are dropped at once. If each searched the whole queue, it would
//! hold the dispatcher's lock for too long. So no method iterates over the calls. Each removes one
//! call, found by its position, its owner id or its deadline, and all three have an index.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use wire::Owner;

use crate::call::request::Call;

/// The properties by which a queued call is found. They do not change while it is queued.
pub(crate) trait QueuedCall {
    /// Returns the time at which the call fails if it is still queued.
    fn deadline(&self) -> Instant;

    /// Returns the owner of an acquire; other calls are not looked up by theirs.
    fn owner(&self) -> Option<Owner>;
}

impl QueuedCall for Call {
    fn deadline(&self) -> Instant {
        match self {
            Self::Acquire(acquire) => acquire.deadline,
            Self::Release(release) => release.deadline,
            Self::Repeatable(call) => call.deadline,
        }
    }

    fn owner(&self) -> Option<Owner> {
        match self {
            Self::Acquire(acquire) => Some(acquire.owner),
            Self::Release(_) | Self::Repeatable(_) => None,
        }
    }
}

/// A queue of calls with three indexes.
pub(crate) struct CallQueue<C> {
    /// The calls, by a number that grows in the order of arrival.
    calls: BTreeMap<u64, C>,
    next_number: u64,
    /// The number of each queued acquire, by its owner id.
    acquires: BTreeMap<Owner, u64>,
    deadlines: BTreeSet<(Instant, u64)>,
}

impl<C> Default for CallQueue<C> {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            next_number: 0,
            acquires: BTreeMap::new(),
            deadlines: BTreeSet::new(),
        }
    }
}

impl<C: QueuedCall> CallQueue<C> {
    pub(crate) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Adds a call behind all others.
    pub(crate) fn push(&mut self, call: C) {
        let number = self.next_number;
        self.next_number += 1;
        self.deadlines.insert((call.deadline(), number));
        if let Some(owner) = call.owner() {
            self.acquires.insert(owner, number);
        }
        self.calls.insert(number, call);
    }

    /// Removes the oldest call.
    pub(crate) fn pop(&mut self) -> Option<C> {
        let (number, _) = self.calls.first_key_value()?;
        self.remove_number(*number)
    }

    /// Removes a call whose deadline is not after `now`.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<C> {
        let (_, number) = self
            .deadlines
            .first()
            .filter(|(deadline, _)| *deadline <= now)?;
        self.remove_number(*number)
    }

    /// Removes the acquire of this owner.
    pub(crate) fn remove(&mut self, owner: Owner) -> Option<C> {
        let number = self.acquires.get(&owner)?;
        self.remove_number(*number)
    }

    /// Returns the earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    fn remove_number(&mut self, number: u64) -> Option<C> {
        let call = self.calls.remove(&number)?;
        self.deadlines.remove(&(call.deadline(), number));
        if let Some(owner) = call.owner() {
            self.acquires.remove(&owner);
        }
        Some(call)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use super::*;

    thread_local! {
        /// The number of times that a call was asked for its owner or deadline.
        static ASKED: Cell<u64> = const { Cell::new(0) };
    }

    #[derive(Debug, PartialEq)]
    struct Item(Option<u64>, Instant);

    impl QueuedCall for Item {
        fn deadline(&self) -> Instant {
            ASKED.set(ASKED.get() + 1);
            self.1
        }

        fn owner(&self) -> Option<Owner> {
            ASKED.set(ASKED.get() + 1);
            self.0.map(Owner)
        }
    }

    #[test]
    fn calls_are_found_by_their_place_their_owner_and_their_deadline() {
        let start = Instant::now();
        let item = |owner, ms| Item(owner, start + Duration::from_millis(ms));
        let mut queue = CallQueue::default();
        for (owner, ms) in [
            (Some(3), 50),
            (None, 20),
            (Some(1), 40),
            (Some(2), 30),
            (None, 10),
        ] {
            queue.push(item(owner, ms));
        }
        assert_eq!(queue.next_deadline(), Some(item(None, 10).1));
        assert_eq!(queue.pop_expired(start), None);
        let later = start + Duration::from_millis(20);
        assert_eq!(queue.pop_expired(later), Some(item(None, 10)));
        assert_eq!(queue.pop(), Some(item(Some(3), 50)));
        assert_eq!(queue.remove(Owner(3)), None, "it is gone");
        assert_eq!(queue.remove(Owner(2)), Some(item(Some(2), 30)));
        assert_eq!(queue.remove(Owner(1)), Some(item(Some(1), 40)));
        assert_eq!(queue.next_deadline(), Some(later));
        assert_eq!(queue.pop(), Some(item(None, 20)));
        assert!(queue.is_empty() && queue.next_deadline().is_none());
    }

    #[test]
    fn a_call_is_removed_without_a_look_at_the_others() {
        type Remove = fn(&mut CallQueue<Item>, u64, Instant) -> Option<Item>;
        const CALLS: u64 = 1000;
        let far = Instant::now() + Duration::from_secs(1);
        let removals: [Remove; 3] = [
            |queue, owner, _| queue.remove(Owner(owner)),
            |queue, _, _| queue.pop(),
            |queue, _, far| queue.pop_expired(far),
        ];
        for remove in removals {
            let mut queue = CallQueue::default();
            for owner in 0..CALLS {
                queue.push(Item(Some(owner), far));
            }
            ASKED.set(0);
            for owner in (0..CALLS).rev() {
                assert!(remove(&mut queue, owner, far).is_some());
            }
            assert!(queue.is_empty());
            assert_eq!(ASKED.get(), 2 * CALLS, "only its own deadline and owner");
        }
    }
}
