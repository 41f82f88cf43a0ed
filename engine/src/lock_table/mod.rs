//! The lock table: pure and deterministic. No I/O, no clock, no randomness, no iteration over
//! hash maps: the same entries in give the same state and the same outcomes on every node.
//!
//! # Why the answers are safe
//!
//! - **A key is never held twice.** A grant is only made when the key is not in the map, and a key
//!   leaves the map only by a release that names its current token or when cluster time reaches
//!   its deadline. An old holder's late release names an old token and changes nothing.
//! - **Tokens only grow.** There is one counter for all keys; it is part of the state, goes into
//!   snapshots, and is raised before a grant is handed out. At its end the table grants nothing
//!   any more instead of starting over.
//! - **No lease ends early.** A deadline is `now` plus the lease, `now` is not before the stamp of
//!   the batch that made the grant, and `now` moves only to stamps (never back). So a lease ends
//!   only by a batch that was stamped at least a whole lease later. That stamps never run ahead of
//!   real time is argued in [`applier`](crate::applier).
//! - **No arithmetic wraps.** `now` never passes [`STAMP_MAX`], from which every lease can still
//!   be added. A batch with a greater stamp does not move the clock and gets no grants (its
//!   releases still count), so one mad stamp can neither end all leases nor make one that has no
//!   end in time.
//! - **A cluster that follows a lost one repeats none of its grants,** if it is given a
//!   [`TokenFloor`]: the counter jumps to the floor, and nothing is granted until cluster time has
//!   passed the quarantine. Both are state, so no restart or change of leader shortens it.
//! - **The cap on active keys is state,** set once by the log, never a constant that two versions
//!   could disagree about.
//!
//! What is deliberately missing: waiters, sessions and wall clocks. They belong to the leader
//! alone.

mod command;
mod deadlines;
mod fingerprint;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use wire::{Key, LEASE_SECONDS_MAX, Lease, Token};

pub use command::{
    Applied, Attempt, Batch, Command, Grant, Listed, Listing, Lock, Outcome, Stamp, Summary,
    TokenFloor,
};
pub use snapshot::{Image, format_version};

use command::Held;
use deadlines::Deadlines;
use fingerprint::Fingerprint;

/// The last stamp to which cluster time moves: the longest lease still fits behind it.
pub const STAMP_MAX: Stamp = Stamp(u64::MAX - LEASE_SECONDS_MAX as u64 * 1_000_000_000);

/// The cap on active keys of a new cluster, and of single mode.
pub const ACTIVE_KEYS_MAX: u32 = 65_536;

/// The greatest [`TokenFloor`] that operators may ask for. It leaves as many tokens again below the
/// end of a signed 64-bit column.
pub const TOKEN_FLOOR_MAX: u64 = 1 << 62;

/// The replicated state: every grant, the token counter and the clock.
#[derive(Clone, Debug, Default)]
pub struct LockTable {
    /// Cluster time: the greatest stamp so far.
    now: Stamp,
    /// The token counter: how many grants were ever made, and so the newest token.
    tokens_granted: u64,
    /// Nothing is granted before this stamp.
    quarantine_end: Stamp,
    /// At most this many keys are held at once. Nothing is granted before it is set.
    active_keys_max: Option<u32>,
    /// Every key that is held. Ordered, so that walking it is the same on every node.
    locks: BTreeMap<Key, Held>,
    /// The same locks by the time at which they end.
    deadlines: Deadlines,
    /// Changes with every change of `locks`, the same on every node.
    fingerprint: Fingerprint,
}

impl LockTable {
    /// An empty table for at most `active_keys_max` held keys. The default table has no cap yet
    /// and grants nothing until [`fix_active_keys_max`](Self::fix_active_keys_max).
    pub fn new(active_keys_max: u32) -> Self {
        Self {
            active_keys_max: Some(active_keys_max),
            ..Self::default()
        }
    }

    /// Sets the cap on active keys, once: a table that has one keeps it.
    pub fn fix_active_keys_max(&mut self, active_keys_max: u32) {
        self.active_keys_max.get_or_insert(active_keys_max);
    }

    /// Moves the token counter up to the floor and begins the quarantine. Returns false, and
    /// changes nothing, if the counter is there already: a floor takes effect once.
    pub fn raise(&mut self, floor: TokenFloor) -> bool {
        if floor.token <= self.tokens_granted {
            return false;
        }
        self.tokens_granted = floor.token;
        let nanos = u64::from(floor.quarantine_seconds) * 1_000_000_000;
        let end = Stamp(self.now.0.saturating_add(nanos));
        self.quarantine_end = self.quarantine_end.max(end);
        true
    }

    /// The stamp before which nothing is granted.
    pub fn quarantine_end(&self) -> Stamp {
        self.quarantine_end
    }

    /// Moves the clock to the batch's stamp, ends every lock that is due, then carries out the
    /// commands in order.
    pub fn apply(&mut self, batch: &Batch) -> Applied {
        let dated = batch.stamp <= STAMP_MAX;
        if dated {
            self.now = self.now.max(batch.stamp);
        }
        let ended = self.end_due();
        let outcomes = batch
            .commands
            .iter()
            .map(|command| self.carry_out(command, dated))
            .collect();
        self.deadlines.tidy(
            |key, token| is_live(&self.locks, key, token),
            self.locks.len(),
        );
        Applied {
            origin: batch.origin,
            sequence: batch.sequence,
            now: self.now,
            ended,
            outcomes,
        }
    }

    /// Cluster time: the greatest stamp so far.
    pub fn now(&self) -> Stamp {
        self.now
    }

    /// How many grants were ever made, which is also the newest token.
    pub fn tokens_granted(&self) -> u64 {
        self.tokens_granted
    }

    /// How many keys are held.
    pub fn active_keys(&self) -> usize {
        self.locks.len()
    }

    /// The cap on active keys; `None` before it is set, when nothing is granted.
    pub fn active_keys_max(&self) -> Option<u32> {
        self.active_keys_max
    }

    /// When the next lock ends by itself, if any is held.
    pub fn next_deadline(&self) -> Option<Stamp> {
        self.deadlines.next()
    }

    /// Every lock that is held, in order of token.
    pub fn held(&self) -> Vec<Lock> {
        let lock = |(key, held): (&Key, &Held)| Lock {
            key: key.clone(),
            grant: held.grant,
        };
        let mut locks: Vec<Lock> = self.locks.iter().map(lock).collect();
        locks.sort_unstable_by_key(|lock| lock.grant.token);
        locks
    }

    /// The first `count_max` held locks whose keys begin with `prefix`, in order of key. Costs what
    /// it gives, however many locks there are. `now` is what to say for cluster time.
    pub fn list(&self, prefix: &str, count_max: usize, now: Stamp) -> Listing {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let mut matching = self
            .locks
            .range::<str, _>(from)
            .take_while(|(key, _)| key.as_str().starts_with(prefix));
        let listed = |(key, held): (&Key, &Held)| Listed {
            lock: Lock {
                key: key.clone(),
                grant: held.grant,
            },
            lease: held.lease,
        };
        let locks = matching.by_ref().take(count_max).map(listed).collect();
        let more = matching.next().is_some();
        Listing { now, locks, more }
    }

    /// A number that is the same on two nodes that applied the same, and almost surely another
    /// when their states differ. It finds a replica that went astray by a defect; it is no
    /// protection against a client that chooses keys. Costs the same however many locks there are.
    pub fn state_hash(&self) -> u64 {
        self.fingerprint.of_state(
            self.now,
            self.tokens_granted,
            self.quarantine_end,
            self.active_keys_max,
        )
    }

    /// The table in numbers.
    pub fn summary(&self) -> Summary {
        Summary {
            now: self.now,
            active_keys: self.active_keys(),
            tokens_granted: self.tokens_granted,
            state_hash: self.state_hash(),
        }
    }

    /// Ends every lock whose deadline cluster time has reached, in order of (deadline, token).
    fn end_due(&mut self) -> Vec<Lock> {
        let mut ended = Vec::new();
        while let Some((key, token)) = self.deadlines.pop_due(self.now) {
            // The entry is stale if the lock was released since, or granted again.
            if is_live(&self.locks, &key, token) {
                let grant = self.end(&key).expect("the key was just found to be held");
                ended.push(Lock { key, grant });
            }
        }
        ended
    }

    /// One command. `dated`: the batch's stamp is one that leases can be counted from.
    fn carry_out(&mut self, command: &Command, dated: bool) -> Outcome {
        match command {
            Command::Acquire { key, lease } => Outcome::Acquired(self.attempt(key, *lease, dated)),
            Command::Release { key, token, next } => {
                let current = is_current(&self.locks, key, *token);
                if current {
                    self.end(key);
                }
                let next = next.map(|lease| self.attempt(key, lease, dated));
                if current {
                    Outcome::Released { next }
                } else {
                    Outcome::NotCurrent { next }
                }
            }
        }
    }

    /// Grants `key` if it is free, there is room for it, and there is a token and a time to give.
    fn attempt(&mut self, key: &Key, lease: Lease, dated: bool) -> Attempt {
        let active_keys = self.locks.len();
        let vacant = match self.locks.entry(key.clone()) {
            Entry::Occupied(held) => return Attempt::Held(held.get().grant),
            Entry::Vacant(vacant) => vacant,
        };
        if self.now < self.quarantine_end {
            return Attempt::Quarantined;
        }
        if self
            .active_keys_max
            .is_none_or(|max| active_keys >= max as usize)
        {
            return Attempt::KeysFull;
        }
        let Some(token) = self.tokens_granted.checked_add(1).filter(|_| dated) else {
            return Attempt::TokensExhausted;
        };
        self.tokens_granted = token;
        let deadline = self
            .now
            .0
            .checked_add(lease.nanos())
            .expect("now is at most STAMP_MAX, made for this");
        let grant = Grant {
            token: Token::new(token),
            deadline: Stamp(deadline),
        };
        let held = Held { grant, lease };
        self.fingerprint.add(key, &held);
        self.deadlines.push(grant, key.clone());
        vacant.insert(held);
        Attempt::Granted(grant)
    }

    /// Frees `key`; what it was held under, if it was. Its heap entry stays behind as a stale one.
    fn end(&mut self, key: &Key) -> Option<Grant> {
        let held = self.locks.remove(key)?;
        self.fingerprint.remove(key, &held);
        Some(held.grant)
    }
}

/// Returns true if a deadline of `token` belongs to the grant that `key` is held under.
fn is_live(locks: &BTreeMap<Key, Held>, key: &Key, token: Token) -> bool {
    is_current(locks, key, token)
}

/// Returns true if `key` is held under just this token.
fn is_current(locks: &BTreeMap<Key, Held>, key: &Key, token: Token) -> bool {
    locks.get(key).is_some_and(|held| held.grant.token == token)
}
