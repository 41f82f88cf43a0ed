//! The facts that a node's *history* receives. The history is the log of past grants and runs that
//! operators can read. It is kept outside this crate, by an implementation of [`Recorder`].
//!
//! Recording cannot affect the lock table. A [`Recorder`] is called after a batch was applied, can
//! only read what it is given, and returns nothing.

use std::fmt::Debug;

use wire::{Key, Token};

use crate::lock_table::{
    Applied, Batch, Change, Command, Lock, Outcome, RunCommand, RunExtras, Stamp, hold_end,
};
pub use crate::lock_table::{End, Ending};

/// The time that an acquire spent in a queue. Only the leader knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waited {
    /// The lock's name.
    pub key: Key,
    /// The time from the arrival of this attempt to its reply, in nanoseconds.
    pub nanos: u64,
    /// The time that the whole call has waited, in nanoseconds. A call that is retried has several
    /// attempts, and this counts from the arrival of the first one that queued. Each earlier
    /// attempt has already been reported with a `Waited` of its own.
    pub call_nanos: u64,
    /// The token of its grant. `None` if it got none, because it timed out, was withdrawn or
    /// refused, or was superseded by a retry.
    pub token: Option<Token>,
}

/// How soon after its commit a node applies a batch. This tells the history whether the present
/// time is a good estimate of when the batch happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// The batch was in the log when the process started, so an earlier process may have applied
    /// and recorded it.
    Replayed,
    /// The node is catching up, so the commit may be long ago.
    Late,
    /// The node follows the leader closely.
    Following,
    /// This process has just proposed it.
    Own,
}

/// A batch that was applied, and all that it caused.
#[derive(Clone, Copy, Debug)]
pub struct AppliedBatch<'a> {
    /// When this node applied it.
    pub timing: Timing,
    /// True if a run was in progress before this batch. If so, the stamps may understate the real
    /// time since the previous batch. For example, the leader stops cluster time in an outage to
    /// save the runner's lease, so an outage of 60 s may show as only 10 s.
    pub had_runner: bool,
    /// The batch.
    pub batch: &'a Batch,
    /// The batch's outcomes, and the leases that expired before its first command.
    pub applied: &'a Applied,
    /// The grants that the batch's commands ended, in order.
    pub endings: &'a [Ending],
}

impl AppliedBatch<'_> {
    /// Returns the steps of runs that were not refused, with their effects.
    pub fn steps(&self) -> impl Iterator<Item = (&RunCommand, &RunExtras, &Change)> {
        let results = self.batch.commands.iter().zip(&self.applied.outcomes);
        results.filter_map(|(command, outcome)| match (command.step()?, outcome) {
            ((run, _, extras), Outcome::Changed(Ok(change))) => Some((run, extras, &**change)),
            _ => None,
        })
    }

    /// Returns the token and deadline of each grant that this batch has extended to the end of its
    /// *maximum hold*, the longest time for which its identity may keep a key.
    ///
    /// When such a grant expires, the history should give the maximum hold as the cause. The table
    /// does not store the maximum, so the expiry alone does not show it.
    pub fn capped(&self) -> impl Iterator<Item = (Token, Stamp)> {
        let results = self.batch.commands.iter().zip(&self.applied.outcomes);
        results.filter_map(|result| match result {
            (Command::Renew { token, lease, .. }, Outcome::Renewed(Some(deadline))) => {
                // Only the maximum hold makes a renewal end sooner than the client asked for.
                let wanted = self.applied.now.0.saturating_add(lease.nanos());
                (deadline.0 < wanted).then_some((*token, *deadline))
            }
            (Command::Stick(stick), Outcome::Changed(Ok(change))) => {
                let Lock { grant, since, .. } = change.sticky.as_ref()?;
                // A sticky grant was capped if its deadline is exactly the end of the maximum hold.
                // Without a maximum hold nothing is capped, and the `?` skips the grant.
                let end = hold_end(*since, Some(stick.hold_seconds_max?));
                (grant.deadline == end).then_some((grant.token, end))
            }
            _ => None,
        })
    }
}

/// Observes a lock table. It is called between batches, so it must be quick and must not block.
///
/// `now` is the process's monotonic clock, in nanoseconds.
pub trait Recorder: Debug + Send + Sync {
    /// Receives each batch, in log order.
    fn applied(&self, now: u64, batch: AppliedBatch<'_>);

    /// Reports that a snapshot with cluster time `stamp` has replaced the table. The batches
    /// between the last one and the snapshot never arrive.
    fn skipped_to(&self, now: u64, stamp: Stamp);
}
