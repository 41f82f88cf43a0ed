//! Stores the entries of jobs, indexed by key and by age, with their hash. All changes go through
//! this module, so these always agree. Each change takes a few lookups in a tree.
//!
//! A program that makes a new job for each order can fill the table. A new job then replaces the
//! oldest one that is unscheduled and `ok`. No other job is evicted, because its alert would end
//! silently. That holds even within one identity, since many clusters have only one.
//!
//! If nothing can be evicted, the new job runs without an entry. If it is scheduled or fails, the
//! table keeps its key for a notice, until an operator retires a job.
//!
//! Before format version 5, every unscheduled job can be evicted, and the notice also ends as soon
//! as one can.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use wire::Key;

use super::command::Stamp;
use super::fingerprint::{bytes_hash, chain, text_hash};
use super::job::Job;

/// The maximum number of jobs. Replicas apply it, so another value needs a new format version.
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
    /// The last scheduled or failed job that found no room.
    without_room: Option<Key>,
    /// True after the switch to format version 5, when every job has an order.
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

    /// Applies the switch to format version 5.
    pub(super) fn order(&mut self) {
        if !self.is_ordered {
            let jobs = self.jobs.values().map(|job| Arc::new(job.ordered()));
            *self = Self::of(jobs.collect(), self.without_room(), true);
        }
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    /// Returns the number of jobs that no new one can replace.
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

    /// Replaces the entry of a job, or adds it if there is room.
    pub(super) fn put(&mut self, job: Arc<Job>) {
        self.remove(&job.key);
        if self.jobs.len() == JOBS_MAX {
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
            // Before format version 5, an evictable job is enough to end the notice.
            self.without_room.take_if(|_| !self.is_ordered);
        }
        self.hash = self.hash.wrapping_add(job_hash(&job));
        self.jobs.insert(job.key.clone(), job);
    }

    /// Removes the entry of a job. Returns false if there is none. Retiring the job that found no
    /// room also ends the notice, so that an operator need not give up a job that is in use.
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

/// Hashes a job's encoding in a snapshot. That contains no claim, so the hash reveals no secret.
fn job_hash(job: &Job) -> u64 {
    let mut bytes = support::codec::encode(job).expect("a job is plain data");
    if let Some(order) = &job.order {
        support::codec::encode_into(order, &mut bytes).expect("an order is plain data");
    }
    chain(0, bytes_hash(&bytes))
}
