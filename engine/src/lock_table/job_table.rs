//! Stores the entries of jobs. It keeps an index by key, an index by age and a hash. All changes go
//! through this module, so those always agree. Each change takes a few lookups in a tree.
//!
//! An entry exists so that operators can see a job's state, and get an alert if it fails or stops.
//! It does not decide whether the job runs.
//!
//! The table holds at most [`JOBS_MAX`] entries. A program can fill it, for example a shop that
//! uses a new job key for each purchase. A new job then *evicts* the oldest entry of a job that has
//! no schedule and whose state is `ok`.
//!
//! No other entry is evicted, because its job's alerts would end silently. A new job cannot even
//! evict such an entry of its own identity. Many clusters have only one identity, so the shop could
//! otherwise evict the nightly backup.
//!
//! If nothing can be evicted, the new job runs without an entry, and so without alerts. If the new
//! job is scheduled or has failed, the table stores its key in `without_room`, and operators get a
//! notice. The notice ends when an operator *retires* a job, which removes that job's entry.
//!
//! Until the log switches to format version 5, two older rules apply instead, so that old entries
//! replay as they were first applied:
//!
//! - Any job without a schedule can be evicted, even a failing one.
//! - The notice also ends as soon as an evictable job is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use wire::Key;

use super::command::Stamp;
use super::fingerprint::{bytes_hash, chain, text_hash};
use super::job::Job;

/// The maximum number of jobs. Every node must evict the same entries when it applies the log, so
/// another value needs a new format version.
pub const JOBS_MAX: usize = 4_096;

/// The entries of all jobs.
#[derive(Clone, Debug, Default)]
pub(super) struct JobTable {
    /// Listings and snapshots share the entries instead of copying them.
    jobs: BTreeMap<Key, Arc<Job>>,
    /// The evictable jobs, by the start of their latest run.
    evictable: BTreeSet<(Stamp, Key)>,
    /// The sum of the entries' hashes.
    hash: u64,
    /// The last scheduled or failed job that got no entry because the table was full.
    without_room: Option<Key>,
    /// True after the switch to format version 5. Every job then has an `Order`, the state with
    /// which its runs are ordered by their scheduled times.
    is_ordered: bool,
}

impl JobTable {
    /// Rebuilds a table from the parts in a snapshot.
    pub(super) fn of(jobs: Vec<Arc<Job>>, without_room: Option<Key>, is_ordered: bool) -> Self {
        let mut table = Self::default();
        jobs.into_iter().for_each(|job| table.put(job));
        Self {
            without_room,
            is_ordered,
            ..table
        }
    }

    /// Applies the switch to format version 5, by giving every job an `Order`. That can change a
    /// job's hash and whether it is evictable, so the table is rebuilt.
    pub(super) fn order(&mut self) {
        if !self.is_ordered {
            let jobs = self.jobs.values().map(|job| Arc::new(job.ordered()));
            *self = Self::of(jobs.collect(), self.without_room(), true);
        }
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    /// Returns the number of jobs that cannot be evicted.
    pub(super) fn kept(&self) -> usize {
        self.jobs.len() - self.evictable.len()
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Arc<Job>> {
        self.jobs.get(key)
    }

    /// Returns the jobs whose keys begin with `prefix`, in order of key.
    pub(super) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<Job>> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let jobs = self.jobs.range::<str, _>(from).map(|(_, job)| job);
        jobs.take_while(move |job| job.key.as_str().starts_with(prefix))
    }

    pub(super) fn without_room(&self) -> Option<Key> {
        self.without_room.clone()
    }

    pub(super) fn hash(&self) -> u64 {
        let key = self.without_room.as_ref();
        key.map_or(self.hash, |key| chain(self.hash, text_hash(key.as_str())))
    }

    /// Replaces the entry of a job, or adds it if there is room or an entry can be evicted.
    pub(super) fn put(&mut self, job: Arc<Job>) {
        // Remove the old entry first, so that a job that has an entry always finds room.
        self.remove(&job.key);
        if self.jobs.len() == JOBS_MAX {
            // If nothing can be evicted, the job gets no entry. That raises the notice only if the
            // job needs alerts: it is scheduled, or has failed.
            let Some((_, oldest)) = self.evictable.first().cloned() else {
                if job.due.is_some() || job.has_failed() {
                    self.without_room = Some(job.key.clone());
                }
                return;
            };
            self.remove(&oldest);
        }
        if job.is_evictable() {
            self.evictable.insert((job.latest.since, job.key.clone()));
            // The table now has an entry that the next new job could evict. Before format version 5
            // that counts as room, so clear `without_room`, which ends the notice. From version 5
            // the notice stays until an operator retires a job.
            self.without_room.take_if(|_| !self.is_ordered);
        }
        self.hash = self.hash.wrapping_add(job_hash(&job));
        self.jobs.insert(job.key.clone(), job);
    }

    /// Removes the entry of a job for an operator. Returns false if there is none.
    ///
    /// This also ends the notice about a job without room, in two cases:
    ///
    /// - An entry was removed, so there is room again.
    /// - `key` is the job that the notice names (from format version 5). That lets an operator
    ///   dismiss the notice without giving up another job. If that job still has no entry, the
    ///   result is false although the notice has ended.
    pub(super) fn retire(&mut self, key: &Key) -> bool {
        let was_there = self.remove(key);
        if was_there || self.is_ordered && self.without_room.as_ref() == Some(key) {
            self.without_room = None;
        }
        was_there
    }

    fn remove(&mut self, key: &Key) -> bool {
        let Some((key, job)) = self.jobs.remove_entry(key) else {
            return false;
        };
        self.evictable.remove(&(job.latest.since, key));
        self.hash = self.hash.wrapping_sub(job_hash(&job));
        true
    }
}

/// Hashes a job by its encoding in a snapshot. That encoding contains no secret claim, so the hash
/// can be shown to operators.
fn job_hash(job: &Job) -> u64 {
    let mut bytes = support::codec::encode(job).expect("a job is plain data");
    // The job's own encoding skips its `order`, so append that.
    if let Some(order) = &job.order {
        support::codec::encode_into(order, &mut bytes).expect("an order is plain data");
    }
    chain(0, bytes_hash(&bytes))
}
