//! The watermark: how far the log and the metadata are durable, in a small file beside the log.
//!
//! A damaged tail of acknowledged records looks exactly like the torn tail of a write that was
//! never synced, unless something else says how far the sync had come. Each record says so about
//! the write before its own. About the last write only this file does. It is written after each
//! sync, *before* the callbacks, so it covers everything that was acknowledged before a crash of
//! the process.
//!
//! It is not synced each time, which would double the cost of an append. So after a power cut it
//! may be old. It is never too new, because it is written only about bytes that are durable
//! already. The `synced` fields of the records then prove everything but the last write. The
//! watermark *is* synced where an old one would not do: when a new segment begins (otherwise a
//! newest segment that is missing looks as if it had never been made) and when the
//! [metadata](crate::metadata) changes.
//!
//! The file has two checksummed slots in different disk blocks. A power cut may leave garbage in
//! each block that is not synced, so the writes stay in one slot until a sync has covered the last
//! of them, and only then move to the other. One slot is therefore always whole. A slot has no
//! version: each start writes it anew, so its version is that of the directory.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use crate::disk::{Directory, DiskFile};
use crate::error::Error;

/// Name in the WAL's directory.
pub(crate) const NAME: &str = "watermark";

const SLOT_DISTANCE: u64 = 4096;
const FILE_BYTES: usize = 2 * SLOT_DISTANCE as usize;
const SLOT_BYTES: usize = 36;

/// The durable part of the log and the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watermark {
    /// The segment that was written to.
    pub(crate) segment: u64,
    /// Everything before this offset of it is durable, and all earlier segments.
    pub(crate) offset: u64,
    /// The durable generation of the metadata.
    pub(crate) generation: u64,
}

/// The open file.
#[derive(Debug)]
pub(crate) struct WatermarkFile {
    file: Arc<dyn DiskFile>,
    /// Grows with each write; its remainder by two is the slot. The greater count is newer.
    count: u64,
    /// The last write is known to be durable.
    is_synced: bool,
    watermark: Watermark,
}

impl WatermarkFile {
    /// Makes the file; the caller syncs the directory.
    pub(crate) fn create(directory: &dyn Directory) -> io::Result<WatermarkFile> {
        let file = directory.create(NAME)?;
        file.write_at(0, &[0; FILE_BYTES])?;
        let mut created = WatermarkFile {
            file,
            count: 0,
            is_synced: false,
            watermark: Watermark::default(),
        };
        created.update(|_| ())?;
        created.sync()?;
        Ok(created)
    }

    /// Opens the file and reads the newer of its slots.
    pub(crate) fn open(directory: &dyn Directory) -> Result<WatermarkFile, Error> {
        let path = directory.path(NAME);
        let file = directory.open(NAME).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::corrupted(&path, "the file is missing"),
            _ => Error::io("open", &path, error),
        })?;
        let mut newest = None;
        for offset in [0, SLOT_DISTANCE] {
            let mut slot = [0; SLOT_BYTES];
            match file.read_at(offset, &mut slot) {
                Ok(()) => newest = newest.max(read_slot(&slot)),
                // A file that is too short lacks this slot; the other one may be there.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                // A slot that could not be read may be whole, and the newer one.
                Err(error) => return Err(Error::io("read", &path, error)),
            }
        }
        let Some((count, watermark)) = newest else {
            let what = "neither copy of the watermark is whole";
            return Err(Error::damaged(&path, 0, what));
        };
        Ok(WatermarkFile {
            file,
            count,
            is_synced: false,
            watermark,
        })
    }

    /// Returns the watermark that was read or written last.
    pub(crate) fn watermark(&self) -> Watermark {
        self.watermark
    }

    /// Changes and writes the watermark. It may cover only bytes that are durable already.
    pub(crate) fn update(&mut self, change: impl FnOnce(&mut Watermark)) -> io::Result<()> {
        let mut watermark = self.watermark;
        change(&mut watermark);
        let count = self.count + if self.is_synced { 1 } else { 2 };
        let mut slot = [0; SLOT_BYTES];
        slot[..8].copy_from_slice(&count.to_le_bytes());
        slot[8..16].copy_from_slice(&watermark.segment.to_le_bytes());
        slot[16..24].copy_from_slice(&watermark.offset.to_le_bytes());
        slot[24..32].copy_from_slice(&watermark.generation.to_le_bytes());
        let checksum = crc32fast::hash(&slot[..32]);
        slot[32..].copy_from_slice(&checksum.to_le_bytes());
        self.file.write_at((count % 2) * SLOT_DISTANCE, &slot)?;
        (self.count, self.is_synced, self.watermark) = (count, false, watermark);
        Ok(())
    }

    /// Has the next reads of the file come from the disk.
    pub(crate) fn drop_cache(&self) -> io::Result<()> {
        self.file.drop_cache()
    }

    /// Makes the file itself durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.file.sync()?;
        self.is_synced = true;
        Ok(())
    }

    /// The same without holding the lock, because appends write to the file and must not wait.
    pub(crate) fn sync_shared(shared: &Mutex<WatermarkFile>) -> io::Result<()> {
        let lock = || shared.lock().unwrap_or_else(PoisonError::into_inner);
        let before = lock();
        let (file, count) = (Arc::clone(&before.file), before.count);
        drop(before);
        file.sync()?;
        let mut after = lock();
        after.is_synced |= after.count == count;
        Ok(())
    }
}

/// Reads the count and the watermark in a slot; `None` if the slot is not whole.
fn read_slot(slot: &[u8; SLOT_BYTES]) -> Option<(u64, Watermark)> {
    let number = |at: usize| {
        slot[at..]
            .first_chunk()
            .map(|bytes| u64::from_le_bytes(*bytes))
    };
    let checksum = u32::from_le_bytes(*slot[32..].first_chunk()?);
    let count = number(0)?;
    if checksum != crc32fast::hash(&slot[..32]) || count == 0 {
        return None;
    }
    Some((
        count,
        Watermark {
            segment: number(8)?,
            offset: number(16)?,
            generation: number(24)?,
        },
    ))
}
