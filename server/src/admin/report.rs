//! The state of this node at one moment, made for one request.
//!
//! The coordinator's task and the core of Raft are asked anew each time, and each has a bounded
//! time to answer. One that does not answer is stuck, so what it published before is not believed.

use std::sync::Arc;
use std::time::Duration;

use engine::coordinator::Inspection;
use engine::lock_table::{Listed, Listing, Lock, Stamp, Summary};
use raft::Node;
use raft::node::{Metrics, Notice, Notices, Overview};
use support::admission::ConnectionSlots;
use support::reloadable::Reloadable;
use tokio::time::{sleep, timeout};
use wire::{HOLDERS_MAX, Key, Token};

use crate::conditions::files::{FileNotice, FileNotices};
use crate::driver::{DriverReport, KeyUsage};
use crate::http::HttpMetrics;
use crate::reload::ReloadStatus;
use crate::sessions::ServerView;

/// How long the coordinator's task and the core of Raft may take to answer. Probes of health
/// usually wait for a second, and must get an answer within it.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_millis(800);

/// How long the coordinator's task may take before the process counts as dead. It is longer,
/// because a machine that is merely starved is no reason to kill the process.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an operator's change of the lock table may take: a commit, on a slow disk.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two polls for a change of the lock table.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The parts of this node that reports are made of.
pub(super) struct NodeView {
    /// `None` in single mode.
    pub(super) node: Option<Arc<Node>>,
    pub(super) server: ServerView,
    /// The metrics of the HTTP API.
    pub(super) http: Arc<HttpMetrics>,
    /// This node's client address.
    pub(super) address: String,
    /// The connection slots of the admin endpoint.
    pub(super) slots: ConnectionSlots,
    /// The state of the files with secrets and certificates.
    pub(super) files: Reloadable<ReloadStatus>,
    /// The notices that the server sets, in both modes.
    pub(super) notices: Arc<Notices>,
    /// The notices about certificates and identities files.
    pub(super) file_notices: Arc<FileNotices>,
}

/// The state of this node at one moment.
pub(super) struct NodeReport {
    /// The answer of the coordinator's task; `None` if there was none in time.
    pub(super) driver: Option<DriverReport>,
    /// `None` in single mode.
    pub(super) raft: Option<RaftReport>,
    /// The notices of the node, if there is one, and of the server.
    pub(super) notices: Vec<Notice>,
    /// The notices about certificates and identities files, with their topics.
    pub(super) file_notices: Vec<(&'static str, FileNotice)>,
    /// This node's client address.
    pub(super) address: String,
    /// Open client connections.
    pub(super) connections: usize,
    /// Most client connections.
    pub(super) connections_max: usize,
    /// The hash of the identities file, if there is one.
    pub(super) identities_hash: Option<String>,
    /// Connections to the admin endpoint that were evicted.
    pub(super) admin_evicted: u64,
    /// True once a planned stop has begun.
    pub(super) stopping: bool,
}

/// The state of this node as a part of its cluster.
pub(super) struct RaftReport {
    /// True if the core of Raft answers.
    pub(super) responds: bool,
    pub(super) overview: Overview,
    pub(super) metrics: Metrics,
}

impl NodeReport {
    /// Returns true if this node serves requests.
    pub(super) fn active(&self) -> bool {
        self.driver.as_ref().is_some_and(|driver| driver.active)
    }

    /// Returns the lock table, as far as it is known.
    pub(super) fn table(&self) -> Summary {
        // A node of a cluster knows it even if the coordinator's task does not answer.
        let of_raft = self.raft.as_ref().map(|raft| raft.overview.progress.table);
        let table = of_raft.or(self.driver.as_ref().map(|driver| driver.table));
        table.unwrap_or_default()
    }
}

impl NodeView {
    /// Reports the state of this node. Takes at most [`ANSWER_TIMEOUT`].
    pub(super) async fn report(&self) -> NodeReport {
        let driver = timeout(ANSWER_TIMEOUT, self.server.driver().report());
        let (driver, raft) = tokio::join!(driver, self.raft_report());
        let of_node = self.node.iter().flat_map(|node| node.notices());
        NodeReport {
            driver: driver.ok().flatten(),
            raft,
            notices: of_node.chain(self.notices.all()).collect(),
            file_notices: self.file_notices.all(),
            address: self.address.clone(),
            connections: self.server.connections(),
            connections_max: self.server.connections_max(),
            identities_hash: self.server.identities().get().hash().map(str::to_owned),
            admin_evicted: self.slots.evicted(),
            stopping: self.server.is_stopping(),
        }
    }

    async fn raft_report(&self) -> Option<RaftReport> {
        let node = self.node.as_ref()?;
        let responds = timeout(ANSWER_TIMEOUT, node.responds()).await;
        Some(RaftReport {
            responds: responds.unwrap_or(false),
            overview: node.overview(),
            metrics: node.metrics(),
        })
    }

    /// Returns true if the coordinator's task answers at all.
    pub(super) async fn is_live(&self) -> bool {
        let report = timeout(LIVENESS_TIMEOUT, self.server.driver().report()).await;
        report.is_ok_and(|report| report.is_some())
    }

    /// Returns the keys that are in demand; `None` if there is no answer in time.
    pub(super) async fn key_usage(&self, queues_max: usize) -> Option<KeyUsage> {
        let usage = self.server.driver().key_usage(queues_max);
        timeout(ANSWER_TIMEOUT, usage).await.ok().flatten()
    }

    /// Lists the first `count_max` grants whose keys begin with `prefix`, with the holder and the
    /// queue of each. With `after`, the grants of the key `prefix` itself are left out up to that
    /// token. Returns `None` if there is no answer in time.
    pub(super) async fn locks(
        &self,
        prefix: String,
        after: Option<Token>,
        count_max: usize,
    ) -> Option<(Listing, Vec<Inspection>)> {
        let driver = self.server.driver();
        let both = async {
            let skipped_max = after.map_or(0, |_| usize::from(HOLDERS_MAX));
            let mut listing = driver
                .locks(prefix.clone(), skipped_max + count_max, true)
                .await?;
            listing.locks.retain(|Listed { lock, .. }| {
                lock.key.as_str() != prefix || after.is_none_or(|after| lock.grant.token > after)
            });
            listing.more |= listing.locks.len() > count_max;
            listing.locks.truncate(count_max);
            let locks = listing.locks.iter().map(|listed| listed.lock.clone());
            let inspections = driver.inspect(locks.collect()).await?;
            Some((listing, inspections))
        };
        timeout(ANSWER_TIMEOUT, both).await.ok().flatten()
    }

    /// As [`locks`](Self::locks) without the records, and with the holder and the queue of only the
    /// first `inspected_max` grants.
    pub(super) async fn held(
        &self,
        prefix: &str,
        count_max: usize,
        inspected_max: usize,
    ) -> Option<(Listing, Vec<Inspection>)> {
        let driver = self.server.driver();
        let both = async {
            let listing = driver.locks(prefix.to_owned(), count_max, false).await?;
            let locks = listing
                .locks
                .iter()
                .take(inspected_max)
                .map(|listed| listed.lock.clone());
            let inspections = driver.inspect(locks.collect()).await?;
            Some((listing, inspections))
        };
        timeout(ANSWER_TIMEOUT, both).await.ok().flatten()
    }

    /// Returns the current grants of `key`, and cluster time; `None` if there is no answer in time.
    pub(super) async fn holders(&self, key: &Key) -> Option<(Vec<Lock>, Stamp)> {
        // In order of key its grants come before those of all keys that begin with it.
        let driver = self.server.driver();
        let listing = driver.locks(key.as_str().to_owned(), HOLDERS_MAX.into(), true);
        let listing = timeout(ANSWER_TIMEOUT, listing).await.ok().flatten()?;
        let locks = listing.locks.into_iter().map(|listed| listed.lock);
        Some((locks.filter(|lock| lock.key == *key).collect(), listing.now))
    }

    /// Returns whether `token` is a current grant of `key`; `None` if there is no answer in time.
    pub(super) async fn is_current(&self, key: &Key, token: Token) -> Option<bool> {
        let (held, _) = self.holders(key).await?;
        Some(held.iter().any(|lock| lock.grant.token == token))
    }

    /// Releases the grant `token` of `key`. Returns false if that is not seen to be done in time.
    pub(super) async fn release(&self, key: &Key, token: Token) -> bool {
        let done = async {
            self.server.driver().release(key.clone(), token).await?;
            while self.is_current(key, token).await? {
                sleep(POLL_INTERVAL).await;
            }
            Some(())
        };
        timeout(CHANGE_TIMEOUT, done)
            .await
            .is_ok_and(|done| done.is_some())
    }
}
