//! Segments: the files of the log. They have a fixed size, and are numbered from 1. The first
//! record of a segment is its *head*, which identifies it and stores the state of the log at that
//! point.
//!
//! | name | meaning |
//! |---|---|
//! | `0000000000000007.log` | segment 7; without a valid head it is prepared and not used yet |
//! | `3.spare` | a file of the [disk reserve](super::disk_reserve), to become a segment |
//! | `….tmp` | a file that is still being filled with zeros |
//!
//! A file gets its `.log` name only after all its bytes have been allocated and written once,
//! either with zeros or with records from its previous use. So writing a record changes only data,
//! and an fdatasync has no file metadata to commit. The head is written and synced on its own,
//! before any other record. So a segment without an intact head has no records, and can be reused
//! under its number.

use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use support::codec;

use super::index::WalState;
use super::record::{self, HEADER_BYTES};
use super::salt::Salt;
use crate::disk::{Directory, DiskFile, write_zeros};
use crate::error::{Error, UnknownVersion};

/// Smallest segment, in bytes.
pub(crate) const SEGMENT_BYTES_MIN: u32 = 16 << 10;
/// Largest segment, in bytes: recovery reads one at a time into memory.
pub(crate) const SEGMENT_BYTES_MAX: u32 = 256 << 20;
/// The maximum size of a head, in bytes. All of its fields are small.
pub(crate) const HEAD_BYTES_MAX: usize = 2 << 10;

/// The first bytes of every head's payload.
pub(super) const MAGIC: [u8; 8] = *b"TICKLOG\0";

/// An open segment.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    /// Its size.
    pub(crate) bytes: u32,
    pub(crate) file: Arc<dyn DiskFile>,
    /// The key for the hashes of its records.
    pub(crate) salt: Salt,
}

impl Segment {
    /// Turns a file whose content is no longer needed into a segment without a head. The salt is
    /// new, so nothing that is already in the file can pass as one of its records.
    pub(crate) fn unused(number: u64, bytes: u32, file: Arc<dyn DiskFile>) -> io::Result<Segment> {
        Ok(Segment {
            number,
            bytes,
            file,
            salt: Salt::random()?,
        })
    }
}

/// The payload of a segment's first record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    magic: [u8; 8],
    /// The id of the store that the segment belongs to.
    pub(crate) store_id: u128,
    pub(crate) number: u64,
    /// The size of the segment.
    pub(crate) bytes: u32,
    /// The key for the hashes of its records.
    pub(crate) salt: Salt,
    /// The state of the log before the segment's first operation.
    pub(crate) state: WalState,
}

/// A head as it was read.
#[derive(Debug)]
pub(crate) struct HeadRecord {
    pub(crate) head: Head,
    /// The number of its record.
    pub(crate) sequence: u64,
    /// The length of its record.
    pub(crate) length: usize,
}

impl Head {
    /// Makes the head of a new segment.
    pub(crate) fn new(store_id: u128, segment: &Segment, state: WalState) -> Head {
        Head {
            magic: MAGIC,
            store_id,
            number: segment.number,
            bytes: segment.bytes,
            salt: segment.salt,
            state,
        }
    }

    /// Makes the record of this head, in this format version.
    pub(crate) fn record(&self, version: u8, sequence: u64) -> Vec<u8> {
        let payload = codec::encode(self).expect("a head is plain data");
        let mut bytes = Vec::new();
        record::write_head(&mut bytes, version, sequence, &payload);
        assert!(
            bytes.len() <= HEAD_BYTES_MAX,
            "the parts of a head are checked to be small"
        );
        bytes
    }

    /// Reads the head of segment `number` from the start of `bytes`. Returns `None` if it is not
    /// intact.
    pub(crate) fn read(bytes: &[u8], number: u64) -> Result<Option<HeadRecord>, UnknownVersion> {
        let bytes = &bytes[..bytes.len().min(HEAD_BYTES_MAX)];
        let Some(record) = record::read(bytes, &Salt::HEAD).filter(record::Record::is_head) else {
            return Ok(None);
        };
        let head: Option<Head> = match record.version {
            1..=5 => codec::decode(record.payload, HEAD_BYTES_MAX).ok(),
            version => return Err(UnknownVersion(version)),
        };
        // A recycled file starts with the intact head of its previous use, which has another
        // number.
        let head = head.filter(|head| head.magic == MAGIC && head.number == number);
        Ok(head.map(|head| HeadRecord {
            head,
            sequence: record.sequence,
            length: record.bytes(),
        }))
    }
}

/// Returns the name of a segment.
pub(crate) fn name(number: u64) -> String {
    format!("{number:016x}.log")
}

/// Returns the name of a file in the disk reserve.
pub(crate) fn spare_name(place: usize) -> String {
    format!("{place}.spare")
}

/// Returns the number in a segment's name.
pub(crate) fn number(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_suffix(".log")?, 16).ok()?;
    // Accept only the exact spelling that `name` produces.
    (self::name(number) == name).then_some(number)
}

/// Returns the length of the largest entry that fits into a new segment.
pub(crate) fn entry_bytes_max(segment_bytes: u32, block_bytes: usize) -> usize {
    // 16 bytes cover the entry's index, which takes 8, and the alignment of its record.
    segment_bytes as usize - padded_head_bytes_max(block_bytes) - HEADER_BYTES - 16
}

/// Returns the maximum offset of a segment's first operation. The head is padded to whole blocks.
/// The last padding record may cross the block boundary, and the first operation then follows the
/// part that lies in the next block. That part is at most [`HEADER_BYTES`] long.
pub(crate) fn padded_head_bytes_max(block_bytes: usize) -> usize {
    HEAD_BYTES_MAX.next_multiple_of(block_bytes) + HEADER_BYTES
}

/// Creates a file of zeros, and gives it its name once it is complete. Blocks. Calls `go_on` after
/// each chunk, and returns `None` if that returns false.
pub(crate) fn create_file(
    directory: &dyn Directory,
    name: &str,
    bytes: u32,
    go_on: impl FnMut(&dyn DiskFile) -> io::Result<bool>,
) -> Result<Option<Arc<dyn DiskFile>>, Error> {
    let temporary = format!("{name}.tmp");
    let fill = || {
        let file = directory.create(&temporary)?;
        if !write_zeros(&*file, 0..bytes.into(), go_on)? {
            return Ok(None);
        }
        // Sync before renaming. Otherwise a power cut could leave a segment that is too short, and
        // looks corrupt.
        file.sync()?;
        directory.rename(&temporary, name)?;
        directory.sync()?;
        Ok(Some(file))
    };
    let made = fill();
    if !matches!(made, Ok(Some(_))) {
        // On a full disk, a partial file would use up the remaining space. If it cannot be removed
        // now, the next startup removes it.
        let _ = directory.remove(&temporary);
    }
    made.map_err(|error| Error::io("prepare", &directory.path(name), error))
}
