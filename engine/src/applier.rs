//! Applies the log to one process's lock table, and decides which outcomes that process's
//! coordinator receives. The crate `raft` passes in the entries in log order.
//!
//! A new leader begins by proposing an `Activate` entry, which starts its leader epoch. The applier
//! also remembers when this process applied the last stamp, so that the process can continue
//! cluster time if it becomes the leader.
//!
//! # Why no lease ends early
//!
//! Let real(S) be the real time at which a leader read its clock to make the stamp S. We show that
//! for any stamp S1 and any later stamp S2 of one log, `real(S2) - real(S1) >= S2 - S1`. In other
//! words, cluster time may stand still, but never runs faster than real time.
//!
//! That is all a lease needs. A grant's deadline is a whole lease after the stamp of its batch, and
//! the client began to count before that stamp was read. So the client's count ends first.
//!
//! - *Under one leader,* a stamp is a base plus the monotonic time since the base was taken. The
//!   clock is read after the batch is complete, and batches are proposed in order, so the
//!   inequality holds. While a run is in progress, the leader may stop cluster time during an
//!   outage, which only lowers later stamps.
//! - *Across leaders,* the new leader starts from the last stamp S1 ([`Activation::now`]), and adds
//!   the time since it applied the last entry with that stamp ([`Activation::moved_at`]). It read
//!   its clock after the entry had arrived, and so after the entry was stamped. So it adds at most
//!   the real time since real(S1). Two leaders may use the same stamp, one long after the other,
//!   which is why only the last such entry counts.
//! - *After a restart or a snapshot,* the count begins when this process replayed the entry or
//!   installed the snapshot. That too is after the entry was stamped, so leases only get longer.
//! - *The base includes every earlier entry.* The base is taken when this process applies its own
//!   `Activate` entry, and every batch of the epoch is proposed after that, in the same term. So
//!   the leader knows all earlier stamps when it makes a new one, and stamps never decrease along
//!   the log. If the base were taken sooner, a grant could get an older stamp than an entry before
//!   it, and its lease would end early by the difference. (As a second defence, the table's clock
//!   never goes back.)
//!
//! A new leader must not continue from the highest cluster time that its process has ever computed.
//! Suppose that node A is cut off while it leads, and its own count reaches 200 s. Its successor B
//! restarts, and grants a lease of 30 s at stamp 150 s. If A then led again and continued from
//! 200 s, that lease would expire at once.
//!
//! The argument assumes that the clocks of different hosts run at the same rate; see
//! [`clock`](support::clock).
//!
//! # Why only the right process acts
//!
//! Every node applies every entry, but a coordinator may act only on the entries of its own leader
//! epoch. That epoch begins at an `Activate` entry with this process's *origin*. The origin is a
//! random number, so a restarted node does not mistake an older entry for its own.
//!
//! The epoch has certainly ended at:
//!
//! - an `Activate` of another process;
//! - an entry of another term, which may come before the new leader's `Activate`, while this
//!   process still believes that it leads;
//! - an installed snapshot, because the coordinator has not seen the entries in it.
//!
//! An epoch can also end for reasons that are not in the log, such as a lost quorum. The
//! coordinator learns of those from the [`Status`](crate::Status).

use crate::feed::{Activation, LeaderEpoch};
use crate::lock_table::{Applied, Batch, LockTable, Stamp, TokenFloor};

/// One process's lock table, and its position in cluster time and in leader epochs. All arguments
/// named `now` are the process's monotonic clock, in nanoseconds.
#[derive(Clone, Debug)]
pub struct Applier {
    table: LockTable,
    /// When this process applied the last entry that has the table's cluster time as its stamp.
    moved_at: u64,
    /// The random number that identifies this process in the log.
    origin: u64,
    /// The term and epoch of the latest activation in the log, if this process proposed it.
    own: Option<(u64, LeaderEpoch)>,
}

impl Applier {
    /// Starts from `table` at `now`, for the process that `origin` identifies.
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

    /// Makes the table collect the grants that each batch ends, for the history; see
    /// [`LockTable::keep_endings`]. Call it again after [`install`](Self::install), which replaces
    /// the table.
    pub fn keep_endings(&mut self) {
        self.table.keep_endings();
    }

    /// Estimates cluster time at `now`: the last stamp, plus the time since it was applied here.
    pub fn cluster_time(&self, now: u64) -> Stamp {
        let passed = now.saturating_sub(self.moved_at);
        Stamp(self.table.now().0.saturating_add(passed))
    }

    /// Applies a batch that was proposed in `term` and written in format `version`. Read `now`
    /// after the entry has arrived.
    ///
    /// Returns the outcomes. If the batch belongs to a leader epoch of this process, also returns
    /// that epoch, whose coordinator should get the outcomes.
    pub fn apply(
        &mut self,
        now: u64,
        term: u64,
        version: u8,
        batch: &Batch,
    ) -> (Applied, Option<LeaderEpoch>) {
        let applied = self.table.apply_in(version, batch);
        // The stamps differ only if the table has ignored the batch's stamp, as too old or too
        // large. Otherwise cluster time counts from this entry, even if it repeats the previous
        // stamp. A later leader may have used that stamp again, and counting from the first use
        // would expire that leader's grants early.
        if batch.stamp == self.table.now() {
            self.moved_at = now;
        }
        // An entry of another term is another leader's, even before that leader's `Activate`.
        let own = self.own.filter(|(own_term, _)| *own_term == term);
        (applied, own.map(|(_, epoch)| epoch))
    }

    /// Applies the log's switch to a format version; see [`LockTable::switch_to`].
    pub fn switch_to(&mut self, version: u8) {
        self.table.switch_to(version);
    }

    /// Applies a token floor that has arrived by `now`; see [`LockTable::raise`].
    pub fn raise(&mut self, now: u64, floor: TokenFloor) {
        if self.table.raise(floor) {
            // The quarantine counts from the table's last stamp, which may be old. Leave out the
            // time since that stamp, or it would shorten the quarantine.
            self.stand_still_until(now);
        }
    }

    /// Leaves the time from the last stamp until `now` out of cluster time. That is always safe,
    /// because it can only make leases longer.
    pub fn stand_still_until(&mut self, now: u64) {
        self.moved_at = now;
    }

    /// Returns the nanoseconds of quarantine that are left at `now`.
    pub fn quarantine_left(&self, now: u64) -> u64 {
        let end = self.table.quarantine_end();
        end.0.saturating_sub(self.cluster_time(now).0)
    }

    /// Applies the `Activate` entry with which the process `origin` begins to lead in `term`. If
    /// that is this process, returns the state from which its coordinator starts.
    ///
    /// `active_keys_max` is the entry's cap on grants. It takes effect only if no earlier entry has
    /// set a cap.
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
            // The cap was set above, so the fallback is never used.
            active_keys_max: self.table.active_keys_max().unwrap_or(active_keys_max),
            held: self.table.held(),
        })
    }

    /// Replaces the table with that of a snapshot, which has arrived by `now`. No further outcomes
    /// go to the coordinator until the next activation.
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
