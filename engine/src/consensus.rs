//! The seam between the coordinator and what decides in which order its batches take effect: the
//! log of a cluster, or the lock table of a [single node](crate::single).
//!
//! Nothing above this seam knows which of the two it has.

use crate::feed::{Feed, LeaderEpoch, Status};
use crate::lock_table::{Batch, Census, JobListing, Listing, Summary};

/// Applies batches in one order, and says what came of them. It has one owner, which sleeps in
/// [`news`](Self::news). No other function blocks.
///
/// Times are the process's monotonic clock, in nanoseconds.
pub trait Consensus: Send + 'static {
    /// Takes `batch` as part of `epoch`. Its outcomes come through the [`feed`](Self::feed). A
    /// batch may be lost; the [`status`](Self::status) then revokes `epoch`.
    fn propose(&mut self, epoch: LeaderEpoch, batch: Batch);

    /// Revokes the present epoch if at `now` it can't be shown any more that a quorum is there. The
    /// status tells of it at once.
    fn expire(&mut self, now: u64);

    /// Takes the next message of the apply stream, if it is there.
    fn feed(&mut self) -> Option<Feed>;

    /// Takes the newest status, if it has changed since the last call. The first call has one.
    fn status(&mut self) -> Option<Status>;

    /// Waits until [`feed`](Self::feed) or [`status`](Self::status) may have something. May be
    /// dropped at any moment without loss.
    fn news(&mut self) -> impl Future<Output = ()> + Send;

    /// Lists the first `count_max` held locks whose keys begin with `prefix`, in order of key.
    /// `None` when consensus has stopped.
    fn list(
        &self,
        now: u64,
        prefix: String,
        count_max: usize,
        with_records: bool,
    ) -> impl Future<Output = Option<Listing>> + Send + 'static;

    /// Lists the jobs whose keys begin with `prefix`. `None` when consensus has stopped.
    fn jobs(
        &self,
        now: u64,
        prefix: String,
    ) -> impl Future<Output = Option<JobListing>> + Send + 'static;

    /// Sums up the sticky grants and records. `None` when consensus has stopped.
    fn census(&self) -> impl Future<Output = Option<Census>> + Send + 'static;

    /// The lock table at `now`, in numbers.
    fn summary(&self, now: u64) -> Summary;
}
