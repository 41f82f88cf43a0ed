//! Reads the metadata and the snapshot of layout 1, which are in a sled database.
//!
//! This is the only use of sled. Opening a database writes to it, so it is opened as a copy. sled
//! silently drops a corrupt end of its log, and panics on some corrupt files. The checksums here
//! and the generation in the watermark find the former, and a panic becomes an error.

use std::fs;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use support::codec;

use crate::error::Error;
use crate::metadata::{CurrentSnapshot, Metadata};

const RECORD_KEY: &str = "record";
const CHUNKS_TREE: &str = "snapshot chunks";
/// Bytes of a snapshot in one value.
const CHUNK_BYTES: u64 = 4 << 10;
const CACHE_BYTES: u64 = 16 << 20;

/// The content of the database.
pub(super) struct OldMetadata {
    /// Encoded as it is today, but the snapshot's checksum is a CRC-32.
    pub(super) metadata: Metadata,
    /// The data of the current snapshot; empty if there is none.
    pub(super) snapshot_data: Vec<u8>,
}

/// Copies the database at `path` to `copy` and reads it there. Returns `None` if it has no record.
pub(super) fn read(path: &Path, copy: &Path) -> Result<Option<OldMetadata>, Error> {
    if !path.exists() {
        return Ok(None);
    }
    copy_directory(path, copy).map_err(|error| Error::io("copy", path, error))?;
    let read = catch_unwind(AssertUnwindSafe(|| read_database(copy)));
    match read.unwrap_or(Err(ReadError::Corrupt("sled cannot read the database"))) {
        Ok(found) => Ok(found),
        Err(ReadError::Corrupt(what)) => Err(Error::corrupted(path, what)),
        Err(ReadError::Sled(sled::Error::Io(error))) if error.raw_os_error().is_some() => {
            Err(Error::io("open the copy of", path, error))
        }
        Err(ReadError::Sled(sled::Error::Corruption { .. })) => {
            Err(Error::corrupted(path, "the database is corrupt"))
        }
        Err(ReadError::Sled(error)) => Err(Error::corrupted(path, error.to_string())),
    }
}

enum ReadError {
    Sled(sled::Error),
    Corrupt(&'static str),
}

impl From<sled::Error> for ReadError {
    fn from(error: sled::Error) -> Self {
        Self::Sled(error)
    }
}

fn read_database(path: &Path) -> Result<Option<OldMetadata>, ReadError> {
    let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES);
    let database = config.flush_every_ms(None).open()?;
    let Some(record) = database.get(RECORD_KEY)? else {
        return Ok(None);
    };
    let metadata = decode(&record).ok_or(ReadError::Corrupt("the metadata is corrupt"))?;
    let snapshot_data = match &metadata.snapshot {
        Some(snapshot) => read_snapshot(&database.open_tree(CHUNKS_TREE)?, snapshot)?,
        None => Vec::new(),
    };
    Ok(Some(OldMetadata {
        metadata,
        snapshot_data,
    }))
}

fn decode(record: &[u8]) -> Option<Metadata> {
    let (body, checksum) = record.split_last_chunk()?;
    let is_intact = crc32fast::hash(body) == u32::from_le_bytes(*checksum);
    codec::decode(body, body.len()).ok().filter(|_| is_intact)
}

fn read_snapshot(chunks: &sled::Tree, snapshot: &CurrentSnapshot) -> Result<Vec<u8>, ReadError> {
    const CORRUPT: ReadError = ReadError::Corrupt("the snapshot is corrupt");
    let mut data = Vec::new();
    for chunk in 0..snapshot.bytes.div_ceil(CHUNK_BYTES) {
        let key = [snapshot.number.to_be_bytes(), chunk.to_be_bytes()];
        data.extend_from_slice(&chunks.get(key.as_flattened())?.ok_or(CORRUPT)?);
    }
    if data.len() as u64 != snapshot.bytes || crc32fast::hash(&data) != snapshot.checksum {
        return Err(CORRUPT);
    }
    Ok(data)
}

/// Copies a directory without a sync: after a crash the migration makes a new copy.
fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_directory(&from, &to)?;
        } else {
            fs::copy(&from, &to)?;
        }
    }
    Ok(())
}
