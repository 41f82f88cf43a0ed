//! The current snapshot on disk, which is only ever replaced by a newer one.
//!
//! Two tasks can write a snapshot, so this could happen:
//!
//! 1. The node starts to build a snapshot at index 100, in the background.
//! 2. The leader sends a snapshot at index 200. The node stores it, and purges its log up to 200.
//! 3. The build finishes, and replaces the stored snapshot. Entries 101 to 200 are now in neither
//!    the snapshot nor the log, so the node cannot restart.
//!
//! So writers take turns, and a build that finds a newer snapshot leaves it in place.
//!
//! All reading, writing and encoding here runs on the blocking pool.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use storage::SnapshotStore;
use storage::raft_formats::{Formatted, HasFormat};
use support::metrics::{Counter, DurationHistogram};

use crate::type_config::{LogId, TypeConfig};
use engine::lock_table::{self, Image, LockTable};
use support::codec::{self, Format};
use support::machine::spawn_blocking;

pub(crate) const META_FORMAT: MetaFormat = MetaFormat(Format {
    what: "a snapshot's description",
});

/// The format of a snapshot's description on disk: its last log id, and the membership at that
/// point.
pub(crate) struct MetaFormat(Format);

impl MetaFormat {
    pub(crate) fn encode(self, version: u8, meta: &SnapshotMetaOf<TypeConfig>) -> Vec<u8> {
        self.0.encode(version, &meta.to_format())
    }

    pub(crate) fn decode(self, bytes: &[u8]) -> Result<SnapshotMetaOf<TypeConfig>, codec::Error> {
        self.0.decode(bytes).map(|Formatted(meta)| meta)
    }
}

/// The current snapshot. Clones share it.
#[derive(Clone)]
pub(super) struct CurrentSnapshot {
    snapshots: SnapshotStore,
    /// The log id of the current snapshot, once this process has read or written one. Until then it
    /// is `None`, and any snapshot that this process builds is written. That is safe, because the
    /// process cannot build a snapshot that is older than the one from which it started.
    newest: Arc<Mutex<Option<LogId>>>,
    metrics: Arc<SnapshotMetrics>,
}

/// Metrics of snapshots.
#[derive(Debug, Default)]
pub struct SnapshotMetrics {
    /// The time to encode and write a snapshot of this node's own table.
    pub builds: DurationHistogram,
    /// Snapshots that came from a leader and were installed.
    pub received: Counter,
    /// Size of the newest one that was written, in bytes.
    pub newest_bytes: AtomicU64,
}

impl CurrentSnapshot {
    pub(super) fn new(snapshots: SnapshotStore) -> Self {
        Self {
            snapshots,
            newest: Arc::default(),
            metrics: Arc::default(),
        }
    }

    /// Returns the snapshot metrics.
    pub(super) fn metrics(&self) -> Arc<SnapshotMetrics> {
        Arc::clone(&self.metrics)
    }

    /// Returns the format version that this node writes.
    pub(super) fn written_version(&self) -> u8 {
        self.snapshots.written_version().get()
    }

    /// Makes this node write this format version from now on. The change is durable when the call
    /// returns.
    pub(super) async fn raise_version(&self, version: u8) -> io::Result<()> {
        let snapshots = self.snapshots.clone();
        blocking(move || {
            let raised = snapshots.raise_written_version(version);
            raised.map_err(io::Error::other)
        })
        .await
    }

    /// Reads the current snapshot.
    pub(super) async fn load(&self) -> io::Result<Option<SnapshotOf<TypeConfig, Bytes>>> {
        let current = self.clone();
        blocking(move || current.read()).await
    }

    /// Encodes `image`, a copy of the lock table, without writing it to disk.
    pub(super) async fn encode(&self, image: Image) -> io::Result<Bytes> {
        let version = self.snapshots.written_version().get();
        blocking(move || Ok(image.encode(version).into())).await
    }

    /// Encodes `image`, a copy of the lock table, and returns the bytes. Makes them the current
    /// snapshot, unless a newer one has been stored meanwhile.
    pub(super) async fn build(
        &self,
        meta: SnapshotMetaOf<TypeConfig>,
        image: Arc<Image>,
    ) -> io::Result<Bytes> {
        let current = self.clone();
        blocking(move || {
            let begun = Instant::now();
            let version = current.snapshots.written_version().get();
            let data = Bytes::from(image.encode(version));
            let mut newest = current.newest();
            if *newest <= meta.last_log_id {
                current.write(&mut newest, &meta, &data)?;
            }
            current.metrics.builds.observe(begun.elapsed());
            Ok(data)
        })
        .await
    }

    /// Decodes a received snapshot and makes it the current one. If it cannot be decoded, nothing
    /// is replaced.
    pub(super) async fn receive(
        &self,
        meta: SnapshotMetaOf<TypeConfig>,
        data: Bytes,
    ) -> io::Result<LockTable> {
        let current = self.clone();
        blocking(move || {
            let table = LockTable::decode(&data).map_err(io::Error::other)?;
            // The cluster may have switched its format version in an entry that this snapshot
            // covers. This node will never apply that entry, so it takes the version from the
            // snapshot.
            let version = lock_table::format_version(&data).map_err(io::Error::other)?;
            let raised = current.snapshots.raise_written_version(version);
            raised.map_err(io::Error::other)?;
            let mut newest = current.newest();
            // At startup, openraft loads the stored snapshot and passes it to this function too.
            // Its log id then equals `newest`, and it need not be written again. A `newest` of
            // `None` proves no such thing, because it can mean that nothing is stored.
            if newest.is_none() || *newest != meta.last_log_id {
                current.write(&mut newest, &meta, &data)?;
                current.metrics.received.add_one();
                let (index, bytes) = (meta.last_log_id.map_or(0, |id| id.index()), data.len());
                tracing::info!(index, bytes, "installed a snapshot from the leader");
            }
            Ok(table)
        })
        .await
    }

    /// Reads the current snapshot, and remembers its log id. Blocks on the disk.
    fn read(&self) -> io::Result<Option<SnapshotOf<TypeConfig, Bytes>>> {
        let mut newest = self.newest();
        let Some(stored) = self.snapshots.load().map_err(io::Error::other)? else {
            return Ok(None);
        };
        let meta: SnapshotMetaOf<TypeConfig> =
            META_FORMAT.decode(&stored.meta).map_err(io::Error::other)?;
        *newest = meta.last_log_id;
        Ok(Some(SnapshotOf::<TypeConfig, Bytes> {
            meta,
            snapshot: stored.data,
        }))
    }

    /// Stores a snapshot, and updates `newest`, whose lock the caller holds. Blocks on the disk.
    fn write(
        &self,
        newest: &mut Option<LogId>,
        meta: &SnapshotMetaOf<TypeConfig>,
        data: &[u8],
    ) -> io::Result<()> {
        let version = self.snapshots.written_version().get();
        self.snapshots
            .save(&META_FORMAT.encode(version, meta), data)
            .map_err(io::Error::other)?;
        *newest = meta.last_log_id;
        let bytes = data.len() as u64;
        self.metrics.newest_bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Locks the log id of the current snapshot. The lock is held while the disk is read or
    /// written, so that writers take turns.
    fn newest(&self) -> MutexGuard<'_, Option<LogId>> {
        // A panic under the lock leaves either the old id or the new one, and both are valid.
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs `work` where it may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}
