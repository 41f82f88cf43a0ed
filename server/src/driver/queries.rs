//! Queries to the driver for health, status and metrics, and operators' requests to release a lock
//! or retire a job.
//!
//! Queries have a short queue of their own. So they never wait behind the sessions' backlog, and a
//! caller that sends too many delays only other queries. Any answer also shows that the driver is
//! running.
//!
//! The driver answers one query each time it wakes. Most queries take a time that does not depend
//! on the number of sessions, waiters or locks.
//!
//! Queries that read the lock table (`locks`, `jobs` and `census`) can take longer. The driver
//! passes them to the consensus, which owns the table. In a cluster the driver continues meanwhile.
//! In single mode the table lives in the driver's own task, so these queries delay the driver.

use engine::coordinator::{CoordinatorGauges, CoordinatorMetrics, Inspection};
use engine::lock_table::{Census, JobListing, Listing, Lock, Summary};
use support::task::boxed;
use tokio::sync::{mpsc, oneshot};
use wire::{Key, Level, Token};

use super::metrics::ReplyMetrics;
use super::requesters::IdentityReport;

/// The capacity of the query queue. When it is full, callers wait.
pub(super) const QUERIES_MAX: usize = 16;

/// The maximum number of waiters in one answer. Each key gets an equal share.
pub(super) const INSPECTED_WAITERS_MAX: usize = 2048;

/// The maximum number of one key's waiters in an answer. A follower's admin endpoint gets this
/// answer from the leader, so it must be small enough to send between nodes.
pub(super) const INSPECTED_WAITERS_PER_KEY_MAX: usize = 100;

/// The driver's state at one moment.
#[derive(Clone, Debug)]
pub struct DriverReport {
    /// True while the node serves requests: always in single mode, and otherwise during a leader
    /// epoch.
    pub active: bool,
    /// The coordinator's gauges.
    pub gauges: CoordinatorGauges,
    /// The coordinator's counters and histograms.
    pub coordinator: CoordinatorMetrics,
    /// Metrics of replies and batches.
    pub replies: ReplyMetrics,
    /// The level of the client protocol that this node offers.
    pub level: Level,
    /// A summary of the lock table.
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

/// A query, with the channel for its answer. The methods of [`Queries`] describe each one.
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

/// A handle for querying the driver. Every method returns `None` once the driver has stopped.
///
/// The methods that read the lock table also return `None` once the consensus has stopped. They
/// `flatten` the two cases into one.
#[derive(Clone)]
pub struct Queries(pub(super) mpsc::Sender<Query>);

impl Queries {
    /// Returns the state of the driver.
    pub async fn report(&self) -> Option<DriverReport> {
        self.ask(Query::Report).await
    }

    /// Returns the holder and the queue of each of `locks`, as far as this node knows them. A
    /// shared key has several grants but only one queue. If those grants are adjacent in `locks`,
    /// the queue is listed only with the first.
    pub async fn inspect(&self, locks: Vec<Lock>) -> Option<Vec<Inspection>> {
        self.ask(|answer| Query::Inspect { locks, answer }).await
    }

    /// Returns the keys that are in demand, with up to `queues_max` queues.
    pub async fn key_usage(&self, queues_max: usize) -> Option<KeyUsage> {
        self.ask(|answer| Query::KeyUsage { queues_max, answer })
            .await
    }

    /// Lists the first `count_max` held locks whose keys begin with `prefix`, in order of key. The
    /// lock table also stores the records of runs, which are listed only if `with_records` is true.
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

    /// Returns totals of the runs' records, and of the sticky grants, which are the grants that
    /// belong to a holder name.
    pub(crate) async fn census(&self) -> Option<Census> {
        self.ask(Query::Census).await.flatten()
    }

    /// Asks the coordinator to release the grant `token` of `key`, if this node is serving. Returns
    /// before the release is committed, so list the locks to confirm it.
    pub async fn release(&self, key: Key, token: Token) -> Option<()> {
        self.ask(|answer| Query::Release { key, token, answer })
            .await
    }

    /// Asks the coordinator to remove these jobs, if this node is serving. Returns before the
    /// removal is committed, so list the jobs to confirm it.
    pub async fn retire(&self, keys: Vec<Key>) -> Option<()> {
        self.ask(|answer| Query::Retire(keys, answer)).await
    }

    async fn ask<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> Query) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.0.send(query(answer)).await.ok()?;
        answered.await.ok()
    }
}

/// Waits for `value` in a separate task and sends it as the answer, so that the driver is not
/// blocked.
pub(super) fn answer_later<T: Send + 'static>(
    mut answer: oneshot::Sender<T>,
    value: impl Future<Output = T> + Send + 'static,
) {
    tokio::spawn(boxed(async move {
        tokio::select! {
            value = value => drop(answer.send(value)),
            // The caller has stopped waiting, so abandon the work.
            () = answer.closed() => {}
        }
    }));
}
