//! Reads the data of a stopped node, and starts a new cluster from it when a majority is lost.
//!
//! - *A survivor knows less than was granted.* An entry is acknowledged to its client before the
//!   followers hear that it is committed, so the whole log is counted, committed or not. Entries
//!   that never reached this node can't be: the caller answers them with a
//!   [`TokenFloor`](engine::lock_table::TokenFloor).
//! - *Nodes of the old cluster come back.* The new cluster and its node have new ids, so the two
//!   clusters exchange nothing.
//! - *Another cluster serves at the same addresses*: the old one, or one that was begun on another
//!   node by repeating the command. The node checks for that before its first grant; see
//!   `node/integrity/rivals.rs`.
//! - *A power cut in the middle.* The new cluster is one snapshot, which has the lock table and the
//!   membership. It becomes current together with the ids, in one write of the metadata. Its index
//!   is after the end of the old log, so each start drops that log, as it does after a crash
//!   behind a snapshot from a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine::lock_table::LockTable;
use futures_util::TryStreamExt;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{LogIdOptionExt, Membership, RaftLogReader, StoredMembership};
use storage::{ClusterStart, Storage};
use support::clock::MonotonicClock;

use crate::node::integrity::rivals::PendingCheck;
use crate::state_machine::{META_FORMAT, StateMachine};
use crate::type_config::{LogId, Peer, SnapshotMeta, TypeConfig};

/// The content of a data directory.
#[derive(Debug)]
pub struct StoredState {
    /// The newest entry, of the log or the snapshot.
    pub last: Option<LogId>,
    /// The index of the newest entry that this node knew to be committed.
    pub committed: Option<u64>,
    /// The token counter after that entry.
    pub tokens_committed: u64,
    /// The client addresses of the voters after the newest entry.
    pub voters: Vec<String>,
    /// The lock table after the newest entry.
    pub table: LockTable,
    /// The format version after the newest entry. It may be newer than the one that the node wrote.
    pub format_version: u8,
}

impl StoredState {
    /// Applies the snapshot and the whole log, in memory. An error names what can't be read.
    pub async fn read(storage: &Storage) -> io::Result<Self> {
        // Not on the node's own snapshots: an entry that is not committed must change no file.
        let snapshots = storage::memory::snapshots();
        let version = snapshots.written_version().clone();
        version.raise(storage.written_version().get());
        let (mut machine, _, progress) = StateMachine::new(0, Arc::new(MonotonicClock), snapshots);
        if let Some(stored) = storage.snapshots().load()? {
            let meta = META_FORMAT.decode(&stored.meta).map_err(io::Error::other)?;
            machine.install_snapshot(&meta, stored.data).await?;
        }
        let mut log = storage.log_store::<TypeConfig>()?;
        let (snapshot, _) = machine.applied_state().await?;
        let committed = log.read_committed().await?.index().max(snapshot.index());
        let tail = committed.map_or(0, |index| index + 1);

        let entries = log.entries_stream(snapshot.next_index()..tail).await;
        machine
            .apply(Box::pin(entries.map_ok(|entry| (entry, None))))
            .await?;
        let tokens_committed = progress.borrow().table.tokens_granted;
        let entries = log.entries_stream(tail..).await;
        machine
            .apply(Box::pin(entries.map_ok(|entry| (entry, None))))
            .await?;

        let (last, members) = machine.applied_state().await?;
        let voters = members.voter_ids().filter_map(|id| members.get_node(&id));
        Ok(Self {
            last,
            committed,
            tokens_committed,
            voters: voters.map(|peer| peer.client.clone()).collect(),
            table: machine.image().1.into(),
            format_version: version.get(),
        })
    }

    /// Makes the node of `storage`, which this was read from, the only member of a new cluster with
    /// this lock table. Returns the cluster's id when that is durable. Blocks on the disk.
    pub async fn begin_cluster(&self, storage: &Storage, own: Peer) -> io::Result<u128> {
        // No entry has a greater term than the vote, and the next election has a greater one.
        let vote = storage.log_store::<TypeConfig>()?.read_vote().await?;
        let term = vote.map_or(0, |vote| vote.leader_id().term);
        let first = Some(LogId::new_term_index(term, self.last.next_index()));
        let id = getrandom::u64()?;
        let members = Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, own)]));
        let meta = SnapshotMeta {
            last_log_id: first,
            last_membership: StoredMembership::new(first, members.map_err(io::Error::other)?),
        };
        let mut random = [0; 16];
        getrandom::fill(&mut random)?;
        let cluster_id = u128::from_le_bytes(random);
        storage
            .snapshots()
            .raise_written_version(self.format_version)?;
        let version = storage.written_version().get();
        // The table may be older than the version, and the new log will have no switch to it.
        let mut table = self.table.clone();
        table.switch_to(version);
        let mut image = table.image();
        // The old cluster may have granted these keys again, so their grants must not be renewed.
        image.forget_claims();
        let data = image.encode(version);
        let (now, end) = (self.table.summary().now, self.table.quarantine_end());
        let check = PendingCheck::new(Duration::from_nanos(end.0.saturating_sub(now.0)));
        storage.begin_cluster(&ClusterStart {
            cluster_id,
            node_id: id,
            meta: &META_FORMAT.encode(version, &meta),
            data: &data,
            value: (PendingCheck::STORED_AS, &check.encode()),
        })?;
        Ok(cluster_id)
    }
}
