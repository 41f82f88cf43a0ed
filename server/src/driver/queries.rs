//! Queries of the running driver, for health, status and metrics, and an operator's requests to
//! release a lock or to retire a job.
//!
//! Queries have a short queue of their own, so that many sessions can't hold them back, and a
//! caller with too many queries only waits itself. Each is answered between two rounds, in time
//! that does not depend on the number of sessions, waiters or locks. An answer shows that the
//! driver works.

use engine::coordinator::{CoordinatorGauges, CoordinatorMetrics, Inspection};
use engine::lock_table::{Census, JobListing, Listing, Lock, Summary};
use support::task::boxed;
use tokio::sync::{mpsc, oneshot};
use wire::{Key, Level, Token};

use super::metrics::ReplyMetrics;
use super::requesters::IdentityReport;

/// Most queries that wait for the driver. A caller with one more waits itself.
pub(super) const QUERIES_MAX: usize = 16;

/// Most waiters in one answer; each of its keys gets an equal share.
pub(super) const INSPECTED_WAITERS_MAX: usize = 2048;

/// Most waiters of one lock in an answer, so that a follower can pass that answer on.
pub(super) const INSPECTED_WAITERS_PER_KEY_MAX: usize = 100;

/// The driver at one moment.
#[derive(Clone, Debug)]
pub struct DriverReport {
    /// True while requests are served: always in single mode, else while this node leads and may.
    pub active: bool,
    /// The coordinator's gauges.
    pub gauges: CoordinatorGauges,
    /// The coordinator's counters and histograms.
    pub coordinator: CoordinatorMetrics,
    /// Metrics of replies and batches.
    pub replies: ReplyMetrics,
    /// The level of the client protocol that this node offers.
    pub level: Level,
    /// The lock table, in numbers.
    pub table: Summary,
    /// The identities of the identities file, in order of name; none without such a file.
    pub identities: Vec<IdentityReport>,
}

/// The keys that are in demand.
#[derive(Clone, Debug)]
pub struct KeyUsage {
    /// The keys of the acquires that were answered last, newest first.
    pub recent: Vec<Key>,
    /// The keys with the most waiters, and the number of each.
    pub longest_queues: Vec<(Key, usize)>,
}

/// A query, and where its answer goes.
pub(super) enum Query {
    Report(oneshot::Sender<DriverReport>),
    Inspect {
        locks: Vec<Lock>,
        answer: oneshot::Sender<Vec<Inspection>>,
    },
    KeyUsage {
        queues_max: usize,
        answer: oneshot::Sender<KeyUsage>,
    },
    Locks {
        prefix: String,
        count_max: usize,
        with_records: bool,
        answer: oneshot::Sender<Option<Listing>>,
    },
    Census(oneshot::Sender<Option<Census>>),
    Jobs(String, oneshot::Sender<Option<JobListing>>),
    Retire(Vec<Key>, oneshot::Sender<()>),
    Release {
        key: Key,
        token: Token,
        answer: oneshot::Sender<()>,
    },
}

/// Asks the driver. Answers are `None` once it has ended.
#[derive(Clone)]
pub struct Queries(pub(super) mpsc::Sender<Query>);

impl Queries {
    /// Returns the state of the driver.
    pub async fn report(&self) -> Option<DriverReport> {
        self.ask(Query::Report).await
    }

    /// Returns the holder and the queue of each of `locks`, as far as this node knows them. Of
    /// adjacent grants of one key, only the first gets the queue.
    pub async fn inspect(&self, locks: Vec<Lock>) -> Option<Vec<Inspection>> {
        self.ask(|answer| Query::Inspect { locks, answer }).await
    }

    /// Returns the keys that are in demand, with up to `queues_max` queues.
    pub async fn key_usage(&self, queues_max: usize) -> Option<KeyUsage> {
        self.ask(|answer| Query::KeyUsage { queues_max, answer })
            .await
    }

    /// Lists the first `count_max` held locks whose keys begin with `prefix`, in order of key.
    pub async fn locks(
        &self,
        prefix: String,
        count_max: usize,
        with_records: bool,
    ) -> Option<Listing> {
        let query = |answer| Query::Locks {
            prefix,
            count_max,
            with_records,
            answer,
        };
        self.ask(query).await.flatten()
    }

    /// Lists the jobs whose keys begin with `prefix`, in order of key.
    pub async fn jobs(&self, prefix: String) -> Option<JobListing> {
        self.ask(|answer| Query::Jobs(prefix, answer))
            .await
            .flatten()
    }

    /// Sums up the sticky grants and records.
    pub(crate) async fn census(&self) -> Option<Census> {
        self.ask(Query::Census).await.flatten()
    }

    /// Has the coordinator release the grant `token` of `key`, if this node serves. The answer
    /// comes when that has begun; the listing of locks shows when it is done.
    pub async fn release(&self, key: Key, token: Token) -> Option<()> {
        self.ask(|answer| Query::Release { key, token, answer })
            .await
    }

    /// Has the coordinator remove the entries of these jobs, if this node serves. The answer comes
    /// when that has begun; the listing of jobs shows when it is done.
    pub async fn retire(&self, keys: Vec<Key>) -> Option<()> {
        self.ask(|answer| Query::Retire(keys, answer)).await
    }

    async fn ask<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> Query) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.0.send(query(answer)).await.ok()?;
        answered.await.ok()
    }
}

/// Sends an answer that consensus is still working on, without holding up the driver.
pub(super) fn answer_later<T: Send + 'static>(
    mut answer: oneshot::Sender<T>,
    value: impl Future<Output = T> + Send + 'static,
) {
    tokio::spawn(boxed(async move {
        tokio::select! {
            value = value => drop(answer.send(value)),
            () = answer.closed() => {}
        }
    }));
}
