//! A node of a cluster whose log a test moves by hand.

use std::collections::VecDeque;
use std::future::ready;
use std::sync::Mutex;

use engine::lock_table::{Batch, Census, JobListing, Listing, LockTable, Stamp, Summary};
use engine::{Activation, Feed, LeaderEpoch, Leadership, Status};
use tokio::sync::{Notify, mpsc};

use super::*;

/// The random number of the process under test.
const ORIGIN: u64 = 99;

/// The cluster as the test plays it.
pub(super) struct TestLog {
    table: LockTable,
    pub(super) proposed: mpsc::UnboundedReceiver<(LeaderEpoch, Batch)>,
    untaken: Arc<Untaken>,
}

/// Feed and status that the driver has not taken yet.
#[derive(Default)]
struct Untaken {
    feed: Mutex<VecDeque<Feed>>,
    /// The newest status, and true if the driver has not taken it.
    status: Mutex<(Status, bool)>,
    added: Notify,
}

/// The driver's side of a [`TestLog`].
struct TestConsensus {
    proposals: mpsc::UnboundedSender<(LeaderEpoch, Batch)>,
    untaken: Arc<Untaken>,
}

impl Consensus for TestConsensus {
    fn propose(&mut self, epoch: LeaderEpoch, batch: Batch) {
        self.proposals.send((epoch, batch)).unwrap();
    }

    fn expire(&mut self, _now: u64) {}

    fn feed(&mut self) -> Option<Feed> {
        self.untaken.feed.lock().unwrap().pop_front()
    }

    fn status(&mut self) -> Option<Status> {
        let mut status = self.untaken.status.lock().unwrap();
        std::mem::take(&mut status.1).then(|| status.0.clone())
    }

    async fn news(&mut self) {
        self.untaken.added.notified().await;
    }

    fn list(
        &self,
        _now: u64,
        _prefix: String,
        _count_max: usize,
        _with_records: bool,
    ) -> impl Future<Output = Option<Listing>> + Send + 'static {
        ready(None)
    }

    fn jobs(&self, _: u64, _: String) -> impl Future<Output = Option<JobListing>> + Send + 'static {
        ready(None)
    }

    fn census(&self) -> impl Future<Output = Option<Census>> + Send + 'static {
        ready(None)
    }

    fn summary(&self, _now: u64) -> Summary {
        Summary::default()
    }
}

/// Starts a node that follows and knows no leader.
pub(super) fn follower() -> (TestServer, TestLog) {
    let (proposals, proposed) = mpsc::unbounded_channel();
    let untaken = Arc::new(Untaken::default());
    let consensus = TestConsensus {
        proposals,
        untaken: Arc::clone(&untaken),
    };
    let config = ServerConfig {
        own: Some("own:1".to_owned()),
        ..config(100, None)
    };
    let log = TestLog {
        table: LockTable::new(1000),
        proposed,
        untaken,
    };
    log.set_status(|_| {});
    (TestServer::new(consensus, config), log)
}

/// Starts a node that leads and may serve, in epoch 1.
pub(super) fn leader() -> (TestServer, TestLog) {
    let (server, log) = follower();
    log.activate(1);
    (server, log)
}

impl TestLog {
    pub(super) fn set_status(&self, change: impl FnOnce(&mut Status)) {
        let mut status = self.untaken.status.lock().unwrap();
        change(&mut status.0);
        status.1 = true;
        self.untaken.added.notify_one();
    }

    fn feed(&self, feed: Feed) {
        self.untaken.feed.lock().unwrap().push_back(feed);
        self.untaken.added.notify_one();
    }

    /// Makes the node follow the leader at this client address.
    pub(super) fn follow(&self, leader: &str) {
        self.set_status(|status| status.leadership = Leadership::Other(leader.to_owned()));
    }

    /// Makes the node lead, and lets it serve.
    pub(super) fn activate(&self, epoch: u64) {
        self.set_status(|status| status.leadership = Leadership::Own);
        self.feed(Feed::Activated(Activation {
            epoch: LeaderEpoch(epoch),
            origin: ORIGIN,
            now: Stamp(0),
            quarantine_end: Default::default(),
            moved_at: 0,
            active_keys_max: 1000,
            held: self.table.held(),
        }));
    }

    pub(super) fn revoke(&self, epoch: u64) {
        self.set_status(|status| status.revoked = LeaderEpoch(epoch));
    }

    /// Waits for the next batch that the node proposes.
    pub(super) async fn next(&mut self) -> (LeaderEpoch, Batch) {
        timeout(TEST_TIMEOUT, self.proposed.recv())
            .await
            .expect("a batch is proposed")
            .unwrap()
    }

    pub(super) fn apply(&mut self, (epoch, batch): (LeaderEpoch, Batch)) {
        let applied = self.table.apply(&batch);
        self.feed(Feed::Applied { epoch, applied });
    }

    /// Applies the next batch, and returns how many commands it has.
    pub(super) async fn apply_next(&mut self) -> usize {
        let batch = self.next().await;
        let commands = batch.1.commands.len();
        self.apply(batch);
        commands
    }
}
