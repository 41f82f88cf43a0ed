//! Retires one job, or all under a prefix.
//!
//! The coordinator drops retirements beyond its limit, and a failover loses those in flight. So
//! they are sent in batches, and each batch waits until the listing shows it as done.

use std::fmt;

use engine::coordinator::RETIREMENTS_MAX;
use tokio::time::{sleep, timeout};
use wire::Key;

use super::job_rows::Jobs;
use super::report::{CHANGE_TIMEOUT, NodeReport, NodeView, POLL_INTERVAL};

/// The first format version in which retiring the job that found no room ends the notice.
const WITHOUT_ROOM_VERSION: u8 = support::format_version::ORDERED_RUNS;

/// The jobs that a request names.
#[derive(Clone, Copy)]
pub(super) enum Selection<'a> {
    Key(&'a str),
    Prefix(&'a str),
}

impl Selection<'_> {
    /// Returns a text with which all of its keys begin.
    pub(super) fn prefix(&self) -> &str {
        let (Self::Key(text) | Self::Prefix(text)) = self;
        text
    }

    /// Returns its keys among `listed`, including that of a job that found no room.
    pub(super) fn keys(&self, listed: &Jobs, report: &NodeReport) -> Vec<Key> {
        let version = report.raft.as_ref().map(|it| it.overview.version_written);
        let without_room = listed.without_room.iter();
        let without_room =
            without_room.filter(|_| version.is_none_or(|v| v >= WITHOUT_ROOM_VERSION));
        let is_selected = |key: &&String| match self {
            Self::Key(own) => key == own,
            Self::Prefix(prefix) => key.starts_with(prefix),
        };
        let keys = without_room.chain(listed.jobs.iter().map(|job| &job.key));
        let keys = keys.filter(is_selected).filter_map(|key| key.parse().ok());
        keys.collect()
    }
}

impl fmt::Display for Selection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(f, "{key:?}"),
            Self::Prefix(prefix) => write!(f, "with the prefix {prefix:?}"),
        }
    }
}

/// Removes these jobs. Returns false if that is not seen to be done in time.
pub(super) async fn retire(view: &NodeView, keys: &[Key]) -> bool {
    let driver = view.server.driver();
    let done = async {
        // The other half is for the batch of a request that has given up.
        for batch in keys.chunks(RETIREMENTS_MAX / 2) {
            driver.retire(batch.to_vec()).await?;
            // They are applied in order, and the others may have run again since.
            let last = batch.last()?;
            while is_known(view, last).await? {
                sleep(POLL_INTERVAL).await;
            }
        }
        Some(())
    };
    timeout(CHANGE_TIMEOUT, done).await == Ok(Some(()))
}

async fn is_known(view: &NodeView, key: &Key) -> Option<bool> {
    let listing = view.server.driver().jobs(key.as_str().to_owned()).await?;
    let first = listing.jobs.first().map(|listed| &listed.job.key);
    Some(first == Some(key) || listing.without_room.as_ref() == Some(key))
}
