//! An independent model of the coordinator's limits at protocol level 1, which predicts whether
//! each acquire is admitted.
//!
//! An acquire that one of the next batches will answer counts as in flight. Any other counts as a
//! waiter, for its key and in total. The first acquire of a free key also counts as an active key.
//! An acquire is counted from its arrival until its reply. It is refused as busy on arrival if
//! there is no room, and never later.

use std::collections::{BTreeMap, BTreeSet};

use crate::LeaderEpoch;
use wire::{Key, Token};

use super::consistency::{is_being_released, keys_pending, unanswered};
use super::world::World;
use crate::coordinator::Limits;
use crate::coordinator::serving::Serving;

/// A limit that closes at 90 %, and opens again below 75 %.
#[derive(Clone, Default)]
struct Limit {
    places: usize,
    closed: bool,
}

impl Limit {
    fn new(places: usize) -> Self {
        let closed = false;
        Self { places, closed }
    }

    fn see(&mut self, taken: usize) {
        self.closed = match self.closed {
            false => taken * 10 >= self.places * 9,
            true => taken * 4 >= self.places * 3,
        };
    }
}

/// The model's own count of the places that are taken at one coordinator.
#[derive(Clone)]
pub(super) struct Gates {
    limits: Limits,
    active_keys_max: usize,
    epoch: Option<LeaderEpoch>,
    /// The unanswered acquires, by owner; true for one that is a waiter.
    acquires: BTreeMap<u64, bool>,
    /// The grants that the coordinator knows of.
    held: BTreeMap<Key, Token>,
    in_flight: Limit,
    waiters: Limit,
    keys: Limit,
}

impl Gates {
    pub(super) fn new(limits: Limits, active_keys_max: u32) -> Self {
        Self {
            limits,
            active_keys_max: active_keys_max as usize,
            epoch: None,
            acquires: BTreeMap::new(),
            held: BTreeMap::new(),
            in_flight: Limit::default(),
            waiters: Limit::default(),
            keys: Limit::default(),
        }
    }

    /// Recounts the places. Call it after every event and every batch.
    pub(super) fn look(&mut self, world: &World, keys: &[Key]) {
        let node = world.node();
        let Some(serving) = &node.coordinator.serving else {
            return;
        };
        if self.epoch.replace(serving.epoch) != Some(serving.epoch) {
            self.in_flight = Limit::new(self.limits.acquires_in_flight_max);
            self.waiters = Limit::new(self.limits.waiters_max);
            self.keys = Limit::new(self.active_keys_max);
        }
        if node.is_mirrored {
            let held = node.table().held().into_iter();
            self.held = held.map(|lock| (lock.key, lock.grant.token)).collect();
        }
        let here: BTreeSet<u64> = unanswered(serving, keys).map(|w| w.owner.0).collect();
        self.acquires.retain(|owner, _| here.contains(owner));
        let waiters = self.acquires.values().filter(|waits| **waits).count();
        self.in_flight.see(self.acquires.len() - waiters);
        self.waiters.see(waiters);
        self.keys.see(self.keys_taken(serving, keys).len());
    }

    /// Returns the keys that are held, have an acquire, or have a pending turn.
    fn keys_taken<'a>(&'a self, serving: &'a Serving, keys: &'a [Key]) -> BTreeSet<&'a Key> {
        let asked_for = unanswered(serving, keys).map(|waiter| &waiter.key);
        let held = self.held.keys();
        held.chain(asked_for).chain(keys_pending(serving)).collect()
    }

    /// Predicts how an acquire of `key` is admitted: `Some(true)` as a waiter, `Some(false)` as in
    /// flight, and `None` if it is refused. `is_over` is true if its wait has already expired.
    pub(super) fn judge(
        &self,
        world: &World,
        keys: &[Key],
        key: &Key,
        is_over: bool,
    ) -> Option<bool> {
        let serving = world.node().coordinator.serving.as_ref()?;
        let ahead: Vec<u64> = unanswered(serving, keys)
            .filter(|waiter| waiter.key == *key)
            .map(|waiter| waiter.owner.0)
            .collect();
        let token = self.held.get(key);
        let is_held = token.is_some_and(|token| !is_being_released(serving, key, *token));
        if !is_over && (is_held || !ahead.is_empty()) {
            let waiters = ahead.iter().filter(|owner| self.acquires[*owner]).count();
            let has_room = waiters < self.limits.waiters_per_key_max && !self.waiters.closed;
            has_room.then_some(true)
        } else {
            let is_new = !self.keys_taken(serving, keys).contains(key);
            let has_room = !(self.in_flight.closed || is_new && self.keys.closed);
            has_room.then_some(false)
        }
    }

    /// Notes that an acquire was admitted.
    pub(super) fn enter(&mut self, owner: u64, waits: bool) {
        self.acquires.insert(owner, waits);
    }
}
