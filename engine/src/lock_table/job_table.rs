//! The entries of jobs by key and by age, with their hash. All changes go through here, so these
//! always agree, and each costs a few lookups in a tree.
//!
//! Handles: a program that makes a job of each order, and so fills the table. A new job then
//! replaces the unscheduled one whose latest run is the oldest. A scheduled job is never evicted,
//! not even by its own identity, which many clusters have only one of: the oldest would be the
//! job that has stopped running, and its alert would end silently. If all jobs are scheduled, the
//! new one runs without an entry, and the table keeps its key for a notice.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use wire::Key;

use super::command::Stamp;
use super::fingerprint::{bytes_hash, chain, text_hash};
use super::job::Job;

/// The maximum number of jobs. Replicas apply it, so another value needs a new format version.
pub const JOBS_MAX: usize = 4_096;

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(super) struct JobTable {
    /// Listings and images share the entries.
    jobs: BTreeMap<Key, Arc<Job>>,
    /// The jobs without a due time, by the start of their latest run.
    unscheduled: BTreeSet<(Stamp, Key)>,
    /// The sum of the entries' hashes.
    hash: u64,
    /// The last scheduled job that found no room, while there is none.
    without_room: Option<Key>,
}

impl JobTable {
    /// Rebuilds a table from the parts in a snapshot.
    pub(super) fn of(jobs: Vec<Arc<Job>>, without_room: Option<Key>) -> Self {
        let mut table = Self::default();
        jobs.into_iter().for_each(|job| table.put(job));
        Self {
            without_room,
            ..table
        }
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
            let Some((_, oldest)) = self.unscheduled.first().cloned() else {
                if job.due.is_some() {
                    self.without_room = Some(job.key.clone());
                }
                return;
            };
            self.remove(&oldest);
        }
        if job.due.is_none() {
            self.unscheduled.insert((job.latest.since, job.key.clone()));
            // The next scheduled job can take its place.
            self.without_room = None;
        }
        self.hash = self.hash.wrapping_add(job_hash(&job));
        self.jobs.insert(job.key.clone(), job);
    }

    /// Removes the entry of a job. Returns false if there is none.
    pub(super) fn retire(&mut self, key: &Key) -> bool {
        let was_there = self.remove(key);
        if was_there {
            self.without_room = None;
        }
        was_there
    }

    fn remove(&mut self, key: &Key) -> bool {
        let Some((key, job)) = self.jobs.remove_entry(key) else {
            return false;
        };
        self.unscheduled.remove(&(job.latest.since, key));
        self.hash = self.hash.wrapping_sub(job_hash(&job));
        true
    }
}

/// Hashes a job as a snapshot of format version 4 has it. It contains no claim.
fn job_hash(job: &Job) -> u64 {
    let bytes = support::codec::encode(job).expect("a job is plain data");
    chain(0, bytes_hash(&bytes))
}
