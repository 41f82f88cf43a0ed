//! Tracks the append streams that leaders currently have open to this node. An *append stream* is a
//! connection on which a leader sends entries or heartbeats. A leader is identified by its
//! *committed vote*, which is its term and its node id.
//!
//! When a leader's process dies, its operating system closes these connections at once. So this
//! node can suspect the failure long before its election timer expires. It can also tell a peer
//! that asks whether it has lost the leader too.
//!
//! A leader has several connections to a node, for replication and for heartbeats. Only the end of
//! the last one is reported, so replacing a single connection raises no alarm.
//!
//! The state of these streams is only a hint, and safety does not depend on it. A leader behind a
//! cut cable keeps its streams until the kernel closes them, and a closed stream does not prove
//! that the leader is gone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc;

use crate::type_config::Vote;

/// The maximum number of queued reports. Further ones are dropped, which is harmless for a hint.
const ENDED_QUEUED_MAX: usize = 64;

/// Reports that the last append stream of a leader ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderStreamEnded {
    /// The committed vote that the stream carried last.
    pub vote: Vote,
}

/// Counts the open append streams of each leader.
#[derive(Clone, Debug)]
pub(crate) struct LeaderStreams {
    /// The number of open streams, by term and leader's id. An entry is removed with its last
    /// stream, so the map is never larger than the number of connections.
    open: Arc<Mutex<BTreeMap<(u64, u64), usize>>>,
    ended: mpsc::Sender<LeaderStreamEnded>,
}

impl LeaderStreams {
    /// Creates the counter, and the receiver of its reports.
    pub(crate) fn new() -> (Self, mpsc::Receiver<LeaderStreamEnded>) {
        let (ended, receiver) = mpsc::channel(ENDED_QUEUED_MAX);
        let open = Arc::default();
        (Self { open, ended }, receiver)
    }

    /// Counts a stream of the leader with this committed vote until the result is dropped.
    pub(crate) fn open(&self, vote: Vote) -> LeaderStream {
        *self.lock().entry(key(&vote)).or_default() += 1;
        LeaderStream {
            streams: self.clone(),
            vote,
        }
    }

    /// Returns true if the leader with this committed vote has an open stream.
    pub(crate) fn has_open(&self, vote: &Vote) -> bool {
        // An uncommitted vote names a candidate, not a leader.
        vote.committed && self.lock().contains_key(&key(vote))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(u64, u64), usize>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(vote: &Vote) -> (u64, u64) {
    (vote.leader_id.term, vote.leader_id.voted_for)
}

/// A guard that counts one open append stream. Dropping a leader's last guard sends the report.
#[derive(Debug)]
pub(crate) struct LeaderStream {
    streams: LeaderStreams,
    vote: Vote,
}

impl LeaderStream {
    /// Returns the committed vote of the leader.
    pub(crate) fn vote(&self) -> &Vote {
        &self.vote
    }
}

impl Drop for LeaderStream {
    fn drop(&mut self) {
        let mut open = self.streams.lock();
        let Some(count) = open.get_mut(&key(&self.vote)) else {
            return;
        };
        *count -= 1;
        if *count == 0 {
            open.remove(&key(&self.vote));
            let report = LeaderStreamEnded { vote: self.vote };
            // If the queue is full, drop the report. The election timer still notices a dead
            // leader.
            let _ = self.streams.ended.try_send(report);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(term: u64, leader: u64) -> Vote {
        Vote::new_committed(term, leader)
    }

    #[test]
    fn only_the_end_of_the_last_stream_is_reported() {
        let (streams, mut ended) = LeaderStreams::new();
        let replication = streams.open(vote(3, 7));
        let heartbeats = streams.open(vote(3, 7));
        drop(replication);
        assert!(streams.has_open(&vote(3, 7)));
        assert!(ended.try_recv().is_err());
        drop(heartbeats);
        assert!(!streams.has_open(&vote(3, 7)));
        assert_eq!(ended.try_recv(), Ok(LeaderStreamEnded { vote: vote(3, 7) }));
    }

    #[test]
    fn streams_of_other_votes_do_not_count() {
        let (streams, _ended) = LeaderStreams::new();
        let _open = streams.open(vote(3, 7));
        assert!(!streams.has_open(&vote(4, 7)));
        assert!(!streams.has_open(&vote(3, 8)));
        assert!(!streams.has_open(&Vote::new(3, 7)));
    }

    #[test]
    fn a_full_queue_of_reports_blocks_no_connection() {
        let (streams, mut ended) = LeaderStreams::new();
        for term in 0..1000 {
            drop(streams.open(vote(term, 7)));
        }
        let mut reports = 0;
        while ended.try_recv().is_ok() {
            reports += 1;
        }
        assert_eq!(reports, ENDED_QUEUED_MAX);
    }
}
