//! The data directory of one node, as the other crates see it.
//!
//! ```text
//! data/format      text: which files there are in the directory
//! data/lock        held by the process that has the directory open
//! data/meta/       node id, cluster id, small values, copy of the vote, snapshots
//! data/wal/        log and vote
//! data/damaged/    the same of an earlier node here, if it was set aside; never read
//! ```
//!
//! **One process.** A second one would write to the same segments, so the directory has a file
//! lock. The lock ends with its process. A restart right after a kill or a stop waits for that
//! moment and does not fail.

use std::any::Any;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use support::format_version::WrittenVersion;
use tokio::sync::watch;

use crate::data_directory::{ClusterStart, DataDirectory};
use crate::directories::{create_directory, lock};
use crate::disk::{Directory, OsDirectory};
use crate::error::Error;
use crate::log::{LogStore, SubmittedLog};
use crate::metadata::{self, Metadata};
use crate::raft_formats::LogTypes;
use crate::scrub::StoredPart;
use crate::snapshots::SnapshotStore;
use crate::wal::{DiskReserve, LogMetrics, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, SPARE_SEGMENTS};
use crate::{disk_blocks, format, set_aside};

/// Default size of a segment.
pub const SEGMENT_BYTES: u32 = 4 << 20;

/// Settings of a data directory.
#[derive(Clone, Debug)]
pub struct Options {
    /// Size of a new log segment in bytes, 16 KiB to 256 MiB; existing segments keep theirs. An
    /// entry must fit into one segment. A new directory takes two segments at once, and
    /// [`SPARE_SEGMENTS`] more soon.
    pub segment_bytes: u32,
    /// Size of the space that each of the two snapshots has from the start, in bytes. Saving a
    /// larger snapshot needs room on the disk.
    pub snapshot_bytes: u64,
    /// Time to wait for another process to close the directory.
    pub lock_timeout: Duration,
}

impl Options {
    /// Returns the bytes of the segments and snapshot files that a new directory takes.
    fn preallocated_bytes(&self) -> u64 {
        (2 + SPARE_SEGMENTS as u64) * u64::from(self.segment_bytes) + 2 * self.snapshot_bytes
    }

    /// Shrinks the files to a tenth if `TEST_SMALL_FILES` is 1. Tests start hundreds of nodes, and
    /// would mostly wait for their zeros to be written. A shipped server lacks this code.
    #[cfg(feature = "simulation")]
    fn or_small_files(self) -> Options {
        if std::env::var_os("TEST_SMALL_FILES").is_none_or(|value| value != "1") {
            return self;
        }
        Options {
            segment_bytes: self.segment_bytes.min(1 << 20),
            snapshot_bytes: 0,
            ..self
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Options {
            segment_bytes: SEGMENT_BYTES,
            snapshot_bytes: 0,
            lock_timeout: Duration::from_secs(10),
        }
    }
}

/// An open data directory. Handles share it; it closes with the last one, log stores included.
#[derive(Clone, Debug)]
pub struct Storage {
    directory: Arc<DataDirectory>,
    /// `None` on a simulated disk.
    path: Option<Arc<Path>>,
    /// The [`SubmittedLog`] of the one log store; only the callers of
    /// [`log_store`](Storage::log_store) know its type.
    log: Arc<Mutex<Option<Box<dyn Any + Send + Sync>>>>,
}

impl Storage {
    /// Opens a data directory, or makes it. Waits for the file lock, recovers the log and verifies
    /// that everything acknowledged is there. Draws the node id at the first start. Blocks on the
    /// disk.
    pub fn open(dir: &Path, options: Options) -> Result<Storage, Error> {
        #[cfg(feature = "simulation")]
        let options = options.or_small_files();
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&options.segment_bytes) {
            let bytes = options.segment_bytes;
            return Err(Error::Refused(format!("segments of {bytes} bytes")));
        }
        let directory = create_directory(dir)?;
        let lock = lock(&directory.path("lock"), options.lock_timeout)?;
        set_aside::make_room(&directory, options.preallocated_bytes())?;
        format::check(&directory)?;
        // Before the first write, which needs room as long as its block is shared.
        disk_blocks::claim(dir);
        let wal = Arc::new(create_directory(&directory.path("wal"))?);
        let metadata = Arc::new(create_directory(&directory.path("meta"))?);
        Ok(Storage {
            path: Some(dir.into()),
            ..Storage::open_in(wal, metadata, &options, lock)?
        })
    }

    /// Returns the cluster of a directory that can't be opened, if that much can be read. Changes
    /// nothing. Blocks on the disk.
    pub fn cluster_id_in(dir: &Path) -> Option<u128> {
        metadata::cluster_id(&OsDirectory(dir.join("meta")))
    }

    /// The same on a simulated disk.
    #[cfg(feature = "simulation")]
    pub fn cluster_id_on(disk: &crate::SimulatedDisk) -> Option<u128> {
        metadata::cluster_id(&disk.directory("meta"))
    }

    /// Moves all data of a directory that can't be opened into its folder `damaged`, in the place
    /// of what was there, and returns that folder. The next [`open`](Self::open) makes a node with
    /// a new id. Blocks on the disk.
    pub fn set_aside(dir: &Path) -> Result<PathBuf, Error> {
        let directory = OsDirectory(dir.to_owned());
        if !directory.path("meta").join(metadata::FILES[0]).exists() {
            let path = dir.display();
            return Err(Error::Refused(format!(
                "{path} has no metadata of a node, and may be another program's"
            )));
        }
        // Without a wait: a process that has the directory open may have mended it.
        let _lock = lock(&directory.path("lock"), Duration::ZERO)?;
        set_aside::move_data(&directory)
    }

    /// Opens the data directory on a simulated disk, or makes it.
    #[cfg(feature = "simulation")]
    pub fn open_simulated(
        disk: &crate::SimulatedDisk,
        options: &Options,
    ) -> Result<Storage, Error> {
        // The lock is not simulated.
        let lock = Path::new("/dev/null");
        let lock = File::open(lock).map_err(|error| Error::io("open", lock, error))?;
        let [wal, metadata] = ["wal", "meta"].map(|name| Arc::new(disk.directory(name)));
        Storage::open_in(wal, metadata, options, lock)
    }

    fn open_in(
        wal: Arc<dyn Directory>,
        metadata: Arc<dyn Directory>,
        options: &Options,
        lock: File,
    ) -> Result<Storage, Error> {
        let directory = DataDirectory::open(wal, metadata, options.segment_bytes, lock)?;
        directory.snapshots.preallocate(options.snapshot_bytes)?;
        Ok(Storage {
            directory: Arc::new(directory),
            path: None,
            log: Arc::default(),
        })
    }

    /// Writes what waits to be written, as the threads of the store do. Only a simulation calls
    /// this: it has no such threads.
    pub fn step(&self) {
        self.directory.step();
    }

    /// Returns this node's id: random, drawn at the first start, and durable before `open`
    /// returned.
    pub fn node_id(&self) -> u64 {
        self.metadata().node_id
    }

    /// Returns the id of the cluster that this node belongs to, if it ever joined one.
    pub fn cluster_id(&self) -> Option<u128> {
        self.metadata().cluster_id
    }

    /// Stores the cluster id durably. Refused if another one is stored. Blocks on the disk.
    pub fn set_cluster_id(&self, id: u128) -> Result<(), Error> {
        if self.cluster_id() == Some(id) {
            return Ok(());
        }
        let metadata = &self.directory.metadata;
        metadata.change(|metadata| match metadata.cluster_id.replace(id) {
            None => Ok(()),
            Some(other) => Err(Error::Refused(format!(
                "cluster id {id:032x} for a node of cluster {other:032x}"
            ))),
        })
    }

    /// Gives this node a new id in a new cluster. It is one write of the metadata: a crash leaves
    /// all of it or nothing. Blocks on the disk.
    pub fn begin_cluster(&self, start: &ClusterStart<'_>) -> Result<(), Error> {
        self.directory.begin_cluster(start)
    }

    /// Returns the parts that a start would need now.
    pub fn parts(&self) -> Vec<StoredPart> {
        self.directory.parts()
    }

    /// Reads a part from the disk, if it is still needed. An error names its damage, and does not
    /// fail the store. Blocks on the disk.
    pub fn verify(&self, part: StoredPart) -> Result<(), Error> {
        self.directory.verify(part)
    }

    /// Waits until a read of the snapshot or of a committed entry has failed, which does not fail
    /// the store. The one caller should then [verify](Self::verify) all parts.
    pub async fn failed_read(&self) {
        self.directory.failed_reads.notified().await;
    }

    /// Gives each file disk blocks of its own again, if a copy has come to share them. Blocks on
    /// the disk.
    pub fn claim_blocks(&self) {
        if let Some(path) = &self.path {
            disk_blocks::claim(path);
        }
    }

    /// Begins the repair of a part. A new snapshot, and a purge of the log up to it, complete it.
    /// An error has failed the store. Blocks on the disk.
    pub fn begin_repair(&self, part: StoredPart) -> Result<(), Error> {
        self.directory.begin_repair(part)
    }

    /// Returns the format version that this node writes. It does not keep the directory open.
    pub fn written_version(&self) -> &WrittenVersion {
        self.directory.metadata.version()
    }

    /// Returns the metrics of the log. They do not keep the directory open.
    pub fn log_metrics(&self) -> Arc<LogMetrics> {
        self.directory.wal.metrics()
    }

    /// Returns the number of segments that the log needs: at least one.
    pub fn log_segments(&self) -> usize {
        self.directory.wal.segments().len()
    }

    /// Returns the state of the log's disk reserve. It does not keep the directory open.
    pub fn reserve(&self) -> Arc<DiskReserve> {
        self.directory.wal.reserve()
    }

    /// Returns the bytes of log after entry `after`; of the whole log for `None`.
    pub fn log_bytes_after(&self, after: Option<u64>) -> u64 {
        self.directory.wal.bytes_after(after)
    }

    /// Returns the newest log entry with at least `bytes` of log between its beginning and that of
    /// entry `upto`, if there is one.
    pub fn log_entry_before(&self, upto: u64, bytes: u64) -> Option<u64> {
        self.directory.wal.entry_before(upto, bytes)
    }

    /// Returns a small durable value by its name.
    pub fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.metadata().values.get(name).cloned())
    }

    /// Stores a small value durably, replacing the one before. All values together may have 16 KiB,
    /// names included. Blocks on the disk.
    pub fn put(&self, name: &str, value: &[u8]) -> Result<(), Error> {
        self.directory.metadata.put(name, value)
    }

    /// Removes a small value durably. Blocks on the disk.
    pub fn remove(&self, name: &str) -> Result<(), Error> {
        self.directory.metadata.change(|metadata| {
            metadata.values.remove(name);
            Ok(())
        })
    }

    /// Returns true while there is no vote, no log entry (not even a purged one) and no snapshot.
    pub fn is_empty(&self) -> bool {
        let wal = &self.directory.wal;
        let recovered = wal.recovered();
        recovered.vote.is_none()
            && recovered.entries.is_none()
            && recovered.purged.is_none()
            && !wal.queue().is_used()
            && self.metadata().snapshot.is_none()
    }

    /// Returns Raft's log and vote. All calls give handles of one log; a second type config is
    /// refused.
    pub fn log_store<C: LogTypes>(&self) -> Result<LogStore<C>, Error> {
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        let submitted = match &*log {
            Some(submitted) => submitted
                .downcast_ref::<Arc<Mutex<SubmittedLog<C>>>>()
                .ok_or_else(|| Error::Refused("the log is open as another type".to_owned()))?
                .clone(),
            None => {
                let submitted = SubmittedLog::<C>::recover(&self.directory.wal)?;
                let submitted = Arc::new(Mutex::new(submitted));
                *log = Some(Box::new(Arc::clone(&submitted)));
                submitted
            }
        };
        Ok(LogStore::new(Arc::clone(&self.directory), submitted))
    }

    /// Returns the snapshot store.
    pub fn snapshots(&self) -> SnapshotStore {
        self.directory.snapshots.clone()
    }

    /// Returns a channel that becomes `Some(why)` once, when a write or sync has failed. Nothing is
    /// acknowledged after that, and the process must stop.
    pub fn failed(&self) -> watch::Receiver<Option<String>> {
        self.directory.failure.subscribe()
    }

    fn metadata(&self) -> Arc<Metadata> {
        let metadata = self.directory.metadata.current();
        metadata.expect("an open directory has metadata")
    }
}
