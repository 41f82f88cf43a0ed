//! An open data directory: the log, the metadata and the snapshots, each checked against the
//! others.
//!
//! **First start.** The `format` file is written first, then the WAL, then the metadata with the
//! node id, each durable before the next. The metadata is what makes the directory count. Without
//! it, and with a WAL that was never used, a first start was interrupted and begins again. With it,
//! the WAL must be there. So a directory that has lost one half is never taken for a new one, which
//! would give a node that has voted an empty memory. A directory that has lost both halves *is* a
//! new one, with a new node id: the cluster decides about such a node, not the store.

use std::fs::File;
use std::io;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::disk::Directory;
use crate::error::Error;
use crate::failure::Failure;
use crate::metadata::MetadataStore;
use crate::snapshots::SnapshotStore;
use crate::vote_copy::VoteCopy;
use crate::wal::{self, Wal};

/// The state with which a node begins a new cluster.
#[derive(Debug)]
pub struct ClusterStart<'a> {
    /// The id of the new cluster.
    pub cluster_id: u128,
    /// The node's id in it.
    pub node_id: u64,
    /// The description of the first snapshot.
    pub meta: &'a [u8],
    /// The data of that snapshot.
    pub data: &'a [u8],
    /// The name and the content of the one small value that replaces all others.
    pub value: (&'a str, &'a [u8]),
}

/// The parts of an open directory. They are dropped in this order: the log writes its queue, the
/// copy of the vote is finished, and then the lock is released.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    pub(crate) wal: Wal,
    pub(crate) vote_copy: VoteCopy,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) metadata: Arc<MetadataStore>,
    pub(crate) failure: Failure,
    /// Notified when a read fails of which the running node has the content in memory.
    pub(crate) failed_reads: Arc<Notify>,
    _lock: File,
}

impl DataDirectory {
    /// Opens the log in one directory, and the metadata and snapshots in the other, or makes them.
    /// Keeps `lock` until all of them are closed.
    pub(crate) fn open(
        wal_directory: Arc<dyn Directory>,
        metadata_directory: Arc<dyn Directory>,
        segment_bytes: u32,
        lock: File,
    ) -> Result<DataDirectory, Error> {
        let failure = Failure::new();
        let metadata = Arc::new(MetadataStore::open(metadata_directory, failure.clone())?);
        let store_id = match metadata.current() {
            Some(current) => current.store_id,
            None => create(&*wal_directory, &metadata, segment_bytes)?,
        };
        let version = metadata.version().clone();
        let wal = Wal::open(
            wal_directory,
            store_id,
            segment_bytes,
            version,
            failure.clone(),
        )?;
        metadata.attach(wal.watermark())?;
        check_vote(&wal, &metadata)?;
        check_snapshot(&wal, &metadata)?;
        let failed_reads = Arc::new(Notify::new());
        let snapshots = SnapshotStore::on_disk(Arc::clone(&metadata), Arc::clone(&failed_reads));
        snapshots.verify()?;
        let vote_copy = VoteCopy::start(Arc::clone(&metadata))
            .map_err(|error| Error::io("start threads for", &wal.path(), error))?;
        Ok(DataDirectory {
            wal,
            vote_copy,
            snapshots,
            metadata,
            failure,
            failed_reads,
            _lock: lock,
        })
    }

    /// Does what the threads of the store would do now, in a simulation.
    pub(crate) fn step(&self) {
        self.wal.step();
        self.vote_copy.step();
    }

    /// See [`Storage::begin_cluster`](crate::Storage::begin_cluster).
    pub(crate) fn begin_cluster(&self, start: &ClusterStart<'_>) -> Result<(), Error> {
        let (name, value) = start.value;
        self.snapshots
            .save_with(start.meta, start.data, |metadata| {
                metadata.cluster_id = Some(start.cluster_id);
                metadata.node_id = start.node_id;
                metadata.values = [(name.to_owned(), value.to_owned())].into();
            })
    }

    /// Returns the number of the current snapshot; 0 if there is none.
    pub(crate) fn snapshot_number(&self) -> u64 {
        snapshot_number(&self.metadata)
    }
}

fn snapshot_number(metadata: &MetadataStore) -> u64 {
    metadata.snapshot().map_or(0, |snapshot| snapshot.number)
}

/// Makes the WAL and the metadata of a new node, and returns the store's id.
fn create(
    wal_directory: &dyn Directory,
    metadata: &MetadataStore,
    segment_bytes: u32,
) -> Result<u128, Error> {
    if wal::is_used(wal_directory)? {
        let what = "this node's metadata is missing or damaged, but its log was in use";
        return Err(Error::corrupted(&metadata.path(), what));
    }
    let mut random = [0; 24];
    getrandom::fill(&mut random).map_err(|error| {
        let error = io::Error::other(error.to_string());
        Error::io("make a random id for", &metadata.path(), error)
    })?;
    let (node_id, store_id) = random.split_at(8);
    let node_id = u64::from_le_bytes(node_id.try_into().expect("8 bytes"));
    let store_id = u128::from_le_bytes(store_id.try_into().expect("16 bytes"));
    wal::create(wal_directory, store_id, segment_bytes)?;
    metadata.create(node_id, store_id)?;
    Ok(store_id)
}

/// Refuses a log that is older than the copy of its vote.
fn check_vote(wal: &Wal, metadata: &MetadataStore) -> Result<(), Error> {
    let vote = wal.recovered().vote.as_ref().map_or(0, |vote| vote.number);
    let copied = metadata
        .current()
        .and_then(|current| current.vote.as_ref().map(|vote| vote.number))
        .unwrap_or(0);
    if copied > vote {
        let what = format!("the newest vote is number {vote}, but number {copied} was durable");
        return Err(Error::corrupted(&wal.path(), what));
    }
    Ok(())
}

/// Refuses a snapshot that is older than the purge of the log.
fn check_snapshot(wal: &Wal, metadata: &MetadataStore) -> Result<(), Error> {
    let snapshot = snapshot_number(metadata);
    let purge = wal.recovered().purged.as_ref();
    let needed = purge.map_or(0, |purge| purge.snapshot);
    if needed > snapshot {
        let what = format!(
            "the newest snapshot is number {snapshot}, but the log was purged up to number {needed}"
        );
        return Err(Error::corrupted(&metadata.path(), what));
    }
    Ok(())
}
