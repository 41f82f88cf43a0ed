//! Notices about sticky locks, records and jobs, in both modes. Handles:
//!
//! - *Places that run out.* Jobs and freezes would be refused without any warning.
//! - *Locks whose identity is gone,* as after the move from `AUTH_TOKEN` to identities. Names count
//!   within an identity, so no client can release them, and some never expire.
//! - *A full job table.* A job without an entry still runs, but could fail or stop unnoticed.

use engine::lock_table::{Census, JOBS_MAX};
use raft::node::{Notices, Topic};
use wire::STICKY_GRANTS_MAX;

use crate::identities::Identities;

/// The notice begins at 80 % of the places that all share.
const PLACES_WARNED: usize = (STICKY_GRANTS_MAX * 4).div_ceil(5);

/// A census delays commits, so one poll is skipped for every so many places that it has counted.
const PLACES_PER_POLL: usize = 2_048;

/// The maximum number of identities that a notice names.
const NAMED_MAX: usize = 3;

/// Updates `notices`, and returns the number of polls to skip.
pub(super) fn check(census: &Census, identities: &Identities, notices: &Notices) -> usize {
    notices.set_with_keys(Topic::StickyPlaces, places(census));
    notices.set_with_keys(Topic::OrphanedLocks, orphans(census, identities));
    notices.set_with_keys(Topic::JobTable, full_job_table(census));
    (census.places + census.job_crowd.as_ref().map_or(0, |crowd| crowd.jobs)) / PLACES_PER_POLL
}

fn places(census: &Census) -> Option<(String, String)> {
    let largest = census.largest.as_ref();
    let largest = largest.filter(|_| census.places >= PLACES_WARNED)?;
    let text = format!(
        "sticky locks and records of runs take {} places, and beyond {STICKY_GRANTS_MAX} a job \
         with many records is refused. Give that job a shorter `remember`, and do not use `once` \
         to deduplicate messages. The largest user has {} places, as the identity {:?}",
        census.places, largest.places, largest.identity
    );
    Some((text, format!(", under the prefix {:?}", largest.prefix)))
}

fn full_job_table(census: &Census) -> Option<(String, String)> {
    let crowd = census.job_crowd.as_ref();
    let largest = crowd.map_or(String::new(), |crowd| {
        format!(
            ". {} jobs have the prefix {:?}",
            crowd.with_prefix, crowd.prefix
        )
    });
    let remedy = "Remove unused jobs with `ticketing jobs --retire KEY` or `--retire 'PREFIX*'`";
    let Some(key) = &census.job_without_room else {
        let text = format!(
            "{} jobs are scheduled, running or failing, and the table has room for {JOBS_MAX}. \
             Beyond that, a job is not watched. {remedy}",
            crowd?.jobs
        );
        return Some((text, largest));
    };
    let text = format!(
        "the table of {JOBS_MAX} jobs had no room for a scheduled or failed job. It still runs, \
         but no alert reports if it fails or stops. {remedy}"
    );
    Some((
        text,
        format!(". The latest such job is {:?}{largest}", key.as_str()),
    ))
}

fn orphans(census: &Census, identities: &Identities) -> Option<(String, String)> {
    let all = census.locks.iter();
    let orphaned = Vec::from_iter(all.filter(|(name, _)| !identities.has_name(name)));
    let total: usize = orphaned.iter().map(|(_, (count, _))| count).sum();
    let named = orphaned.iter().take(NAMED_MAX);
    let (names, keys): (Vec<_>, Vec<_>) = named
        .map(|(name, (_, key))| (format!("{name:?}"), format!("{:?}", key.as_str())))
        .unzip();
    let text = format!(
        "sticky locks of an identity that no longer exists ({}): {total}. No client can renew or \
         release them. Find them with `ticketing locks`, and end each with `ticketing release \
         --force`",
        names.join(", ")
    );
    (total > 0).then(|| (text, format!(". Their keys include {}", keys.join(", "))))
}

#[cfg(test)]
mod tests {
    use engine::lock_table::PlaceUser;

    use super::*;

    #[test]
    fn the_notice_begins_at_four_fifths_and_only_its_second_part_names_keys() {
        let census = |places| Census {
            places,
            largest: Some(PlaceUser {
                identity: "shop".to_owned(),
                prefix: "orders@".to_owned(),
                places: 13_000,
            }),
            ..Census::default()
        };
        assert_eq!(places(&census(13_107)), None);
        let (text, keys) = places(&census(13_108)).unwrap();
        assert!(text.ends_with(r#"13000 places, as the identity "shop""#));
        assert!(!text.contains("orders") && keys.contains(r#""orders@""#));
    }
}
