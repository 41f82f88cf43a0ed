//! The lock table: the replicated state machine. It does no I/O, reads no clock, uses no randomness
//! and iterates no hash map. So the same log gives the same state and the same outcomes on every
//! node.
//!
//! # Why the answers are safe
//!
//! - **A key never has more holders than any of them accepts.** A grant is only made when it fits
//!   beside the others. It ends only by a command that names its token, its claim or its holder
//!   name, or when cluster time reaches its deadline. An old holder's late release names an old
//!   token and changes nothing.
//! - **A retried acquire gets a new token.** If its claim already holds the key, the new grant
//!   *replaces* the old one. A release of the old token may still be in flight, and then frees
//!   nothing. Only a higher attempt number replaces a grant, so a delayed first attempt cannot end
//!   the grant that the retry got.
//! - **A renewal revives nothing and shortens nothing.** Leases expire before the commands of a
//!   batch run, and a deadline only moves forward. A renewal must name the claim as well as the
//!   token, because tokens can be guessed, and single mode reuses them after a restart.
//! - **Tokens only grow.** There is one counter for all keys. It is part of the state, goes into
//!   snapshots, and is raised before each grant. When it is exhausted, the table stops granting
//!   instead of starting over.
//! - **No lease ends early.** A deadline is `now` plus the lease. `now` is at least the stamp of
//!   the batch that made the grant, and only stamps move it, always forward. So a lease expires
//!   only in a batch that was stamped at least a whole lease later. [`applier`](crate::applier)
//!   shows that stamps never run ahead of real time.
//! - **No arithmetic wraps.** `now` never passes [`STAMP_MAX`], which leaves room to add the
//!   longest lease without overflow. If a batch has a greater stamp, the clock stays where it is,
//!   so that one bad stamp cannot expire all leases. Such a batch can still release grants. It
//!   cannot make or extend any, so it creates no lease that never expires.
//! - **A cluster that replaces a lost one repeats none of its grants,** if it is given a
//!   [`TokenFloor`]. The token counter then jumps to the floor. Nothing is granted during the
//!   *quarantine*, in which the lost cluster's leases expire. Both are part of the state, so no
//!   restart or change of leader shortens the quarantine. Grants from a backup lose their claims,
//!   so that they cannot be renewed: the lost cluster may have given their keys to other clients.
//! - **The cap on grants is part of the state,** and the log sets it once. If it were a constant,
//!   two versions of the server could disagree about it, and give different outcomes. The code
//!   calls it the cap on *active keys*, but a shared key counts once for each holder.
//! - **All nodes start to keep slots and jobs at the same log entry,** the *switch* to format
//!   version 4. Before the switch, the state and its hash are the same as in builds that have
//!   neither slots nor jobs. After it, the table keeps both whatever the format of an entry. For
//!   example, a new leader may still write an acquire in version 3, and its grant gets a slot too.
//!   The switch to version 5 works in the same way, and starts the ordering of a job's runs.
//!
//! Further rules are in `slots`, `sticky`, `runs`, `jobs` and `ordering`.
//!
//! The table knows no waiters or sessions, which exist only on the leader. It sees wall times only
//! as data in the steps of runs.
//!
//! It knows an identity only by its name, and not its rights or limits. So a command carries its
//! identity's *maximum hold*, the longest time for which that identity may keep a key, renewals
//! included.

mod applicant;
mod census;
mod command;
mod endings;
mod ends;
mod fingerprint;
mod grants;
mod job;
mod job_table;
mod jobs;
mod key_table;
mod ordering;
mod places;
mod run_details;
mod run_extras;
mod runs;
mod slots;
mod snapshot;
mod sticky;
mod tenure;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use support::format_version::VERSION_MAX;
use support::format_version::{JOBS, ORDERED_RUNS};
use wire::{Claim, Key, LEASE_SECONDS_MAX, Lease, Limit, Token};

pub use applicant::Applicant;
pub(crate) use applicant::fits;
pub use census::{Census, JobCrowd, PlaceUser};
pub use command::{
    Applied, Attempt, Batch, Change, Command, Grant, Listed, Listing, Lock, Outcome, Stamp,
    Summary, TokenFloor,
};
pub use endings::{End, Ending};
pub(crate) use fingerprint::{chain, text_hash};
pub use job::{Job, JobListing, JobRun, JobState, ListedJob, Success};
pub use job_table::JOBS_MAX;
pub use ordering::{AHEAD_SECONDS_MAX, Failure};
pub use places::PLACES_MAX;
pub use run_details::{Due, DueChange, RunDetails, Verdict, WallTime};
pub use run_extras::{RunExtras, Tick};
pub use slots::Slot;
pub use snapshot::{Image, format_version};
pub use tenure::{Refusal, RunCommand, StickCommand, Sticky, Tenure};

use command::Held;
use endings::Endings;
pub(crate) use ends::Ends;
use grants::Grants;
use job_table::JobTable;

/// The maximum of cluster time. The longest lease can still be added to it without overflow.
pub const STAMP_MAX: Stamp = Stamp(u64::MAX - LEASE_SECONDS_MAX as u64 * 1_000_000_000);

/// The cap on active keys of a new cluster, and of single mode.
pub const ACTIVE_KEYS_MAX: u32 = 65_536;

/// The greatest [`TokenFloor`] that operators may ask for. Applications often store tokens in a
/// signed 64-bit database column. This is half of its positive range, which leaves the other half
/// for new tokens.
pub const TOKEN_FLOOR_MAX: u64 = 1 << 62;

/// The replicated state: every grant, the token counter and the clock.
#[derive(Clone, Debug, Default)]
pub struct LockTable {
    /// Cluster time: the greatest stamp so far.
    now: Stamp,
    /// The token counter: the highest token so far, or the token floor.
    tokens_granted: u64,
    /// Nothing is granted before this stamp.
    quarantine_end: Stamp,
    /// There are at most this many grants at once. Nothing is granted before it is set.
    active_keys_max: Option<u32>,
    grants: Grants,
    /// `None` before the switch to format version 4.
    jobs: Option<JobTable>,
    /// The grants that the latest batch ended, for the history. They are not replicated state.
    endings: Endings,
}

impl LockTable {
    /// Returns an empty table for at most `active_keys_max` grants. The cap of
    /// `LockTable::default()`, in contrast, is not set yet. Such a table grants nothing until
    /// [`fix_active_keys_max`](Self::fix_active_keys_max) is called.
    pub fn new(active_keys_max: u32) -> Self {
        Self {
            active_keys_max: Some(active_keys_max),
            ..Self::default()
        }
    }

    /// Sets the cap on active keys, unless the table already has one.
    pub fn fix_active_keys_max(&mut self, active_keys_max: u32) {
        self.active_keys_max.get_or_insert(active_keys_max);
    }

    /// Applies the switch to a format version. Applying it again changes nothing.
    pub fn switch_to(&mut self, version: u8) {
        if version >= JOBS && !self.has_switched() {
            self.jobs = Some(JobTable::default());
            self.grants.assign_slots();
        }
        if let Some(jobs) = self.jobs.as_mut().filter(|_| version >= ORDERED_RUNS) {
            jobs.order();
        }
    }

    /// Returns true after the switch to format version 4.
    fn has_switched(&self) -> bool {
        self.jobs.is_some()
    }

    /// Raises the token counter to the floor, and begins the quarantine. Returns false and changes
    /// nothing if the counter has already reached the floor, so a floor takes effect only once.
    pub fn raise(&mut self, floor: TokenFloor) -> bool {
        if floor.token <= self.tokens_granted {
            return false;
        }
        self.tokens_granted = floor.token;
        let nanos = u64::from(floor.quarantine_seconds) * 1_000_000_000;
        let end = Stamp(self.now.0.saturating_add(nanos));
        self.quarantine_end = self.quarantine_end.max(end);
        // The lost cluster may have granted these keys again, so their grants must not be renewed.
        self.forget_claims();
        true
    }

    /// Removes the claim of every grant, so that it can no longer be renewed or replaced.
    pub fn forget_claims(&mut self) {
        self.grants.forget_claims();
    }

    /// The stamp before which nothing is granted.
    pub fn quarantine_end(&self) -> Stamp {
        self.quarantine_end
    }

    /// Moves the clock to the batch's stamp, expires the leases that are due, and then runs the
    /// commands in order, by the rules of the newest format version.
    pub fn apply(&mut self, batch: &Batch) -> Applied {
        self.apply_in(VERSION_MAX, batch)
    }

    /// As [`apply`](Self::apply), but by the rules of the log entry's format `version`, so that
    /// every build gets the same result. The entry implies the switch to that version.
    pub fn apply_in(&mut self, version: u8, batch: &Batch) -> Applied {
        self.switch_to(version);
        // A stamp beyond `STAMP_MAX` does not move the clock, because adding a lease to it could
        // overflow. No lease can be counted from such a batch, so with `dated` false the commands
        // make and extend no grants.
        let dated = batch.stamp <= STAMP_MAX;
        if dated {
            self.now = self.now.max(batch.stamp);
        }
        // Expire leases first, so that a late renewal cannot revive an expired grant.
        let ended = self.end_due();
        self.endings.clear();
        let outcomes = batch
            .commands
            .iter()
            .map(|command| self.carry_out(command, version, dated))
            .collect();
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

    /// Returns the token counter: the highest token so far, or the token floor.
    pub fn tokens_granted(&self) -> u64 {
        self.tokens_granted
    }

    /// Returns the number of grants, not of distinct keys: a shared key counts once for each
    /// holder.
    pub fn active_keys(&self) -> usize {
        self.grants.len()
    }

    /// Returns true if any run is in progress.
    pub fn has_runner(&self) -> bool {
        self.grants.runners() > 0
    }

    /// The cap on active keys; `None` before it is set, when nothing is granted.
    pub fn active_keys_max(&self) -> Option<u32> {
        self.active_keys_max
    }

    /// Returns the earliest deadline, if there is any grant. It is [`Stamp::NEVER`] if no grant has
    /// an end.
    pub fn next_deadline(&self) -> Option<Stamp> {
        self.grants.first_to_end().map(|(grant, _)| grant.deadline)
    }

    /// Every lock that is held, in order of token.
    pub fn held(&self) -> Vec<Lock> {
        let all = self.grants.with_prefix("");
        let mut locks: Vec<Lock> = all.map(|(key, held)| held.lock(key)).collect();
        locks.sort_unstable_by_key(|lock| lock.grant.token);
        locks
    }

    /// Lists the first `count_max` grants whose keys begin with `prefix`, in order of key. The cost
    /// depends on the size of the result, not of the table. `now` is only copied into the listing.
    pub fn list(&self, prefix: &str, count_max: usize, now: Stamp) -> Listing {
        self.list_with(prefix, count_max, now, true)
    }

    /// As [`list`](Self::list), but optionally without the records. Each skipped record still costs
    /// a lookup.
    pub fn list_with(
        &self,
        prefix: &str,
        count_max: usize,
        now: Stamp,
        with_records: bool,
    ) -> Listing {
        let matching = self.grants.with_prefix(prefix);
        let mut matching = matching.filter(|(_, held)| with_records || !held.is_record());
        let listed = |(key, held): (&Key, &Held)| Listed {
            lock: held.lock(key),
            lease: held.lease,
        };
        let locks = matching.by_ref().take(count_max).map(listed).collect();
        let more = matching.next().is_some();
        Listing { now, locks, more }
    }

    /// Returns a hash of the whole state, in constant time. It is equal on nodes that have applied
    /// the same entries, and almost certainly differs if their states do. It detects a replica that
    /// has diverged through a bug, but is no defence against a client that crafts its keys.
    pub fn state_hash(&self) -> u64 {
        let hash = self.grants.fingerprint().of_state(
            self.now,
            self.tokens_granted,
            self.quarantine_end,
            self.active_keys_max,
        );
        self.jobs.iter().map(JobTable::hash).fold(hash, chain)
    }

    /// Returns the table's counters and hash.
    pub fn summary(&self) -> Summary {
        Summary {
            now: self.now,
            active_keys: self.active_keys(),
            // Despite its name, this field counts records and reservations too.
            sticky_grants: self.grants.tenures(),
            records: self.grants.records(),
            tokens_granted: self.tokens_granted,
            state_hash: self.state_hash(),
        }
    }

    /// Keeps the [`endings`](Self::endings) of each batch from now on.
    pub fn keep_endings(&mut self) {
        self.endings.keep();
    }

    /// Returns the grants that the commands of the latest batch ended, if they are kept.
    pub fn endings(&self) -> &[Ending] {
        self.endings.all()
    }

    /// Ends the grant of `key` that matches `is_named`, if there is one, and returns its token.
    fn end(&mut self, key: &Key, end: End, is_named: impl Fn(&Held) -> bool) -> Option<Token> {
        let held = self.grants.remove(key, is_named);
        let token = held.as_ref().map(|held| held.grant.token);
        self.endings.note(key, held, end);
        token
    }

    /// Ends every lock whose deadline cluster time has reached, in order of (deadline, token).
    fn end_due(&mut self) -> Vec<Lock> {
        let mut ended = Vec::new();
        while let Some((Grant { token, deadline }, key)) = self.grants.first_to_end()
            && deadline <= self.now
        {
            let key = key.clone();
            let held = self.grants.remove(&key, |held| held.grant.token == token);
            ended.push(held.expect("only a current grant is due").lock(&key));
        }
        ended
    }

    /// Runs one command. `dated` is false if the batch's stamp is beyond [`STAMP_MAX`]. No lease
    /// can be counted from such a batch, so it may end grants, but not make or extend any.
    fn carry_out(&mut self, command: &Command, version: u8, dated: bool) -> Outcome {
        match command {
            Command::Acquire { key, lease } => {
                Outcome::Acquired(self.attempt(key, *lease, &Applicant::unrecorded(), None, dated))
            }
            Command::Release { key, token, next } => {
                let ended = self.end(key, End::Released, |held| held.grant.token == *token);
                // Only entries from older versions of the server have `next`. They put the next
                // waiter's acquire into this command.
                let next = next
                    .map(|lease| self.attempt(key, lease, &Applicant::unrecorded(), None, dated));
                match ended {
                    Some(_) => Outcome::Released { next },
                    None => Outcome::NotCurrent { next },
                }
            }
            Command::AcquireAs {
                key,
                lease,
                applicant,
                hold_seconds_max,
            } => {
                let attempt = self.attempt(key, *lease, applicant, *hold_seconds_max, dated);
                let slot = match attempt {
                    // An exclusive grant always has slot 0, which saves the lookup.
                    Attempt::Granted(_) if applicant.limit == Limit::EXCLUSIVE => {
                        self.has_switched().then_some(0)
                    }
                    // The new grant has the highest token, so it is the last of its key.
                    Attempt::Granted(_) => self.grants.of(key).last().and_then(|held| held.slot),
                    _ => None,
                };
                Outcome::AcquiredAs(attempt, Arc::clone(applicant), slot)
            }
            Command::Renew {
                key,
                token,
                claim,
                lease,
                hold_seconds_max,
            } => {
                let renewed =
                    dated.then(|| self.renew(key, *token, *claim, *lease, *hold_seconds_max));
                Outcome::Renewed(renewed.flatten())
            }
            Command::Withdraw { key, token, claim } => {
                // With a token, this is how a client releases its lock. Without one, it cancels an
                // acquire. Only the history tells the two apart.
                let end = token.map_or(End::Withdrawn, |_| End::Released);
                Outcome::Withdrawn(self.end(key, end, |held| {
                    held.claim() == Some(*claim)
                        && token.is_none_or(|token| held.grant.token == token)
                }))
            }
            Command::Force { key, token } => {
                match self.end(key, End::Forced, |held| held.grant.token == *token) {
                    Some(_) => Outcome::Released { next: None },
                    None => Outcome::NotCurrent { next: None },
                }
            }
            // Releases a sticky grant by its holder name. It shares the outcome of a withdrawal:
            // the token of the grant that ended, if any.
            Command::Unstick { key, token, holder } => {
                Outcome::Withdrawn(self.unstick(key, *token, &holder.0, &holder.1))
            }
            Command::Stick(_)
            | Command::Run(_)
            | Command::RunWith(..)
            | Command::RunWithExtras(..)
                if !dated =>
            {
                // These commands could set a deadline, so they must be refused. There is no refusal
                // for a bad stamp, so they get the one for a grant that is not current.
                Outcome::Changed(Err(Refusal::Ended))
            }
            Command::Stick(stick) => Outcome::Changed(self.stick(stick, version).map(Box::new)),
            Command::Run(_) | Command::RunWith(..) | Command::RunWithExtras(..) => {
                let (run, details, extras) = command.step().expect("it is a step");
                Outcome::Changed(self.run(run, details, extras, version).map(Box::new))
            }
            Command::Retire { key } => {
                Outcome::Retired(self.jobs.as_mut().is_some_and(|jobs| jobs.retire(key)))
            }
        }
    }

    /// Applies an acquire. Grants `key` to `applicant` if it fits beside the holders, the table has
    /// room, and a token is left. A refusal changes nothing, so a grant that was to be replaced
    /// stays.
    fn attempt(
        &mut self,
        key: &Key,
        lease: Lease,
        applicant: &Arc<Applicant>,
        hold_seconds_max: Option<u32>,
        dated: bool,
    ) -> Attempt {
        let claim = applicant.claim;
        let is_own = |held: &Held| claim.is_some() && held.claim() == claim;
        let holders = self.grants.of(key);
        let replaced = holders.iter().find(|held| is_own(held));
        // A delayed request must not replace the grant of a later attempt. And a holder that has
        // reached its maximum hold must not get a new lease by retrying.
        if let Some(replaced) = replaced {
            if applicant.attempt <= replaced.applicant.attempt {
                return Attempt::Repeated;
            }
            if self.now >= hold_end(replaced.since, hold_seconds_max) {
                return Attempt::HeldTooLong;
            }
        }
        let others = holders.iter().filter(|held| !is_own(held));
        if !fits(applicant.limit, others.clone().map(Held::limit)) {
            // An acquire always fits on a free key, so there is a holder. Report the oldest.
            return Attempt::Held(holders[0].grant);
        }
        if self.now < self.quarantine_end {
            return Attempt::Quarantined;
        }
        // A replacement adds no grant, so it succeeds even in a full table.
        let kept = self.grants.len() - usize::from(replaced.is_some());
        if self.active_keys_max.is_none_or(|max| kept >= max as usize) {
            return Attempt::KeysFull;
        }
        // Refuse if no token is left, or if the batch's stamp is beyond `STAMP_MAX` (`dated` is
        // false). There is no separate outcome for a bad stamp, so both get `TokensExhausted`.
        let Some(token) = self.tokens_granted.checked_add(1).filter(|_| dated) else {
            return Attempt::TokensExhausted;
        };
        self.tokens_granted = token;
        // A replacement keeps the start of the hold, from which the maximum hold counts.
        let since = replaced.map_or(self.now, |held| held.since);
        let slot = self.has_switched().then(|| {
            let taken = others.filter_map(|held| held.slot);
            slots::choose(applicant.limit, replaced.and_then(|held| held.slot), taken)
        });
        if replaced.is_some() {
            self.end(key, End::Replaced, is_own);
        }
        let grant = Grant {
            token: Token::new(token),
            // Unlike a renewal, an acquire is never cut to the maximum hold, because its client
            // counts on the whole lease. The leader does not propose one whose lease would pass
            // that maximum.
            deadline: self.end_of(lease),
        };
        let held = Held {
            grant,
            lease,
            since,
            applicant: Arc::clone(applicant),
            tenure: None,
            slot,
        };
        self.grants.insert(key, held);
        Attempt::Granted(grant)
    }

    /// Extends a grant, at most to the end of its maximum hold. Returns its deadline, or `None` if
    /// it is not current.
    fn renew(
        &mut self,
        key: &Key,
        token: Token,
        claim: Claim,
        lease: Lease,
        hold_seconds_max: Option<u32>,
    ) -> Option<Stamp> {
        let wanted = self.end_of(lease);
        let is_named = |held: &Held| held.grant.token == token && held.claim() == Some(claim);
        self.grants.change(key, is_named, |held| {
            let deadline = wanted.min(hold_end(held.since, hold_seconds_max));
            // Never shorten a lease: the holder may still count on the earlier reply.
            if deadline > held.grant.deadline {
                (held.grant.deadline, held.lease) = (deadline, lease);
            }
            held.grant.deadline
        })
    }

    /// Returns the end of a lease that begins now. The sum cannot overflow, because `now` is at
    /// most [`STAMP_MAX`], which leaves room for the longest lease.
    fn end_of(&self, lease: Lease) -> Stamp {
        let end = self.now.0.checked_add(lease.nanos());
        Stamp(end.expect("now is at most STAMP_MAX, made for this"))
    }
}

/// Returns `since` plus `hold_seconds_max`: the stamp at which a holder that got its key at `since`
/// reaches its maximum hold. Without a maximum, that is [`Stamp::NEVER`].
pub(crate) fn hold_end(since: Stamp, hold_seconds_max: Option<u32>) -> Stamp {
    let nanos = hold_seconds_max.map_or(u64::MAX, |seconds| u64::from(seconds) * 1_000_000_000);
    Stamp(since.0.saturating_add(nanos))
}
