//! The coordinator's state for each key: the *mirror* of its grants, and its queue.
//!
//! The mirror is an exact copy of the table's grants as of the latest applied batch. It is filled
//! when the epoch begins, and follows every outcome in log order. It expires leases by the table's
//! own rule (deadline ≤ now), so even a missed release could not keep a grant in the mirror beyond
//! its lease.
//!
//! # Counting active keys
//!
//! A key is *active*, and has a [`KeyState`], while it has a grant or an unanswered acquire. So a
//! key counts against the limit on active keys before it is granted. We say that it takes one
//! *place* in the [`Gate`], the counter that enforces that limit. (The type [`Place`] is something
//! else: an acquire's position in its queue.)
//!
//! An acquire also has a [`Limit`] of its own, the number of holders that it accepts. If that is
//! more than one, the acquire and its grant are *shared*. A key's first shared grant or acquire
//! uses the key's place. Each further one takes another place, because each may be a separate grant
//! in the table. So a key with three readers takes three places, while a key with one writer and
//! ten waiting writers takes one.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::{Claim, HolderName, Key, Limit, Token};

use super::admission::Gate;
use super::waiters::{Place, Waiter, WaiterId, Waiters};
use crate::few::Few;
use crate::identity::{DEFAULT_NAME, Requester};
use crate::key_map::KeyMap;
use crate::lock_table::{Applicant, Ends, Grant, Lock, Slot, Stamp, Sticky, Tenure, fits};

/// The map of keys is never shrunk if its capacity is at most this.
const KEYS_KEPT: usize = 1024;

/// A grant as of the latest applied batch, and what only the leader knows about it.
#[derive(Clone, Debug)]
pub(super) struct MirroredGrant {
    pub(super) grant: Grant,
    /// `None` until the switch to format version 4.
    pub(super) slot: Option<Slot>,
    /// When the holder got the key.
    pub(super) since: Stamp,
    pub(super) applicant: Arc<Applicant>,
    /// The client that got it, and when, in monotonic nanoseconds. `None` unless an acquire of this
    /// epoch made the grant.
    pub(super) granted: Option<(Arc<Requester>, u64)>,
    /// The progress of a release or withdrawal of this grant.
    pub(super) release: ReleaseProgress,
    /// True if it was renewed in this epoch. Only a metric uses this.
    pub(super) renewed: bool,
    /// `None` for an ordinary grant.
    pub(super) tenure: Option<Arc<Tenure>>,
    /// The number of unanswered conversions, begins and finishes that name this grant. A conversion
    /// to a sticky grant removes the grant's claim, and the finish of a run ends the grant.
    ///
    /// While the number is above 0, the grant is *unsettled*: the coordinator cannot predict
    /// whether a withdrawal or a retry under the claim will still find the grant. See
    /// [`sticky`](super::sticky).
    pub(super) unsettled: u32,
    /// True if this grant must not become sticky any more. A client has begun a release by holder
    /// name, and this grant may have been acquired for that name. A late conversion would undo the
    /// release. See [`names`](super::names).
    pub(super) is_barred: bool,
}

impl MirroredGrant {
    /// Mirrors a grant from an earlier epoch, or the record of a run.
    pub(super) fn of(lock: Lock) -> Self {
        Self {
            grant: lock.grant,
            slot: lock.slot,
            since: lock.since,
            applicant: lock.applicant,
            granted: None,
            release: ReleaseProgress::NotAsked,
            renewed: false,
            tenure: lock.tenure,
            unsettled: 0,
            is_barred: false,
        }
    }

    pub(super) fn sticky(&self) -> Option<&Sticky> {
        self.tenure.as_ref()?.sticky()
    }

    /// Returns the grant's deadline and token if its holder is a *runner*: it has begun a run, and
    /// can still finish it. A finish needs the claim, so a grant that lost its claim in a restore
    /// from a backup does not count.
    fn runner_end(&self) -> Option<(Stamp, Token)> {
        let is_runner = matches!(self.tenure.as_deref(), Some(Tenure::Reserving(_)));
        (is_runner && self.applicant.claim.is_some())
            .then_some((self.grant.deadline, self.grant.token))
    }

    /// Returns true if it is the sticky grant of `holder` within `identity`.
    pub(super) fn belongs_to(&self, holder: &HolderName, identity: &str) -> bool {
        self.sticky().is_some_and(|sticky| sticky.holder == *holder)
            && self.applicant.identity() == identity
    }

    pub(super) fn limit(&self) -> Limit {
        self.applicant.limit
    }

    /// Returns true if it was made under `claim`. A grant without a claim matches nothing.
    pub(super) fn has_claim(&self, claim: Option<Claim>) -> bool {
        claim.is_some() && self.applicant.claim == claim
    }

    pub(super) fn requester(&self) -> Option<Arc<Requester>> {
        let granted = self.granted.as_ref();
        granted.map(|(requester, _)| Arc::clone(requester))
    }

    /// Returns the name of the identity whose quota it counts against, if there is one.
    pub(super) fn charged_to(&self) -> Option<&str> {
        match &self.granted {
            Some((requester, _)) => requester.identity.charged_name(),
            // The grant is from an earlier epoch, or is the record of a run. Without a requester,
            // it is not known whether the identity has a quota, so count the grant to be safe.
            //
            // Two cases cannot have a quota: the log names no identity, or it names the default
            // identity of a server without named identities.
            None => Some(self.applicant.identity())
                .filter(|name| self.applicant.is_recorded() && *name != DEFAULT_NAME),
        }
    }
}

/// The progress of a grant's release. The variants are compared, so their order matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReleaseProgress {
    /// Neither a session nor the coordinator has requested one.
    NotAsked,
    /// The release waits for a batch. The next waiters will follow it directly.
    Pending,
    /// The release is in a batch, so any command proposed from now on finds the grant gone.
    Proposed,
}

/// The grants and the queue of one key.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyState {
    /// In order of token.
    pub(super) grants: Few<MirroredGrant>,
    /// The unanswered acquires, with their limits. The proposed ones sort first, and the others
    /// follow in the order in which they will be served.
    pub(super) queue: BTreeMap<(Place, WaiterId), Limit>,
    /// The number of those in `queue` that are counted as waiters.
    pub(super) queued: usize,
    /// The number of grants and unanswered acquires with a limit above 1.
    shared: u32,
    /// The number of sticky grants that never expire.
    pub(super) endless: u16,
    /// True if the key has a *turn*: a request, waiting for the next batch, to propose the head of
    /// this queue.
    pub(super) acquire_pending: bool,
}

impl KeyState {
    pub(super) fn grant(&self, token: Token) -> Option<&MirroredGrant> {
        self.grants.iter().find(|held| held.grant.token == token)
    }

    /// Returns the grant that `waiter` would replace. That is the grant under the same claim, which
    /// an earlier attempt of the same call has got.
    pub(super) fn grant_of(&self, waiter: &Waiter) -> Option<&MirroredGrant> {
        self.grants
            .iter()
            .find(|held| held.has_claim(waiter.claim()))
    }

    /// Returns the acquires that have not been proposed, in the order in which they will be served.
    pub(super) fn unproposed(&self) -> impl Iterator<Item = WaiterId> {
        // `Place::Holder` sorts directly after `Place::Proposed`, so this skips the proposed ones.
        let first = (Place::Holder, WaiterId::default());
        self.queue.range(first..).map(|((_, id), _)| *id)
    }

    /// Returns the first acquire that has not been proposed, if it can be proposed now. Later ones
    /// are not considered even if they would fit, so readers cannot starve a writer.
    pub(super) fn next(&self, waiters: &Waiters) -> Option<WaiterId> {
        let first = self.unproposed().next();
        let first = first.filter(|id| !self.awaits_outcome(waiters.get(*id), waiters));
        first.filter(|id| self.has_room(waiters.get(*id), ReleaseProgress::Proposed))
    }

    /// Returns true if `waiter` is a retry that cannot be proposed yet, because it is not known
    /// whether there will be a grant to replace. That is so in three cases:
    ///
    /// - the release of its claim's grant is proposed;
    /// - its claim's grant is [unsettled](MirroredGrant::unsettled);
    /// - an earlier attempt is still in flight.
    fn awaits_outcome(&self, waiter: &Waiter, waiters: &Waiters) -> bool {
        let is_ending =
            |held: &MirroredGrant| held.release == ReleaseProgress::Proposed || held.unsettled > 0;
        waiter.place == Place::Holder
            && (self.grant_of(waiter).is_some_and(is_ending)
                || waiters.proposed_attempt(waiter).is_some())
    }

    /// Returns true if the key will have room for `waiter`. This assumes that all proposed acquires
    /// are granted, and that every grant ends whose release has reached the stage `gone`.
    pub(super) fn has_room(&self, waiter: &Waiter, gone: ReleaseProgress) -> bool {
        let staying = self.others(waiter).filter(|held| held.release < gone);
        // The proposed acquires are those that sort before `Place::Holder`.
        let proposed = self.queue.range(..(Place::Holder, WaiterId::default()));
        let limits = staying.map(MirroredGrant::limit);
        fits(
            waiter.limit(),
            limits.chain(proposed.map(|(_, limit)| *limit)),
        )
    }

    /// Returns true if the current grants leave no room for `waiter`, regardless of any release.
    pub(super) fn blocks(&self, waiter: &Waiter) -> bool {
        !fits(
            waiter.limit(),
            self.others(waiter).map(MirroredGrant::limit),
        )
    }

    /// Returns true if another acquire with this limit takes a further place among the active keys.
    /// That is so if it is shared, and the key already has a shared grant or acquire. The first one
    /// uses the key's own place.
    pub(super) fn needs_place(&self, limit: Limit) -> bool {
        limit != Limit::EXCLUSIVE && self.shared > 0
    }

    /// Returns the grants without the one that `waiter` would replace.
    fn others(&self, waiter: &Waiter) -> impl Iterator<Item = &MirroredGrant> {
        let claim = waiter.claim();
        self.grants
            .iter()
            .filter(move |held| !held.has_claim(claim))
    }

    fn is_idle(&self) -> bool {
        self.grants.is_empty() && self.queue.is_empty() && !self.acquire_pending
    }

    /// Counts a grant or an acquire that was added.
    fn enter(&mut self, limit: Limit, gate: &mut Gate) {
        if self.needs_place(limit) {
            gate.enter();
        }
        self.shared += u32::from(limit != Limit::EXCLUSIVE);
    }

    /// Counts a grant or an acquire that was removed.
    fn leave(&mut self, limit: Limit, gate: &mut Gate) {
        // Decrement first, so that `needs_place` sees the same count as in `enter`. The key's last
        // shared grant or acquire thus returns no place, since it uses the key's own.
        self.shared -= u32::from(limit != Limit::EXCLUSIVE);
        if self.needs_place(limit) {
            gate.leave();
        }
    }
}

/// The states of all keys that have a grant or an acquire.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    /// Never iterate this map: its order is random.
    states: KeyMap<KeyState>,
    /// All grants, by deadline.
    ends: Ends,
    /// The deadlines of the grants whose holders have a run in progress. The leader's clock needs
    /// the earliest, so that an outage does not use up that lease.
    runner_ends: BTreeSet<(Stamp, Token)>,
    /// Counts the places that are taken, and enforces the limit on active keys.
    gate: Gate,
}

impl Keys {
    /// Returns an empty set of keys, with room for `active_keys_max`.
    pub(super) fn new(active_keys_max: usize) -> Self {
        Self {
            states: KeyMap::default(),
            ends: Ends::default(),
            runner_ends: BTreeSet::new(),
            gate: Gate::new(active_keys_max),
        }
    }

    /// Returns true if the limit on active keys currently admits new keys and further shared
    /// acquires.
    pub(super) fn are_admitted(&self) -> bool {
        self.gate.is_open()
    }

    /// Returns the state of `key`, if it has one.
    pub(super) fn get(&self, key: &Key) -> Option<&KeyState> {
        self.states.get(key)
    }

    /// Returns the state of `key`, if it has one.
    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut KeyState> {
        self.states.get_mut(key)
    }

    /// Counts a new grant or acquire of `key`. Returns the key's state, which is created if needed.
    fn enter(&mut self, key: &Key, limit: Limit) -> &mut KeyState {
        let state = match self.states.entry(key.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                self.gate.enter();
                entry.insert(KeyState::default())
            }
        };
        state.enter(limit, &mut self.gate);
        state
    }

    /// Adds an acquire to the queue of its key, and returns the key's state.
    pub(super) fn enqueue(&mut self, id: WaiterId, waiter: &Waiter) -> &mut KeyState {
        let state = self.enter(&waiter.key, waiter.limit());
        state.queue.insert((waiter.position(), id), waiter.limit());
        state
    }

    /// Removes an acquire from its queue, and returns the key's state. The state stays even if it
    /// is now empty, so call [`tidy`](Self::tidy) afterwards.
    pub(super) fn dequeue(&mut self, id: WaiterId, waiter: &Waiter) -> &mut KeyState {
        let state = self.states.get_mut(&waiter.key).expect("it is queued");
        state.queue.remove(&(waiter.position(), id));
        if state.queue.is_empty() {
            // An emptied `BTreeMap` keeps its last node. Free it, or every held key would have one.
            state.queue.clear();
        }
        state.leave(waiter.limit(), &mut self.gate);
        state
    }

    /// Adds a grant to the mirror. Its token must be the highest of `key`, because a key's grants
    /// are kept in order of token.
    pub(super) fn hold(&mut self, key: &Key, held: MirroredGrant) {
        self.ends
            .insert(held.grant, key.clone(), held.tenure.is_some());
        self.runner_ends.extend(held.runner_end());
        self.enter(key, held.limit()).grants.push(held);
    }

    /// Returns the grant of `key` with this token. Change its deadline or its tenure only by
    /// [`amend`](Self::amend).
    pub(super) fn grant_mut(&mut self, key: &Key, token: Token) -> Option<&mut MirroredGrant> {
        let mut grants = self.states.get_mut(key)?.grants.iter_mut();
        grants.find(|held| held.grant.token == token)
    }

    /// Changes the grant of `key` with this token, if there is one, and updates the indexes by
    /// deadline.
    pub(super) fn amend(
        &mut self,
        key: &Key,
        token: Token,
        change: impl FnOnce(&mut MirroredGrant),
    ) {
        if let Some(held) = self.grant_mut(key, token) {
            // `ran` and `runs` are the grant's entries in `runner_ends` before and after the
            // change.
            let (before, ran) = (held.grant, held.runner_end());
            change(held);
            let (after, has_tenure) = (held.grant, held.tenure.is_some());
            let runs = held.runner_end();
            if let Some(end) = ran {
                self.runner_ends.remove(&end);
            }
            self.runner_ends.extend(runs);
            self.ends.remove(before);
            self.ends.insert(after, key.clone(), has_tenure);
        }
    }

    /// Removes and returns the grant of `key` that matches `is_named`.
    pub(super) fn free(
        &mut self,
        key: &Key,
        is_named: impl Fn(&MirroredGrant) -> bool,
    ) -> Option<MirroredGrant> {
        let state = self.states.get_mut(key)?;
        let held = state.grants.remove(is_named)?;
        state.leave(held.limit(), &mut self.gate);
        self.ends.remove(held.grant);
        if let Some(end) = held.runner_end() {
            self.runner_ends.remove(&end);
        }
        Some(held)
    }

    /// Gives a slot to each grant that has none, when the log switches to format version 4. The
    /// grants of a key get 0, 1, 2 and so on in order of token, exactly as in the table.
    pub(super) fn assign_slots(&mut self) {
        // The hash map's order is random, so it must not be iterated. Find the grants by draining a
        // copy of the index by deadline.
        let mut ends = self.ends.clone();
        while let Some((grant, key)) = ends.first() {
            let grants = &mut self.states.get_mut(key).expect("it is held").grants;
            let index = grants.partition_point(|held| held.grant.token < grant.token);
            // A grant that already has a slot keeps it. Otherwise its slot is its index in the
            // list.
            grants[index].slot = grants[index].slot.or(index.try_into().ok());
            ends.remove(grant);
        }
    }

    /// Returns the first grant whose lease has expired at cluster time `now`.
    pub(super) fn first_expired(&self, now: Stamp) -> Option<(Key, Token)> {
        let (grant, key) = self.ends.first()?;
        (grant.deadline <= now).then(|| (key.clone(), grant.token))
    }

    /// Drops the state of `key` if it is idle, and shrinks the map once it is mostly empty.
    pub(super) fn tidy(&mut self, key: &Key) {
        if self.states.get(key).is_some_and(KeyState::is_idle) {
            self.states.remove(key);
            self.gate.leave();
            let capacity = self.states.capacity();
            if capacity > KEYS_KEPT && self.states.len() < capacity / 8 {
                self.states.shrink_to(capacity / 4);
            }
        }
    }

    /// Returns the end of the first lease that ends after `stamp`.
    pub(super) fn first_end_after(&self, stamp: Stamp) -> Option<Stamp> {
        self.ends.first_after(stamp)
    }

    /// Returns the first deadline of a grant that has a run in progress.
    pub(super) fn first_runner_end(&self) -> Option<Stamp> {
        self.runner_ends.first().map(|(deadline, _)| *deadline)
    }

    /// The number of grants.
    pub(super) fn held_count(&self) -> usize {
        self.ends.len()
    }

    /// Returns the number of keys that have a state, and the number of places that they take.
    #[cfg(test)]
    pub(super) fn len(&self) -> (usize, usize) {
        (self.states.len(), self.gate.used())
    }

    /// Returns the capacity of the map of keys.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.states.capacity()
    }
}
