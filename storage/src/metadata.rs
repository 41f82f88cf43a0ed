//! The metadata of a node: its ids, small named values, a copy of the vote, and the description of
//! the current snapshot. It is one value in two files, which are written in turn.
//!
//! **Fault: a write is interrupted** by a power cut, a kill or a full disk. The metadata of
//! generation g is in file g mod 2, so a write never touches the file with the newest durable
//! generation. A checksum tells a file that is half written from a whole one. Both files get their
//! full length at the first start and keep it, so a change needs no room on the disk.
//!
//! **Fault: the next write is interrupted too.** It has the same generation as the first one. Its
//! sectors could complete those of the first write, and make metadata that was never acknowledged
//! and names a snapshot that was overwritten since. So each start wipes the header of a file that
//! is not whole.
//!
//! **Fault: the newest file is damaged.** That would look as if its generation had never been
//! written. So the generation is noted in the WAL's [watermark](crate::wal::WatermarkFile) too,
//! which is synced after the metadata, and the start refuses metadata that is older. A killed
//! process may have written a file and not synced it. So both files are synced before they are
//! read: the newest metadata is durable before its generation is noted and before the other file is
//! overwritten.
//!
//! **The format version.** The metadata is in the version that the node writes, and is the first to
//! be: nothing else in the directory is written in a newer version before the metadata durably has
//! it ([`MetadataStore::raise_version`]). A start reads it first. So a build that is too old for a
//! file of the directory finds that out here, and changes none of them.
//!
//! **The copy of the vote.** A vote that goes back can elect two leaders, so the vote is kept
//! twice. The WAL comes first, and its sync alone acknowledges a vote. The copy follows in the
//! background. No call waits for it, because every failover waits for a vote. This weakens nothing:
//! the synced record in the WAL is what survives a crash, and the copy shows that the WAL has lost
//! something. Votes are numbered. At the start, with w the number in the WAL and c that of the
//! copy:
//!
//! - c ≤ w: the WAL has every vote that was copied, and its vote counts, which is the greater one.
//!   After a kill between the sync and the copy, c < w.
//! - c > w: the WAL has lost a vote that it had synced, and all that was written with it. The copy
//!   could replace the vote, but would hide that log entries are missing, so the store is refused.
//!
//! A loss is missed only if damage takes the very last write of the WAL, in the few milliseconds
//! before the copy is synced, *and* a power cut in the same milliseconds leaves an old watermark.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use serde::{Deserialize, Serialize};
use support::codec;
use support::format_version::WrittenVersion;

use crate::disk::{self, Directory, DiskFile};
use crate::error::{Error, UnknownVersion};
use crate::failure::Failure;
use crate::wal::{NumberedVote, WatermarkFile};

/// Longest encoded metadata in bytes.
const METADATA_BYTES_MAX: usize = 64 << 10;
/// Bytes before the metadata in its file: the CRC-32 of the rest (4), the length of the metadata
/// (3), and its format version (1).
const HEADER_BYTES: usize = 8;
const FILE_BYTES: usize = HEADER_BYTES + METADATA_BYTES_MAX;
/// Bytes of all named values and their names.
const VALUES_BYTES_MAX: usize = 16 << 10;
/// Longest description of a snapshot, in bytes.
pub(crate) const SNAPSHOT_META_BYTES_MAX: usize = 32 << 10;

/// The names of the two files; a generation is in the file at its remainder by two.
pub(crate) const FILES: [&str; 2] = ["record.0", "record.1"];

/// The metadata, as it is encoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Metadata {
    /// Grows by one with each write.
    pub(crate) generation: u64,
    pub(crate) node_id: u64,
    /// Is in every segment of the WAL too, so that the directories of two nodes cannot be mixed.
    pub(crate) store_id: u128,
    /// The cluster that the node belongs to.
    pub(crate) cluster_id: Option<u128>,
    /// The copy of the vote.
    pub(crate) vote: Option<NumberedVote>,
    pub(crate) snapshot: Option<CurrentSnapshot>,
    /// Small values by name.
    pub(crate) values: BTreeMap<String, Vec<u8>>,
}

/// The description of the current snapshot, whose data is in a file of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CurrentSnapshot {
    /// Counts the snapshots of this store, from 1, and tells which file has the data.
    pub(crate) number: u64,
    /// The state machine's description.
    pub(crate) meta: Vec<u8>,
    /// Length of the data.
    pub(crate) bytes: u64,
    /// The low half of the SipHash-2-4 of the data.
    pub(crate) checksum: u32,
}

/// The open files, and the durable metadata in memory.
#[derive(Debug)]
pub(crate) struct MetadataStore {
    directory: Arc<dyn Directory>,
    files: [Arc<dyn DiskFile>; 2],
    /// The durable metadata; `None` until it is written for the first time.
    durable: Mutex<Option<Arc<Metadata>>>,
    /// Held during a change, which takes as long as its sync.
    writing: Mutex<()>,
    watermark: OnceLock<Arc<Mutex<WatermarkFile>>>,
    /// The format version that this node writes.
    version: WrittenVersion,
    failure: Failure,
}

impl MetadataStore {
    /// Opens the files, or makes them, and reads the newest metadata.
    pub(crate) fn open(
        directory: Arc<dyn Directory>,
        failure: Failure,
    ) -> Result<MetadataStore, Error> {
        let open = |name| {
            let file = disk::open_preallocated(&*directory, name, FILE_BYTES as u64)?;
            file.sync()?;
            Ok(file)
        };
        let open = |name| open(name).map_err(|e| Error::io("open", &directory.path(name), e));
        let files = [open(FILES[0])?, open(FILES[1])?];
        // A killed process may have made files without syncing their names.
        directory
            .sync()
            .map_err(|error| Error::io("sync", &directory.path(""), error))?;
        let mut found = Vec::new();
        let version = WrittenVersion::default();
        for (name, file) in FILES.iter().zip(&files) {
            let Some((written, metadata)) = read(&*directory, name, &**file)? else {
                continue;
            };
            version.raise(written);
            // Metadata in the other file is a copy that was put there by hand.
            found.extend(Some(metadata).filter(|found| file_name(found.generation) == *name));
        }
        let newest = found.into_iter().max_by_key(|found| found.generation);
        Ok(MetadataStore {
            directory,
            files,
            durable: Mutex::new(newest.map(Arc::new)),
            writing: Mutex::new(()),
            watermark: OnceLock::new(),
            version,
            failure,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Metadata>>> {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the durable metadata, if there is any. Does not wait for writes.
    pub(crate) fn current(&self) -> Option<Arc<Metadata>> {
        self.lock().clone()
    }

    /// Returns the description of the current snapshot.
    pub(crate) fn snapshot(&self) -> Option<CurrentSnapshot> {
        self.current()?.snapshot.clone()
    }

    /// Writes the first metadata.
    pub(crate) fn create(&self, node_id: u64, store_id: u128) -> Result<(), Error> {
        let metadata = Metadata {
            generation: 1,
            node_id,
            store_id,
            cluster_id: None,
            vote: None,
            snapshot: None,
            values: BTreeMap::new(),
        };
        self.write(self.version.get(), metadata)
    }

    /// Returns the format version that this node writes.
    pub(crate) fn version(&self) -> &WrittenVersion {
        &self.version
    }

    /// Has this node write in this format version, unless it writes in a greater one. The metadata
    /// durably has the version when this returns.
    pub(crate) fn raise_version(&self, version: u8) -> Result<(), Error> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if version > self.version.get() {
            self.change_in(version, |_| Ok(()))?;
            self.version.raise(version);
            tracing::info!(version, "writing in a newer format version");
        }
        Ok(())
    }

    /// Compares the metadata with the watermark, which notes each generation from now on.
    pub(crate) fn attach(&self, watermark: Arc<Mutex<WatermarkFile>>) -> Result<(), Error> {
        let known = watermark
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .watermark()
            .generation;
        let generation = self.lock().as_ref().map_or(0, |found| found.generation);
        if generation < known {
            let what =
                format!("the metadata is of generation {generation}, but {known} was durable");
            return Err(Error::corrupted(&self.path(), what));
        }
        self.watermark
            .set(watermark)
            .expect("a watermark is attached once");
        self.wipe_interrupted(generation + 1)?;
        self.note(generation)
            .map_err(|error| Error::io("note a write to", &self.path(), error))
    }

    /// Wipes the bytes of an interrupted write of this generation.
    fn wipe_interrupted(&self, generation: u64) -> Result<(), Error> {
        let (name, file) = (file_name(generation), self.file(generation));
        let failed = |error| Error::io("write", &self.path(), error);
        let (mut header, wiped) = ([0; HEADER_BYTES], [0; HEADER_BYTES]);
        file.read_at(0, &mut header).map_err(failed)?;
        if header != wiped && read(&*self.directory, name, file)?.is_none() {
            file.write_at(0, &wiped)
                .and_then(|()| file.sync())
                .map_err(failed)?;
        }
        Ok(())
    }

    /// Changes the metadata, unless `change` refuses. The change is durable when this returns.
    /// After any other error it may be durable or not, and the store has failed.
    pub(crate) fn change(
        &self,
        change: impl FnOnce(&mut Metadata) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.change_in(self.version.get(), change)
    }

    /// The same, written in this format version. The caller holds `writing`.
    fn change_in(
        &self,
        version: u8,
        change: impl FnOnce(&mut Metadata) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let current = self
            .current()
            .expect("the first start writes the first metadata");
        let mut metadata = Metadata::clone(&current);
        change(&mut metadata)?;
        metadata.generation += 1;
        self.write(version, metadata)
    }

    /// Verifies that the disk has the current metadata.
    pub(crate) fn verify(&self) -> Result<(), Error> {
        let _no_change = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(current) = self.current() else {
            return Ok(());
        };
        let name = file_name(current.generation);
        let path = self.directory.path(name);
        let file = disk::open_uncached(&*self.directory, name);
        let file = file.map_err(|error| Error::io("read", &path, error))?;
        match read(&*self.directory, name, &*file)? {
            Some((_, found)) if found == *current => Ok(()),
            _ => Err(Error::corrupted(&path, "the metadata is not whole")),
        }
    }

    /// Stores a named value. All of them may have [`VALUES_BYTES_MAX`] bytes.
    pub(crate) fn put(&self, name: &str, value: &[u8]) -> Result<(), Error> {
        self.change(|metadata| {
            let values = &mut metadata.values;
            values.insert(name.to_owned(), value.to_owned());
            let bytes: usize = values.iter().map(|(name, v)| name.len() + v.len()).sum();
            if bytes > VALUES_BYTES_MAX {
                let what = format!("{bytes} bytes of values, with {name:?}");
                return Err(Error::Refused(what));
            }
            Ok(())
        })
    }

    fn write(&self, version: u8, metadata: Metadata) -> Result<(), Error> {
        self.failure.check()?;
        let file = self.file(metadata.generation);
        file.write_at(0, &encode(version, &metadata))
            .and_then(|()| file.sync())
            .and_then(|()| self.note(metadata.generation))
            .map_err(|error| {
                let path = self.directory.path(file_name(metadata.generation));
                self.failure.fail(Error::io("write", &path, error))
            })?;
        *self.lock() = Some(Arc::new(metadata));
        Ok(())
    }

    fn file(&self, generation: u64) -> &dyn DiskFile {
        &*self.files[file_index(generation)]
    }

    /// Returns the directory of the metadata and the snapshots.
    pub(crate) fn directory(&self) -> &dyn Directory {
        &*self.directory
    }

    /// Returns the path of that directory, for messages.
    pub(crate) fn path(&self) -> PathBuf {
        self.directory.path("")
    }

    /// Returns the failure of the store.
    pub(crate) fn failure(&self) -> &Failure {
        &self.failure
    }

    /// Writes a durable generation to the watermark, and syncs that.
    fn note(&self, generation: u64) -> io::Result<()> {
        // The first metadata is written before the WAL is opened.
        let Some(shared) = self.watermark.get() else {
            return Ok(());
        };
        let mut watermark = shared.lock().unwrap_or_else(PoisonError::into_inner);
        watermark.update(|watermark| watermark.generation = generation)?;
        drop(watermark);
        WatermarkFile::sync_shared(shared)
    }
}

fn file_index(generation: u64) -> usize {
    (generation % 2) as usize
}

fn file_name(generation: u64) -> &'static str {
    FILES[file_index(generation)]
}

/// Makes the content of a file, in this format version.
fn encode(version: u8, metadata: &Metadata) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_BYTES];
    codec::encode_into(metadata, &mut bytes).expect("metadata is plain data");
    let length = bytes.len() - HEADER_BYTES;
    assert!(
        length <= METADATA_BYTES_MAX,
        "each part of the metadata is checked to be small"
    );
    bytes[4..7].copy_from_slice(&length.to_le_bytes()[..3]);
    bytes[7] = version;
    let checksum = crc32fast::hash(&bytes[4..]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Returns the cluster id in the newest metadata that is whole. Changes no file.
pub(crate) fn cluster_id(directory: &dyn Directory) -> Option<u128> {
    let whole = FILES.iter().filter_map(|name| {
        let file = directory.open(name).ok()?;
        Some(read(directory, name, &*file).ok()??.1)
    });
    whole.max_by_key(|found| found.generation)?.cluster_id
}

/// Reads the metadata in a file, and its format version; `None` if it is not whole.
fn read(
    directory: &dyn Directory,
    name: &str,
    file: &dyn DiskFile,
) -> Result<Option<(u8, Metadata)>, Error> {
    let mut bytes = [0; FILE_BYTES];
    file.read_at(0, &mut bytes)
        .map_err(|error| Error::io("read", &directory.path(name), error))?;
    decode(&bytes)
        .map_err(|unknown| Error::unknown_version(&directory.path(name), "the metadata", unknown))
}

fn decode(bytes: &[u8; FILE_BYTES]) -> Result<Option<(u8, Metadata)>, UnknownVersion> {
    let [c0, c1, c2, c3, l0, l1, l2, version, ..] = *bytes;
    let checksum = u32::from_le_bytes([c0, c1, c2, c3]);
    let length = u32::from_le_bytes([l0, l1, l2, 0]) as usize;
    let Some(body) = bytes[HEADER_BYTES..].get(..length) else {
        return Ok(None);
    };
    if crc32fast::hash(&bytes[4..HEADER_BYTES + length]) != checksum {
        return Ok(None);
    }
    let metadata: Option<Metadata> = match version {
        1..=5 => codec::decode(body, METADATA_BYTES_MAX).ok(),
        _ => return Err(UnknownVersion(version)),
    };
    Ok(metadata.map(|metadata| (version, metadata)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::simulated::SimulatedDisk;

    #[test]
    fn an_unknown_version_is_refused_in_one_line() {
        let disk = SimulatedDisk::new(1);
        let open = || MetadataStore::open(Arc::new(disk.clone()), Failure::new());
        open().unwrap().create(1, 2).unwrap();
        assert_eq!(open().unwrap().current().unwrap().node_id, 1);

        let file = disk.open(file_name(1)).unwrap();
        let mut bytes = [0; FILE_BYTES];
        file.read_at(0, &mut bytes).unwrap();
        bytes[7] = 9;
        let length = HEADER_BYTES + usize::from(bytes[4]);
        let checksum = crc32fast::hash(&bytes[4..length]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        file.write_at(0, &bytes).unwrap();
        let line = open().unwrap_err().to_string();
        let expected = "/sim/record.1: the metadata has format version 9, and this build reads up \
                        to 5: start the newer build again";
        assert_eq!(line, expected);
    }
}
