//! The watermark: a small file that records how far the log and the metadata are durable. The
//! metadata is the store's other small state, such as the ids of the node and its cluster.
//!
//! After a crash, the log may end in damaged records. If they were never synced, recovery can drop
//! them. If they were acknowledged, the log is corrupt. The two look the same, so recovery needs to
//! know how far the log had been synced. Each record states, in its field `synced`, how far the log
//! was durable when it was written. But no record follows the last write, so only this file can
//! show that the last write was synced.
//!
//! The writer updates the file after each sync, and *before* it acknowledges anything. So after a
//! process crash, the watermark covers everything that was acknowledged.
//!
//! The file is not synced on each update, because that would double the cost of an append. So after
//! a power cut it may be stale. It is never ahead of the log, because it only ever describes bytes
//! that are already durable. The watermark *is* synced in the two cases where a stale one is not
//! enough:
//!
//! - When the [metadata](crate::metadata) changes. Otherwise, if the newest metadata were lost,
//!   recovery would accept the previous version.
//! - When the log starts a new file, or *segment*. Otherwise a missing last segment would look as
//!   if it had never been created.
//!
//! The file has two checksummed slots, in different disk blocks. A power cut may leave garbage in
//! any block that has unsynced writes. So all updates between two syncs go to the same slot, and
//! leave the other, durable one alone. One slot is therefore always intact.
//!
//! A slot has no format version. Its encoding belongs to the layout version of the data directory,
//! and every startup rewrites it.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use crate::disk::{Directory, DiskFile};
use crate::error::Error;

/// Name in the WAL's directory.
pub(crate) const NAME: &str = "watermark";

/// The offset of the second slot, which puts it into another disk block than the first.
const SLOT_DISTANCE: u64 = 4096;
const FILE_BYTES: usize = 2 * SLOT_DISTANCE as usize;
/// A slot is four `u64` and their CRC-32: the count, and the three fields of [`Watermark`].
const SLOT_BYTES: usize = 36;

/// The durable part of the log and the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watermark {
    /// The segment that was written to.
    pub(crate) segment: u64,
    /// Everything before this offset in that segment is durable, as are all earlier segments.
    pub(crate) offset: u64,
    /// The generation of the newest durable metadata. Each write of the metadata has a higher one.
    pub(crate) generation: u64,
}

/// The open file.
#[derive(Debug)]
pub(crate) struct WatermarkFile {
    file: Arc<dyn DiskFile>,
    /// Increases with each write, so the slot with the greater count is newer. Even counts go into
    /// the first slot, and odd ones into the second.
    count: u64,
    /// True if the last write is known to be durable.
    is_synced: bool,
    watermark: Watermark,
}

impl WatermarkFile {
    /// Creates the file. The caller must sync the directory.
    pub(crate) fn create(directory: &dyn Directory) -> io::Result<WatermarkFile> {
        let file = directory.create(NAME)?;
        file.write_at(0, &[0; FILE_BYTES])?;
        let mut created = WatermarkFile {
            file,
            count: 0,
            is_synced: false,
            watermark: Watermark::default(),
        };
        // Write one slot, so that `open` finds a valid one.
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
                // A slot is compared by its count first, and an invalid one is `None`, which loses.
                Ok(()) => newest = newest.max(read_slot(&slot)),
                // A file that is too short lacks this slot; the other one may be there.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                // A slot that cannot be read may be intact, and the newer one, so it must not be
                // skipped.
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
            // The slot may have come from the page cache, so do not assume that it is durable.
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
        // Move to the other slot only once this one is durable. Adding 2 stays in the same slot.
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

    /// Evicts the file from the page cache, so that the next read comes from the disk.
    pub(crate) fn drop_cache(&self) -> io::Result<()> {
        self.file.drop_cache()
    }

    /// Makes the file itself durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.file.sync()?;
        self.is_synced = true;
        Ok(())
    }

    /// Like `sync`, but without holding the lock during the sync, because appends update the file
    /// and must not wait.
    pub(crate) fn sync_shared(shared: &Mutex<WatermarkFile>) -> io::Result<()> {
        let lock = || shared.lock().unwrap_or_else(PoisonError::into_inner);
        let before = lock();
        let (file, count) = (Arc::clone(&before.file), before.count);
        drop(before);
        file.sync()?;
        let mut after = lock();
        // If the count has changed, the file was updated during the sync, and that update may not
        // be durable.
        after.is_synced |= after.count == count;
        Ok(())
    }
}

/// Reads the count and the watermark from a slot. Returns `None` if the slot is not intact.
fn read_slot(slot: &[u8; SLOT_BYTES]) -> Option<(u64, Watermark)> {
    let number = |at: usize| {
        slot[at..]
            .first_chunk()
            .map(|bytes| u64::from_le_bytes(*bytes))
    };
    let checksum = u32::from_le_bytes(*slot[32..].first_chunk()?);
    let count = number(0)?;
    // A count of 0 is invalid, because the first write already has the count 2.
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
