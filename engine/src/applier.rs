//! The lock table of one process of a cluster: applies the log to it, and decides what the
//! coordinator beside it hears. The crate `raft` gives it the entries in the order of the log.
//!
//! # Why no lease ends early
//!
//! Let S be a stamp, and let real(S) be the moment at which the leader of the time read its clock
//! for it. The claim: for any two stamps S1, S2 of one log, S2 behind S1, real(S2) - real(S1) is
//! not less than S2 - S1. Cluster time may stand still, but it never runs ahead of real time. As a
//! grant's deadline is a whole lease after the stamp that it was made under, and the client began
//! to count before that stamp was read, no lease then ends before the client's own count.
//!
//! - *Under one leader* stamps are a base plus monotonic time since the base was taken, read after
//!   the last command is in the batch and handed over in order. The claim is what monotonic means.
//!   During a run, a leader may leave time out, which only lowers later stamps.
//! - *Across leaders* the new base is [`Activation::now`], say S1, plus the time since
//!   [`Activation::moved_at`], when this process applied the last entry with the stamp S1. It
//!   applied it after it was stamped, so moved_at is not before real(S1), and the base is at most
//!   S1 plus the real time since real(S1). A replay after a restart and an installed snapshot count
//!   from when *this process* went through them: later still, so a lease gets longer, never
//!   shorter. For the same reason the clock is read after the entry came, for each entry with the
//!   newest stamp anew: two leaders may give the same stamp, one long after the other.
//! - *Nothing is missing below the base.* It is taken when an `Activate` entry of this very process
//!   is applied, and every batch of the epoch is proposed after that, in the same term. So what is
//!   before such a batch in the log is known when its stamp is read, and stamps do not go back in
//!   the log. (Were the base taken earlier, a later grant could get an older stamp than an entry
//!   before it, and its lease would end early by the difference. The table keeps the greatest stamp
//!   all the same.) Taking the furthest clock ever seen instead would be wrong: a timeline that a
//!   deposed leader went on with alone would end the leases of the newer one early.
//!
//! What remains are the rates at which clocks of different hosts tick (see
//! [`clock`](support::clock)).
//!
//! # Why only the right process acts
//!
//! Every node applies every entry, but a coordinator may act only on entries of the leader epoch
//! that it serves. The log says where that begins: with an `Activate` entry that carries this
//! process's origin (random, so that the same node does not take it for its own after a restart).
//! It says also where the epoch ends for certain: with an `Activate` of another process, or an
//! entry of another term. (A new leader's entries come before its `Activate`, and this process may
//! yet be the one that is deposed.) An installed snapshot ends the epoch as well: what it contains
//! was never seen entry by entry. Other ends, such as a quorum that is not heard any more, are not
//! in the log; the status tells them.

use crate::feed::{Activation, LeaderEpoch};
use crate::lock_table::{Applied, Batch, LockTable, Stamp, TokenFloor};

/// See the module's documentation. All times are the process's monotonic clock, in nanoseconds.
#[derive(Clone, Debug)]
pub struct Applier {
    table: LockTable,
    /// When this process applied the last entry that has the table's cluster time as its stamp.
    moved_at: u64,
    /// The random number of this process.
    origin: u64,
    /// The term and the epoch of the newest activation of all, if it is this process's own.
    own: Option<(u64, LeaderEpoch)>,
}

impl Applier {
    /// The process with the random number `origin` goes on from `table`, which it has at `now`.
    pub fn new(now: u64, origin: u64, table: LockTable) -> Self {
        Self {
            table,
            moved_at: now,
            origin,
            own: None,
        }
    }

    /// The table as it is now.
    pub fn table(&self) -> &LockTable {
        &self.table
    }

    /// See [`LockTable::keep_endings`]. An installed table does not inherit it.
    pub fn keep_endings(&mut self) {
        self.table.keep_endings();
    }

    /// Returns cluster time at `now`, taken to have gone on since this process last saw it move.
    pub fn cluster_time(&self, now: u64) -> Stamp {
        let passed = now.saturating_sub(self.moved_at);
        Stamp(self.table.now().0.saturating_add(passed))
    }

    /// Applies a batch that was proposed in `term` and format `version`, and had come by `now`.
    /// Returns its outcomes, and the epoch that it belongs to if the coordinator is to receive it.
    pub fn apply(
        &mut self,
        now: u64,
        term: u64,
        version: u8,
        batch: &Batch,
    ) -> (Applied, Option<LeaderEpoch>) {
        let applied = self.table.apply_in(version, batch);
        if batch.stamp == self.table.now() {
            self.moved_at = now;
        }
        let own = self.own.filter(|(own_term, _)| *own_term == term);
        (applied, own.map(|(_, epoch)| epoch))
    }

    /// See [`LockTable::switch_to`].
    pub fn switch_to(&mut self, version: u8) {
        self.table.switch_to(version);
    }

    /// Applies a floor that had come by `now`; see [`LockTable::raise`].
    pub fn raise(&mut self, now: u64, floor: TokenFloor) {
        if self.table.raise(floor) {
            // The time since the last stamp would otherwise count as quarantine.
            self.stand_still_until(now);
        }
    }

    /// Leaves the time from the last stamp to `now` out of cluster time, which may always stand
    /// still.
    pub fn stand_still_until(&mut self, now: u64) {
        self.moved_at = now;
    }

    /// Returns the nanoseconds of quarantine that are left at `now`.
    pub fn quarantine_left(&self, now: u64) -> u64 {
        let end = self.table.quarantine_end();
        end.0.saturating_sub(self.cluster_time(now).0)
    }

    /// The process with this origin begins to lead in `term`. Returns the message to the
    /// coordinator if that is this process.
    pub fn activate(
        &mut self,
        term: u64,
        origin: u64,
        epoch: LeaderEpoch,
        active_keys_max: u32,
    ) -> Option<Activation> {
        self.table.fix_active_keys_max(active_keys_max);
        self.own = (origin == self.origin).then_some((term, epoch));
        self.own.map(|_| Activation {
            epoch,
            origin,
            now: self.table.now(),
            moved_at: self.moved_at,
            quarantine_end: self.table.quarantine_end(),
            // Set above at the latest.
            active_keys_max: self.table.active_keys_max().unwrap_or(active_keys_max),
            held: self.table.held(),
        })
    }

    /// Goes on from the table of a snapshot, which came by `now`.
    pub fn install(&mut self, now: u64, table: LockTable) {
        *self = Self::new(now, self.origin, table);
    }
}

#[cfg(test)]
mod tests {
    use support::format_version::VERSION_MAX;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_quarantine_counts_from_its_entry_and_is_in_snapshots() {
        let mut applier = Applier::new(0, 1, LockTable::new(9));
        let floor = TokenFloor {
            token: 7,
            quarantine_seconds: 250,
        };
        applier.raise(1_000 * SECOND, floor);
        applier.raise(1_040 * SECOND, floor);
        assert_eq!(applier.quarantine_left(1_050 * SECOND), 200 * SECOND);

        let snapshot = applier.table().image().encode(VERSION_MAX);
        applier.install(2_000 * SECOND, LockTable::decode(&snapshot).unwrap());
        assert_eq!(applier.quarantine_left(2_000 * SECOND), 250 * SECOND);
    }
}
