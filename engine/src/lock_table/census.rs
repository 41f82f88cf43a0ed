//! Finds out which clients fill two limited parts of the table, so that a notice can name them to
//! an operator. No decision depends on it.
//!
//! - Every sticky grant, record and reservation takes one of a fixed number of *places*. (A
//!   reservation keeps room for the record of a run in progress.)
//! - The *job table* has an entry for each job. When it is full, a new job *evicts* an old entry,
//!   but never that of a job that is scheduled, running or failing.

use std::collections::BTreeMap;

use wire::Key;

use super::LockTable;
use super::job_table::{JOBS_MAX, JobTable};
use super::tenure::Tenure;

/// A summary of a table's sticky grants, records and reservations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The number of places that are taken.
    pub places: usize,
    /// The identity and key prefix that take the most places.
    pub largest: Option<PlaceUser>,
    /// For each identity: the number of its sticky locks, not counting records, and the key of one
    /// of them as an example.
    pub locks: BTreeMap<String, (usize, Key)>,
    /// The last scheduled or failed job that found no room in the job table. It is cleared when an
    /// operator retires a job, which removes that job's entry.
    pub job_without_room: Option<Key>,
    /// `Some` once the jobs that cannot be evicted fill 80 % of the job table.
    pub job_crowd: Option<JobCrowd>,
}

/// A summary of the jobs that cannot be evicted: those that are scheduled, running or failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobCrowd {
    /// Their number.
    pub jobs: usize,
    /// The most common prefix of their keys.
    pub prefix: String,
    /// The number of these jobs whose keys have `prefix`.
    pub with_prefix: usize,
}

impl JobCrowd {
    fn of(table: &JobTable) -> Option<Self> {
        // Report nothing while the jobs that cannot be evicted fill less than 80 % of the table.
        let jobs = Some(table.kept()).filter(|kept| kept * 5 >= JOBS_MAX * 4)?;
        let mut counts = BTreeMap::<&str, usize>::new();
        for job in table.with_prefix("").filter(|job| !job.is_evictable()) {
            *counts.entry(job_stem(job.key.as_str())).or_default() += 1;
        }
        let (prefix, with_prefix) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let prefix = prefix.to_owned();
        Some(Self {
            jobs,
            prefix,
            with_prefix,
        })
    }
}

/// The places that one identity has taken under similar keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaceUser {
    /// The identity's name.
    pub identity: String,
    /// The common prefix of its keys.
    pub prefix: String,
    /// The number of its places.
    pub places: usize,
}

impl LockTable {
    /// Summarises the grants that have a tenure. Ordinary grants are not visited.
    pub fn census(&self) -> Census {
        let mut users: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        let mut locks: BTreeMap<&str, (usize, &Key)> = BTreeMap::new();
        for (key, held) in self.grants.tenured() {
            let (identity, tenure) = (held.applicant.identity(), held.tenure.as_deref());
            // A reservation holds its place for the future record, so group it by the record's key.
            let placed = match tenure {
                Some(Tenure::Reserving(record)) => record,
                _ => key,
            };
            *users.entry((identity, stem(placed.as_str()))).or_default() += 1;
            if held.sticky().is_some_and(|sticky| !sticky.is_record()) {
                locks.entry(identity).or_insert((0, key)).0 += 1;
            }
        }
        let largest = users.into_iter().max_by_key(|(_, places)| *places);
        let owned = |(identity, (count, key)): (&str, (usize, &Key))| {
            (identity.to_owned(), (count, key.clone()))
        };
        Census {
            places: self.grants.tenures(),
            largest: largest.map(|((identity, prefix), places)| PlaceUser {
                identity: identity.to_owned(),
                prefix: prefix.to_owned(),
                places,
            }),
            locks: locks.into_iter().map(owned).collect(),
            job_without_room: self.jobs.as_ref().and_then(|jobs| jobs.without_room()),
            job_crowd: self.jobs.as_ref().and_then(JobCrowd::of),
        }
    }
}

/// Guesses the prefix that one program's keys share, by cutting off the part that looks like an id.
/// The cut comes after an `@`, or before the first word that contains a digit, whichever is
/// earlier. So `orders@8812` gives `orders@`, and `order-8812@paid` gives `order-`.
fn stem(key: &str) -> &str {
    let job = key.split_inclusive('@').next().unwrap_or(key);
    match job.split_once(|c: char| c.is_ascii_digit()) {
        // `head` ends before the first digit. Drop its last letters too, since they begin an id
        // such as `ab12`.
        Some((head, _)) => match head.trim_end_matches(char::is_alphabetic) {
            // The digit is in the first word, as in `s3-sync`. That is a name, so keep it.
            "" => job,
            stem => stem,
        },
        None => job,
    }
}

/// As [`stem`], but if that cuts nothing off, drops the part after the last separator:
/// `digest/alice` gives `digest/`.
fn job_stem(key: &str) -> &str {
    let stem = stem(key);
    let folder = stem.rfind(['/', ':', '-', '_']).filter(|_| stem == key);
    folder.map_or(stem, |end| &key[..=end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_by_what_precedes_their_ids() {
        for (key, expected) in [
            ("orders@8812", "orders@"),
            ("order-8812@paid", "order-"),
            ("pay/order/ab12cd@paid", "pay/order/"),
            ("s3-sync@20815", "s3-sync@"),
            ("deploy/production", "deploy/production"),
        ] {
            assert_eq!(stem(key), expected);
        }
        for (key, expected) in [
            ("digest/alice", "digest/"),
            ("digest/user-17/daily", "digest/user-"),
            ("backup", "backup"),
        ] {
            assert_eq!(job_stem(key), expected);
        }
    }
}
