//! The state of a node that survives a power cut, and the check that no vote or acknowledgement
//! leaves the node before it is part of that state.
//!
//! The transport reports each [`Promise`] as it sends it. The check cuts the power of a copy of the
//! disk and opens the store on it, before the disk has had another turn. That is too slow for every
//! acknowledgement, so most of those pass unread whose entries the log's writer has finished with.

use std::error::Error;

use futures_util::FutureExt;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use raft::type_config::{LogId, SnapshotMeta, TypeConfig};
use storage::{Crash, SimulatedDisk, Storage};
use support::codec::Format;
use support::machine::Promise;

use crate::server::open_storage;

/// Of so many promises one is read from the disk, whatever the log's writer has finished.
const READ_ONE_IN: u64 = 256;

/// The vote and the end of the log that a start finds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DurableState {
    /// The term and the candidate.
    vote: Option<(u64, u64)>,
    /// The term and index of the newest entry, of the log or the snapshot.
    pub(crate) last: Option<(u64, u64)>,
}

impl DurableState {
    /// Reads the state that a power cut would leave now. The disk itself does not change.
    pub(crate) fn read(disk: &SimulatedDisk) -> Result<Self, Box<dyn Error>> {
        let storage = open_storage(&disk.after(Crash::PowerCut))?;
        let mut log = storage.log_store::<TypeConfig>()?;
        let vote = log.read_vote().now_or_never().expect("it is in memory")?;
        let mut last = last_entry(&storage);
        if let Some(snapshot) = storage.snapshots().load()? {
            let meta: SnapshotMeta = Format { what: "a snapshot" }.decode(&snapshot.meta)?;
            last = last.max(meta.last_log_id.map(term_and_index));
        }
        Ok(Self {
            vote: vote.map(|vote| (vote.leader_id.term, vote.leader_id.voted_for)),
            last,
        })
    }

    /// Returns true if a node that starts with this state keeps the promise. A later term keeps
    /// every promise: its leader may have replaced the entries.
    fn keeps(&self, promise: Promise) -> bool {
        let Some((own_term, voted_for)) = self.vote else {
            return false;
        };
        match promise {
            Promise::Vote { term, candidate } => {
                own_term > term || (own_term == term && voted_for == candidate)
            }
            Promise::Entries { term, last } => {
                own_term > term || (own_term == term && self.last >= last)
            }
        }
    }
}

/// Returns a log id in the form in which promises have it. The order is the same.
pub(crate) fn term_and_index(id: LogId) -> (u64, u64) {
    (id.leader_id.term, id.index)
}

/// Returns the newest entry that was submitted to the log.
fn last_entry(storage: &Storage) -> Option<(u64, u64)> {
    let mut log = storage.log_store::<TypeConfig>().ok()?;
    let state = log.get_log_state().now_or_never()?.ok()?;
    state.last_log_id.map(term_and_index)
}

/// Compares the promises of one process with its disk.
#[derive(Default)]
pub(crate) struct PromiseCheck {
    /// The state that was read last, with the entries that were written since.
    written: DurableState,
    count: u64,
}

impl PromiseCheck {
    /// Notes that the log's writer has finished all that was submitted to it.
    pub(crate) fn note_written(&mut self, storage: &Storage) {
        self.written.last = last_entry(storage);
    }

    /// Fails if a power cut at this moment would break the promise.
    pub(crate) fn check(&mut self, promise: Promise, disk: &SimulatedDisk) -> Result<(), String> {
        self.count += 1;
        if self.written.keeps(promise) && !self.count.is_multiple_of(READ_ONE_IN) {
            return Ok(());
        }
        // A disk that a fault has corrupted shows nothing. `inspect::durability` reports all
        // others.
        let Ok(durable) = DurableState::read(disk) else {
            return Ok(());
        };
        self.written = durable;
        match durable.keeps(promise) {
            true => Ok(()),
            false => Err(format!("sends {promise:?}, and its disk has {durable:?}")),
        }
    }
}
