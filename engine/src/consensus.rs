//! The interface between the coordinator and whatever puts its batches in order: the Raft log of a
//! cluster, or a [single node](crate::single).
//!
//! The code above this interface does not know which of the two it uses.
//!
//! Results come back on two channels. The *feed* delivers the outcomes of batches in log order. The
//! *status* reports who leads, and which leader epochs are *revoked*, that is, have ended.

use crate::feed::{Feed, LeaderEpoch, Status};
use crate::lock_table::{Batch, Census, JobListing, Listing, Summary};

/// Applies batches in one order, and reports their outcomes. One task owns it, and waits in
/// [`news`](Self::news). No other method blocks.
///
/// All times are the process's monotonic clock, in nanoseconds.
pub trait Consensus: Send + 'static {
    /// Proposes `batch` as part of `epoch`. The outcomes arrive through the [`feed`](Self::feed).
    /// If the batch is lost, the [`status`](Self::status) revokes `epoch` instead.
    fn propose(&mut self, epoch: LeaderEpoch, batch: Batch);

    /// Revokes the current epoch if the last contact with a quorum is too old at `now`, as after a
    /// pause of this process. The next call of [`status`](Self::status) shows the result.
    fn expire(&mut self, now: u64);

    /// Takes the next message of the feed, if there is one.
    fn feed(&mut self) -> Option<Feed>;

    /// Returns the status if it has changed since the last call. The first call always returns it.
    fn status(&mut self) -> Option<Status>;

    /// Waits until [`feed`](Self::feed) or [`status`](Self::status) may have something new. It is
    /// cancel safe: dropping the future loses nothing.
    fn news(&mut self) -> impl Future<Output = ()> + Send;

    /// Lists the first `count_max` held locks whose keys begin with `prefix`, in order of key. The
    /// records of runs are included only if `with_records` is true. Returns `None` when consensus
    /// has stopped.
    fn list(
        &self,
        now: u64,
        prefix: String,
        count_max: usize,
        with_records: bool,
    ) -> impl Future<Output = Option<Listing>> + Send + 'static;

    /// Lists the jobs whose keys begin with `prefix`. Returns `None` when consensus has stopped.
    fn jobs(
        &self,
        now: u64,
        prefix: String,
    ) -> impl Future<Output = Option<JobListing>> + Send + 'static;

    /// Reports which clients fill the table with sticky grants, records and jobs. Returns `None`
    /// when consensus has stopped.
    fn census(&self) -> impl Future<Output = Option<Census>> + Send + 'static;

    /// Returns the lock table's counters and hash at `now`.
    fn summary(&self, now: u64) -> Summary;
}
