//! Single mode: a lock table without a log.
//!
//! A batch is applied as soon as it is proposed. There is one epoch, which lasts as long as the
//! process. Nothing is stored, so a restart begins with an empty table and token 1. That is why
//! single mode is not for work that must never be done twice.

use std::collections::VecDeque;
use std::future::{pending, ready};
use std::sync::Arc;

use support::format_version::VERSION_MAX;

use crate::consensus::Consensus;
use crate::feed::{Activation, Feed, LeaderEpoch, Leadership, Status};
use crate::history::{AppliedBatch, Recorder, Timing};
use crate::lock_table::{
    ACTIVE_KEYS_MAX, Batch, Census, JobListing, Listing, LockTable, Stamp, Summary, TokenFloor,
};

/// The only epoch.
const EPOCH: LeaderEpoch = LeaderEpoch(1);

/// The *origin* tells a process's own batches from those of others, and is random in a cluster.
/// Here there is no other process, so any number will do.
const ORIGIN: u64 = 0;

/// A [`Consensus`] that applies each batch at once, to a table in memory.
#[derive(Debug)]
pub struct SingleNode {
    table: LockTable,
    /// The monotonic time, in nanoseconds, that corresponds to cluster time 0. It moves forward
    /// when the coordinator leaves time out; see `propose`.
    began_at: u64,
    /// The monotonic time of the last call of [`Consensus::expire`]. The server makes that call
    /// before it stamps a batch, so `propose`, which is given no time, uses this as the present.
    round_at: u64,
    /// The messages that the caller has not taken yet.
    feed: VecDeque<Feed>,
    /// The status never changes, so it is returned once, and is `None` afterwards.
    status: Option<Status>,
    history: Option<Arc<dyn Recorder>>,
}

impl SingleNode {
    /// Returns a node with an empty table, whose cluster time begins at `now`.
    pub fn new(now: u64) -> Self {
        let activation = Activation {
            epoch: EPOCH,
            origin: ORIGIN,
            now: Stamp(0),
            moved_at: now,
            quarantine_end: Stamp(0),
            active_keys_max: ACTIVE_KEYS_MAX,
            held: Vec::new(),
        };
        let status = Status {
            leadership: Leadership::Own,
            ..Status::default()
        };
        let mut table = LockTable::new(ACTIVE_KEYS_MAX);
        table.switch_to(VERSION_MAX);
        Self {
            table,
            began_at: now,
            round_at: now,
            feed: VecDeque::from([
                Feed::FormatVersion(VERSION_MAX),
                Feed::Activated(activation),
            ]),
            status: Some(status),
            history: None,
        }
    }

    /// Makes every token greater than `token`. Call it before the first batch.
    pub fn start_tokens_above(&mut self, token: u64) {
        self.table.raise(TokenFloor {
            token,
            // Only the token counter is to be raised, so there is no quarantine.
            quarantine_seconds: 0,
        });
    }

    /// Passes every batch to `history`.
    pub fn record_to(&mut self, history: Arc<dyn Recorder>) {
        self.table.keep_endings();
        self.history = Some(history);
    }

    fn cluster_time(&self, now: u64) -> Stamp {
        Stamp(now.saturating_sub(self.began_at))
    }
}

impl Consensus for SingleNode {
    fn propose(&mut self, epoch: LeaderEpoch, batch: Batch) {
        // Normally cluster time is the monotonic time since `began_at`. But if this process is
        // paused during a run, the coordinator leaves the pause out of its stamps, so that the run
        // keeps its lease. Move `began_at` forward by that pause, so that listings and the history
        // use the same time as the table.
        let began_at = self.round_at.saturating_sub(batch.stamp.0);
        // Never move it back. `round_at` was read a little before the stamp, so without a pause the
        // new value is a little too early.
        self.began_at = self.began_at.max(began_at);
        let had_runner = self.table.has_runner();
        let applied = self.table.apply(&batch);
        if let Some(history) = &self.history {
            let recorded = AppliedBatch {
                timing: Timing::Own,
                had_runner,
                batch: &batch,
                applied: &applied,
                endings: self.table.endings(),
            };
            // The history expects monotonic time, so convert the table's time back.
            history.applied(self.began_at.saturating_add(applied.now.0), recorded);
        }
        self.feed.push_back(Feed::Applied { epoch, applied });
    }

    /// A single node has no quorum to lose, so its epoch never expires. This only notes the time.
    fn expire(&mut self, now: u64) {
        self.round_at = now;
    }

    fn feed(&mut self) -> Option<Feed> {
        self.feed.pop_front()
    }

    fn status(&mut self) -> Option<Status> {
        self.status.take()
    }

    /// Returns at once if there is news, and otherwise never. Only the caller's own proposals add
    /// to the feed, and it cannot propose while it waits here. So no wake-up is needed.
    async fn news(&mut self) {
        if self.feed.is_empty() && self.status.is_none() {
            pending().await
        }
    }

    fn list(
        &self,
        now: u64,
        prefix: String,
        count_max: usize,
        with_records: bool,
    ) -> impl Future<Output = Option<Listing>> + Send + 'static {
        let now = self.cluster_time(now);
        let listing = self.table.list_with(&prefix, count_max, now, with_records);
        ready(Some(listing))
    }

    fn jobs(
        &self,
        now: u64,
        prefix: String,
    ) -> impl Future<Output = Option<JobListing>> + Send + 'static {
        ready(Some(self.table.jobs(&prefix, self.cluster_time(now))))
    }

    fn census(&self) -> impl Future<Output = Option<Census>> + Send + 'static {
        ready(Some(self.table.census()))
    }

    fn summary(&self, now: u64) -> Summary {
        Summary {
            now: self.cluster_time(now),
            ..self.table.summary()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn has_news(node: &mut SingleNode) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        pin!(node.news()).poll(&mut cx).is_ready()
    }

    #[test]
    fn a_batch_is_applied_when_it_is_proposed() {
        let mut node = SingleNode::new(100);
        assert!(matches!(
            node.feed(),
            Some(Feed::FormatVersion(VERSION_MAX))
        ));
        assert!(matches!(node.feed(), Some(Feed::Activated(_))));
        assert_eq!(
            node.status().expect("the first").leadership,
            Leadership::Own
        );
        assert!(!has_news(&mut node));
        let batch = Batch {
            origin: ORIGIN,
            sequence: 1,
            stamp: Stamp(7),
            commands: Vec::new(),
        };
        node.propose(EPOCH, batch);
        assert!(has_news(&mut node));
        let Some(Feed::Applied { epoch, applied }) = node.feed() else {
            panic!("the batch was applied");
        };
        assert_eq!((epoch, applied.sequence), (EPOCH, 1));
        assert_eq!(node.summary(150).now, Stamp(50));
        assert_eq!((node.feed().is_none(), node.status()), (true, None));

        // At the monotonic time 1,000, cluster time would be 900. A stamp of only 8 shows that the
        // coordinator has left time out, so 50 ns later cluster time must be 58.
        node.expire(1_000);
        let batch = Batch {
            origin: ORIGIN,
            sequence: 2,
            stamp: Stamp(8),
            commands: Vec::new(),
        };
        node.propose(EPOCH, batch);
        assert_eq!(node.summary(1_050).now, Stamp(58));
    }
}
