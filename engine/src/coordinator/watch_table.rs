//! Stores the unanswered watches. A *watch* is a request that is answered when the holders of a key
//! change, or when its wait expires. [`watches`](super::watches) has the rules.
//!
//! A stored watch is in one of two states. It is *waiting* until its key changes or its deadline
//! passes. Then it is *due*: the coordinator must check it, and either answer it or put it back to
//! waiting.
//!
//! Sessions with due watches take *turns*, one watch at a time, so that one session with many
//! watches cannot starve the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::{Key, Owner, Version};

use super::event::SessionId;
use super::sessions::WatchId;

/// A watch that is not answered.
#[derive(Clone, Debug)]
pub(super) struct OpenWatch {
    pub(super) session: SessionId,
    /// The name of the client's identity, under which the watch is counted. `None` if the identity
    /// has no quota.
    pub(super) charged_to: Option<Arc<str>>,
    pub(super) owner: Owner,
    pub(super) key: Key,
    /// The version, a hash, of the holders that the client has already seen.
    pub(super) after: Version,
    /// Monotonic time, in nanoseconds, at which it is answered without a change.
    pub(super) deadline: u64,
}

/// All unanswered watches of one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Watches {
    records: BTreeMap<WatchId, OpenWatch>,
    /// The waiting watches, by key.
    by_key: BTreeSet<(Key, WatchId)>,
    /// The waiting watches, by deadline.
    deadlines: BTreeSet<(u64, WatchId)>,
    /// The due watches, by session.
    due: BTreeSet<(SessionId, WatchId)>,
    /// The sessions that wait for a turn. Each has a due watch.
    ///
    /// A session with a due watch can be missing here. If it was still writing a long reply when
    /// its turn came, it gets its next turn only when it has finished.
    turns: BTreeSet<SessionId>,
    /// Turns go round-robin by session id, and continue from this one.
    next_session: u64,
    /// The number of watches of each identity that has a quota and at least one watch.
    counts: BTreeMap<Arc<str>, usize>,
    next: WatchId,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of watches of the identity with this name.
    pub(super) fn charged_to(&self, name: Option<&str>) -> usize {
        name.and_then(|name| self.counts.get(name))
            .map_or(0, |count| *count)
    }

    pub(super) fn get(&self, id: WatchId) -> &OpenWatch {
        self.records.get(&id).expect("the watch is not answered")
    }

    /// Returns when the next wait expires.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns true if a session waits for its turn.
    pub(super) fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Makes the watches of `key` due.
    pub(super) fn changed(&mut self, key: &Key) {
        // `make_due` removes the watch from `by_key`, so each round finds the next one. `is_empty`
        // is only an optimisation, which avoids cloning the key when no watch is waiting.
        while !self.by_key.is_empty()
            && let Some((found, id)) = self.by_key.range((key.clone(), WatchId(0))..).next()
            && found == key
        {
            self.make_due(*id);
        }
    }

    /// Makes every watch due whose wait has expired at `now`.
    pub(super) fn expire(&mut self, now: u64) {
        while let Some(&(deadline, id)) = self.deadlines.first()
            && deadline <= now
        {
            self.make_due(id);
        }
    }

    pub(super) fn make_due(&mut self, id: WatchId) {
        let watch = &self.records[&id];
        self.by_key.remove(&(watch.key.clone(), id));
        self.deadlines.remove(&(watch.deadline, id));
        self.due.insert((watch.session, id));
        self.turns.insert(watch.session);
    }

    /// Puts a watch back to waiting, because its client has seen the current holders.
    pub(super) fn keep_waiting(&mut self, id: WatchId) {
        let watch = &self.records[&id];
        self.due.remove(&(watch.session, id));
        self.by_key.insert((watch.key.clone(), id));
        self.deadlines.insert((watch.deadline, id));
    }

    /// Takes the next session's turn, and returns the session and its oldest due watch. Its other
    /// due watches get no turn by themselves, so call [`give_turn`](Self::give_turn) afterwards.
    pub(super) fn next_turn(&mut self) -> Option<(SessionId, WatchId)> {
        let later = self.turns.range(SessionId(self.next_session)..).next();
        // After the highest session id, start again from the lowest.
        let session = *later.or(self.turns.first())?;
        self.turns.remove(&session);
        self.next_session = session.0.wrapping_add(1);
        let id = self.first_due(session);
        Some((
            session,
            id.expect("only a session with a due watch has a turn"),
        ))
    }

    /// Gives a turn to `session` if it has a due watch.
    pub(super) fn give_turn(&mut self, session: SessionId) {
        if self.first_due(session).is_some() {
            self.turns.insert(session);
        }
    }

    fn first_due(&self, session: SessionId) -> Option<WatchId> {
        let (found, id) = self.due.range((session, WatchId(0))..).next()?;
        (*found == session).then_some(*id)
    }

    /// Drops all watches of one session, without an answer.
    pub(super) fn drop_all(&mut self, ids: BTreeSet<WatchId>) {
        for id in ids {
            self.remove(id);
        }
    }

    /// Adds a watch that waits.
    pub(super) fn insert(&mut self, watch: OpenWatch) -> WatchId {
        let id = self.next;
        self.next.0 += 1;
        if let Some(name) = &watch.charged_to {
            *self.counts.entry(Arc::clone(name)).or_default() += 1;
        }
        self.records.insert(id, watch);
        self.keep_waiting(id);
        id
    }

    /// Removes a watch, and also its session's turn. If the session has other due watches, call
    /// [`give_turn`](Self::give_turn).
    pub(super) fn remove(&mut self, id: WatchId) {
        let watch = self.records.remove(&id).expect("a watch ends only once");
        self.deadlines.remove(&(watch.deadline, id));
        self.by_key.remove(&(watch.key, id));
        self.due.remove(&(watch.session, id));
        self.turns.remove(&watch.session);
        if let Some(name) = watch.charged_to {
            let count = self.counts.get_mut(&name).expect("it was inserted");
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&name);
            }
        }
    }
}
