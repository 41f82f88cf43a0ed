//! The progress of replication: which entries each follower has acknowledged to this leader, and
//! which ones the leader still sends.
//!
//! It serves to detect *a follower that has lost entries,* for example because its disk was reset
//! to an older state. openraft assumes that this never happens:
//!
//! 1. The follower has acknowledged entry 100, but its log now ends at 90.
//! 2. The leader sends entry 101. The follower replies with a *conflict*, because it lacks entry
//!    100.
//! 3. openraft searches for the last entry that both have, but only from 100 on. It finds none, and
//!    retries thousands of times a second.
//!
//! So a conflict at an acknowledged entry is never passed to openraft. The request fails instead,
//! which makes openraft back off. The follower is also reported to the node, which bars it from the
//! cluster as it would an old copy (rule 6 in [`incarnation`](crate::incarnation)). Any other
//! conflict halves the range that openraft searches, and so cannot repeat forever.
//!
//! A conflict counts as lost entries only if the entry was acknowledged in the same term, and
//! *before* the request was sent. A healthy follower never reports such a conflict. Within a term
//! it never replaces entries from that term's leader, and once it knows of a higher term, it
//! replies with that term instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum number of followers that are remembered. A cluster has a handful at a time, but each
/// replaced node has a new id, so the one that has been silent longest is dropped.
const FOLLOWERS_MAX: usize = 128;

/// The progress of all followers.
#[derive(Debug)]
pub(crate) struct ReplicationProgress {
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// The ids of the followers that have lost entries.
    with_lost_entries: watch::Sender<BTreeSet<u64>>,
    /// The index of the first entry that may still be sent. Earlier ones are due to be purged, and
    /// a follower that needs them gets a snapshot.
    first_sent: AtomicU64,
    /// The term whose requests are suppressed, or 0 for none. No leader has term 0.
    ///
    /// A leader that has lost its quorum sets this. Followers do not vote while they hear from a
    /// leader, so its requests could keep them from electing a new one.
    quiet_term: AtomicU64,
}

#[derive(Debug)]
struct Follower {
    match_index: MatchIndex,
    /// When its newest acknowledgement arrived.
    heard: Instant,
}

/// The newest entry that a follower has acknowledged (`matchIndex` in the Raft paper, figure 2).
/// `term` is the term of the leader that got the acknowledgement, not that of the entry. It is
/// compared first, so an acknowledgement in a later term always wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MatchIndex {
    term: u64,
    index: Option<u64>,
}

impl ReplicationProgress {
    /// Creates the progress of followers that have acknowledged nothing yet.
    pub(crate) fn new() -> Self {
        Self {
            followers: Mutex::default(),
            with_lost_entries: watch::Sender::new(BTreeSet::new()),
            first_sent: AtomicU64::new(0),
            quiet_term: AtomicU64::new(0),
        }
    }

    /// Records that `follower` has acknowledged all entries up to `index` to the leader of `term`.
    pub(crate) fn acknowledge(&self, follower: u64, term: u64, index: Option<u64>) {
        let (match_index, heard) = (MatchIndex { term, index }, Instant::now());
        let mut followers = self.followers();
        if let Some(known) = followers.get_mut(&follower) {
            // A heartbeat's reply may name an older entry than replication has reached, so keep the
            // maximum.
            known.match_index = match_index.max(known.match_index);
            known.heard = heard;
            return;
        }
        if followers.len() >= FOLLOWERS_MAX
            && let Some((&silent, _)) = followers.iter().min_by_key(|(_, known)| known.heard)
        {
            followers.remove(&silent);
        }
        followers.insert(follower, Follower { match_index, heard });
    }

    /// Returns when the newest acknowledgement of `follower` arrived.
    pub(crate) fn last_heard(&self, follower: u64) -> Option<Instant> {
        self.followers().get(&follower).map(|known| known.heard)
    }

    /// Returns true if `follower` has acknowledged the entry at `index` to the leader of `term`.
    pub(crate) fn is_acknowledged(&self, follower: u64, term: u64, index: u64) -> bool {
        let current = self
            .followers()
            .get(&follower)
            .map(|known| known.match_index);
        current.is_some_and(|current| current.term == term && current.index >= Some(index))
    }

    /// Records that `follower` no longer has entries that it acknowledged.
    pub(crate) fn report_lost_entries(&self, follower: u64) {
        self.with_lost_entries
            .send_if_modified(|followers| followers.insert(follower));
    }

    /// Returns all followers that ever lost entries.
    pub(crate) fn with_lost_entries(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.with_lost_entries.subscribe()
    }

    /// Stops sending entries up to `index`.
    pub(crate) fn stop_sending_up_to(&self, index: u64) {
        let first_sent = index.saturating_add(1);
        self.first_sent.fetch_max(first_sent, Ordering::Relaxed);
    }

    /// Returns true if the entry at `index` may still be sent, because it is not due to be purged.
    pub(crate) fn is_sent(&self, index: u64) -> bool {
        index >= self.first_sent.load(Ordering::Relaxed)
    }

    /// Suppresses all requests of `term`. `None` allows them again.
    pub(crate) fn set_quiet(&self, term: Option<u64>) {
        self.quiet_term.store(term.unwrap_or(0), Ordering::Relaxed);
    }

    /// Returns true if the leader of `term` may send nothing.
    pub(crate) fn is_quiet(&self, term: u64) -> bool {
        term != 0 && term == self.quiet_term.load(Ordering::Relaxed)
    }

    fn followers(&self) -> MutexGuard<'_, BTreeMap<u64, Follower>> {
        self.followers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_counts_in_its_term_only() {
        let progress = ReplicationProgress::new();
        progress.acknowledge(7, 3, Some(10));
        progress.acknowledge(7, 3, Some(8));
        assert!(progress.is_acknowledged(7, 3, 10));
        assert!(!progress.is_acknowledged(7, 3, 11));
        assert!(!progress.is_acknowledged(7, 4, 10), "another term");
        assert!(!progress.is_acknowledged(8, 3, 10), "another follower");
        progress.acknowledge(7, 4, Some(5));
        progress.acknowledge(7, 3, Some(20));
        let is_acknowledged = progress.is_acknowledged(7, 4, 6);
        assert!(!is_acknowledged, "a late answer of the old term");
    }

    #[tokio::test(start_paused = true)]
    async fn current_followers_are_tracked_after_any_number_of_replacements() {
        let progress = ReplicationProgress::new();
        progress.acknowledge(0, 3, Some(10));
        for replacement in 1..3 * FOLLOWERS_MAX as u64 {
            tokio::time::advance(std::time::Duration::from_secs(1)).await;
            progress.acknowledge(0, 3, None);
            progress.acknowledge(replacement, 3, Some(10));
            assert!(progress.is_acknowledged(replacement, 3, 10));
            assert!(progress.is_acknowledged(0, 3, 10));
        }
        assert_eq!(progress.followers().len(), FOLLOWERS_MAX);
    }
}
