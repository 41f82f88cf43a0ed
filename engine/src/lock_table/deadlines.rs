//! When locks end: a min-heap of (deadline, token, key), validated against the table.
//!
//! A release does not look for its entry in the heap; it leaves it behind as a *stale* one, told
//! from a live one by its token, which is no longer the key's. Two things keep that harmless:
//! stale entries on top are dropped after every batch, so the top is always a lock that is held;
//! and when stale entries outnumber live ones the heap is built anew from the live ones, so its
//! size is bounded by the number of held locks, however often they change hands. A rebuild costs
//! as much as the releases since the last one: constant time for each.
//!
//! A renewal does not touch the heap, so the heap does not grow with renewals. The grant's entry
//! is then too early. It ends nothing: when it reaches the top it is moved to the real deadline.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use wire::{Key, Token};

use super::command::{Grant, Stamp};

/// So many stale entries are left alone even if they outnumber the live ones: a nearly empty heap
/// is not worth rebuilding after each release.
const STALE_MIN: usize = 64;

/// The heap. Every held lock has exactly one entry in it.
#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    heap: BinaryHeap<Reverse<(Stamp, Token, Key)>>,
}

impl Deadlines {
    /// A heap of just these grants.
    pub(super) fn from_live(live: impl Iterator<Item = (Grant, Key)>) -> Self {
        let heap = live
            .map(|(grant, key)| Reverse((grant.deadline, grant.token, key)))
            .collect();
        Self { heap }
    }

    /// Notes a new grant.
    pub(super) fn push(&mut self, grant: Grant, key: Key) {
        self.heap.push(Reverse((grant.deadline, grant.token, key)));
    }

    /// Takes out the first grant whose deadline is not after `now`. `deadline_of` returns the
    /// deadline of a grant that is current.
    pub(super) fn pop_due(
        &mut self,
        now: Stamp,
        deadline_of: impl Fn(&Key, Token) -> Option<Stamp>,
    ) -> Option<(Key, Token)> {
        self.settle_top(deadline_of);
        let top = self.heap.peek_mut().filter(|top| top.0.0 <= now)?;
        let Reverse((_, token, key)) = PeekMut::pop(top);
        Some((key, token))
    }

    /// The first deadline. After [`tidy`](Self::tidy) it is that of a lock that is held.
    pub(super) fn next(&self) -> Option<Stamp> {
        self.heap.peek().map(|Reverse((deadline, ..))| *deadline)
    }

    /// Drops stale entries from the top, and all of them when they outnumber the `live_count`
    /// live ones.
    pub(super) fn tidy(
        &mut self,
        deadline_of: impl Fn(&Key, Token) -> Option<Stamp>,
        live_count: usize,
    ) {
        let stale_count = self.heap.len().saturating_sub(live_count);
        if stale_count > live_count.max(STALE_MIN) {
            self.heap
                .retain(|Reverse((_, token, key))| deadline_of(key, *token).is_some());
            // What a burst needed is given back, with some room to go on.
            self.heap.shrink_to(2 * live_count);
        }
        self.settle_top(deadline_of);
    }

    /// Drops or moves entries until the top is a current grant with its real deadline.
    fn settle_top(&mut self, deadline_of: impl Fn(&Key, Token) -> Option<Stamp>) {
        while let Some(mut top) = self.heap.peek_mut() {
            let Reverse((noted, token, key)) = &*top;
            match deadline_of(key, *token) {
                None => drop(PeekMut::pop(top)),
                Some(renewed) if renewed != *noted => top.0.0 = renewed,
                Some(_) => break,
            }
        }
    }

    /// Entries, live and stale.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.heap.len()
    }
}
