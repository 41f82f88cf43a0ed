//! Saves and loads one snapshot atomically.
//!
//! There are two files, and snapshot n is in file n mod 2. A save overwrites the older snapshot,
//! syncs its file and reads it back. Then it replaces the [metadata](crate::metadata), which names
//! the current snapshot: that is the one atomic step. So the current snapshot is never overwritten,
//! and a crash at any moment leaves the old snapshot or the new one. Only after the save may the
//! log be purged up to the new snapshot.
//!
//! The metadata has a hash of the current snapshot, which also tells it from the older one that a
//! lost write leaves in its file. A CRC-32 can't: the state machine ends each snapshot with its own
//! CRC-32, and all such byte strings have the same one.
//!
//! From the first start on, both files have the length of the largest snapshot
//! ([`Options::snapshot_bytes`](crate::Options)), and they never get shorter. So a save needs no
//! room on the disk.
//!
//! A purged log needs the snapshot that replaces it. Each purge notes the number of the current
//! snapshot, so that the start finds a store whose snapshot is older than its last purge. Otherwise
//! the loss would show only when the state is missing.

use std::hash::Hasher;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use siphasher::sip::SipHasher24;
use support::format_version::WrittenVersion;
use tokio::sync::Notify;

use crate::disk::{BLOCK_BYTES, DiskFile, PART_BYTES, open_preallocated, write_zeros};
use crate::error::Error;
use crate::metadata::{CurrentSnapshot, Metadata, MetadataStore, SNAPSHOT_META_BYTES_MAX};

/// Largest snapshot in bytes.
const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

/// The names of the two files; a snapshot is in the file at the remainder of its number by two.
const FILES: [&str; 2] = ["snapshot.0", "snapshot.1"];

/// The newest snapshot of the state machine, replaced in one atomic and durable step. Handles share
/// it.
#[derive(Clone, Debug)]
pub struct SnapshotStore(Arc<Backend>);

#[derive(Debug)]
enum Backend {
    Memory(Mutex<Option<StoredSnapshot>>, WrittenVersion),
    /// The lock is held while a snapshot is read or written. A failed read notifies the scrub.
    Disk(Arc<MetadataStore>, Mutex<()>, Arc<Notify>),
}

/// A snapshot as it was saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSnapshot {
    /// The state machine's description of the snapshot.
    pub meta: Bytes,
    /// The state.
    pub data: Bytes,
}

impl SnapshotStore {
    pub(crate) fn in_memory() -> SnapshotStore {
        SnapshotStore(Arc::new(Backend::Memory(
            Mutex::default(),
            WrittenVersion::default(),
        )))
    }

    pub(crate) fn on_disk(
        metadata: Arc<MetadataStore>,
        failed_reads: Arc<Notify>,
    ) -> SnapshotStore {
        let backend = Backend::Disk(metadata, Mutex::default(), failed_reads);
        SnapshotStore(Arc::new(backend))
    }

    /// Returns the format version that this node writes. It does not keep the directory open.
    pub fn written_version(&self) -> &WrittenVersion {
        match &*self.0 {
            Backend::Memory(_, version) => version,
            Backend::Disk(metadata, ..) => metadata.version(),
        }
    }

    /// Has this node write in this format version, unless it writes in a greater one. The directory
    /// durably has the version when this returns, and older builds refuse it. Blocks on the disk.
    pub fn raise_written_version(&self, version: u8) -> Result<(), Error> {
        match &*self.0 {
            Backend::Memory(_, written) => {
                written.raise(version);
                Ok(())
            }
            Backend::Disk(metadata, ..) => metadata.raise_version(version),
        }
    }

    /// Makes this the current snapshot. When it returns, the snapshot is durable; until then, and
    /// after an error or a crash, the one before stays current. Blocks on the disk.
    ///
    /// `meta` may have up to 32 KiB, `data` up to 1 GiB.
    pub fn save(&self, meta: &[u8], data: &[u8]) -> Result<(), Error> {
        self.save_with(meta, data, |_| ())
    }

    /// The same, with a change of the metadata in the same atomic step.
    pub(crate) fn save_with(
        &self,
        meta: &[u8],
        data: &[u8],
        change: impl FnOnce(&mut Metadata),
    ) -> Result<(), Error> {
        match &*self.0 {
            Backend::Memory(stored, _) => {
                let new = StoredSnapshot {
                    meta: Bytes::copy_from_slice(meta),
                    data: Bytes::copy_from_slice(data),
                };
                *stored.lock().unwrap_or_else(PoisonError::into_inner) = Some(new);
                Ok(())
            }
            Backend::Disk(metadata, lock, _) => {
                let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
                save(metadata, meta, data, change)
            }
        }
    }

    /// Gives both files at least this length, so that a save needs no room on the disk. The store
    /// opens even if the disk is full already.
    pub(crate) fn preallocate(&self, bytes: u64) -> Result<(), Error> {
        let Backend::Disk(metadata, ..) = &*self.0 else {
            return Ok(());
        };
        let bytes = bytes.next_multiple_of(BLOCK_BYTES as u64);
        for name in FILES {
            match open_preallocated(metadata.directory(), name, bytes) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    tracing::warn!(%error, "no room on the disk for snapshots of full size");
                }
                done => {
                    let path = metadata.directory().path(name);
                    done.map_err(|error| Error::io("prepare", &path, error))?;
                }
            }
        }
        Ok(())
    }

    /// Returns the current snapshot after verifying its checksum. An error does not fail the
    /// store, since the next save repairs the file: see
    /// [`Storage::failed_read`](crate::Storage::failed_read). Blocks on the disk.
    pub fn load(&self) -> Result<Option<StoredSnapshot>, Error> {
        match &*self.0 {
            Backend::Memory(stored, _) => Ok(stored
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone()),
            Backend::Disk(metadata, lock, failed_reads) => {
                let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
                load(metadata).inspect_err(|_| failed_reads.notify_one())
            }
        }
    }

    /// Verifies the current snapshot. Damage does not fail the store: the next save repairs it.
    pub(crate) fn verify(&self) -> Result<(), Error> {
        let Backend::Disk(metadata, lock, _) = &*self.0 else {
            return Ok(());
        };
        let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
        load(metadata).map(drop)
    }
}

fn save(
    metadata: &MetadataStore,
    meta: &[u8],
    data: &[u8],
    change: impl FnOnce(&mut Metadata),
) -> Result<(), Error> {
    if meta.len() > SNAPSHOT_META_BYTES_MAX || data.len() > SNAPSHOT_BYTES_MAX {
        let (meta, data) = (meta.len(), data.len());
        return Err(Error::Refused(format!(
            "a snapshot of {meta} and {data} bytes is too large"
        )));
    }
    let failure = metadata.failure();
    failure.check()?;
    let number = metadata.snapshot().map_or(0, |snapshot| snapshot.number) + 1;
    let path = metadata.directory().path(file_name(number));
    let checksum = checksum(data);
    let written = write(metadata, file_name(number), data)
        .and_then(|file| read_back(&*file, data.len()))
        .map_err(|error| failure.fail(Error::io("write", &path, error)))?;
    if written != checksum {
        let what = "the disk gives back other bytes than were written";
        return Err(failure.fail(Error::corrupted(&path, what)));
    }
    metadata.change(|metadata| {
        change(metadata);
        metadata.snapshot = Some(CurrentSnapshot {
            number,
            meta: meta.to_vec(),
            bytes: data.len() as u64,
            checksum,
        });
        Ok(())
    })
}

/// Writes the file of a snapshot that is not current, durably.
fn write(metadata: &MetadataStore, name: &str, data: &[u8]) -> io::Result<Arc<dyn DiskFile>> {
    let file = open_preallocated(metadata.directory(), name, 0)?;
    file.write_at(0, data)?;
    // A later start may lengthen the file, and must not write to the snapshot's last block then.
    let padded = data.len().next_multiple_of(BLOCK_BYTES) as u64;
    write_zeros(&*file, file.length()?..padded, |_| Ok(true))?;
    file.sync()?;
    Ok(file)
}

fn checksum(data: &[u8]) -> u32 {
    SipHasher24::new().hash(data) as u32
}

/// Returns the checksum of the first `length` bytes as the disk has them.
fn read_back(file: &dyn DiskFile, length: usize) -> io::Result<u32> {
    file.drop_cache()?;
    let mut hasher = SipHasher24::new();
    let mut part = vec![0; PART_BYTES.min(length)];
    for offset in (0..length).step_by(PART_BYTES) {
        let part = &mut part[..PART_BYTES.min(length - offset)];
        file.read_at(offset as u64, part)?;
        hasher.write(part);
    }
    Ok(hasher.finish() as u32)
}

fn load(metadata: &MetadataStore) -> Result<Option<StoredSnapshot>, Error> {
    let Some(snapshot) = metadata.snapshot() else {
        return Ok(None);
    };
    let name = file_name(snapshot.number);
    let path = metadata.directory().path(name);
    let damaged = || {
        let what = format!("the data of snapshot {} is not whole", snapshot.number);
        Error::corrupted(&path, what)
    };
    let file = match metadata.directory().open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(damaged()),
        opened => opened.map_err(|error| Error::io("open", &path, error))?,
    };
    let failed = |error| Error::io("read", &path, error);
    if file.length().map_err(failed)? < snapshot.bytes {
        return Err(damaged());
    }
    let mut data = vec![0; snapshot.bytes as usize];
    file.drop_cache().map_err(failed)?;
    file.read_at(0, &mut data).map_err(failed)?;
    // Earlier builds stored a CRC-32. The next snapshot replaces it.
    if checksum(&data) != snapshot.checksum && crc32fast::hash(&data) != snapshot.checksum {
        return Err(damaged());
    }
    Ok(Some(StoredSnapshot {
        meta: snapshot.meta.into(),
        data: data.into(),
    }))
}

fn file_name(number: u64) -> &'static str {
    FILES[(number % 2) as usize]
}
