//! Logs a line for each ended grant under the configured prefixes, as a record that outlives the
//! process.
//!
//! Every node writes its own line. If only the leader did, a failover would lose the grants that
//! were committed just before it, and no node could know which. The copies have the same token.
//!
//! Handles:
//!
//! - *A restart.* Replayed entries are not logged again. A node that crashed may not have logged
//!   the last of them, and a snapshot skips entries, so both are reported as a gap.
//! - *More lines than standard error takes.* These lines may fill only half of the log's queue, so
//!   that they never displace a warning. The rest is dropped, counted and reported.

use std::sync::atomic::{AtomicU64, Ordering};

use support::log_limiter::LogLimiter;
use wire::Key;

use super::api::PastGrant;
use crate::logging;

/// The maximum number of lines for one batch. Only a mass expiry has more, and formatting them all
/// would delay heartbeats.
const BATCH_LINES_MAX: usize = 2048;

/// See the module's documentation.
pub(super) struct GrantLog {
    prefixes: Vec<String>,
    dropped: AtomicU64,
    /// The part of `dropped` that the log has reported.
    reported: AtomicU64,
    reports: LogLimiter,
}

impl GrantLog {
    pub(super) fn new(prefixes: Vec<String>) -> Self {
        Self {
            prefixes,
            dropped: AtomicU64::new(0),
            reported: AtomicU64::new(0),
            reports: LogLimiter::default(),
        }
    }

    /// Returns true if a grant of `key` gets a line, in a batch that already has `lines`.
    pub(super) fn admits(&self, key: &Key, lines: usize) -> bool {
        let is_covered = |prefix: &String| key.as_str().starts_with(prefix);
        self.prefixes.iter().any(is_covered) && self.keep_if(lines < BATCH_LINES_MAX)
    }

    /// Writes the lines of a batch, and reports earlier drops once there is room.
    pub(super) fn write(&self, lines: &[(Key, PastGrant)]) {
        for (key, grant) in lines {
            if self.keep_if(logging::has_spare_room()) {
                write_line(key, grant);
            }
        }
        let dropped = self.dropped();
        if dropped > self.reported.load(Ordering::Relaxed)
            && logging::has_spare_room()
            && self.reports.admit().is_some()
        {
            let grants = dropped - self.reported.swap(dropped, Ordering::Relaxed);
            tracing::warn!(grants, "ended grants were not logged");
        }
    }

    pub(super) fn report_gap(&self) {
        if !self.prefixes.is_empty() {
            tracing::info!(
                "the log of ended grants resumes: a restart or a snapshot may have skipped some, \
                 which other nodes have logged"
            );
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Counts a dropped line unless there is room for it. Returns `has_room`.
    fn keep_if(&self, has_room: bool) -> bool {
        if !has_room {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        has_room
    }
}

fn write_line(key: &Key, grant: &PastGrant) {
    tracing::info!(
        key = key.as_str(),
        token = grant.token,
        identity = grant.identity,
        label = grant.label,
        name = grant.name,
        record = grant.record.then_some(true),
        limit = grant.limit,
        started = grant.started.rfc3339(),
        ended = grant.ended.map(|ended| ended.rfc3339()),
        exact = grant.started.exact && grant.ended.is_some_and(|ended| ended.exact),
        held_ms = grant.held_ms,
        waited_ms = grant.waited_ms,
        end = grant.end,
        slot = grant.slot,
        run = grant.run,
        outcome = grant.outcome,
        reason = grant.reason,
        "a grant ended"
    );
}
