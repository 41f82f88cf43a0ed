//! Pads each write to the end of its block, so that the next write starts in a new block.
//!
//! An interrupted write can leave garbage in every block that it touches. Without padding, such a
//! block could hold acknowledged records. They would be lost, possibly on all nodes at once.
//!
//! Padding consists of records, because recovery expects records without gaps. There are two kinds.
//!
//! **A filler** is a single [record](super::record) that takes the rest of the block. It is used
//! from format version 3 on, if the gap is long enough for it.
//!
//! **Padding records** are used before format version 3, because releases of those versions cannot
//! read a filler. They are also used for a gap that is too short for a filler. Each is a truncation
//! far beyond the last entry, so it changes nothing. They have a fixed length of 40 bytes, so the
//! last one rarely ends exactly at the block boundary. Suppose that 96 bytes of a block are left:
//!
//! 1. The write ends with two whole padding records, and the first 16 bytes of a third. That third
//!    record is called *cut*.
//! 2. For now, the log ends before the cut record. Recovery finds no claim that the cut record is
//!    durable, either in the watermark file or in the `synced` field of a record.
//! 3. The next write starts in the next block, with the other 24 bytes. If a power cut tears that
//!    write, the log still ends before the cut record, and nothing acknowledged is lost.
//!
//! A padding record depends only on its sequence number and on the segment's salt, the random key
//! for the hashes of its records. So recovery can compute what a cut record should be and recognise
//! it, and the writer can complete it after a restart. The stale bytes in a recycled file cannot
//! complete it by accident, because they were written under another salt.
//!
//! **A log that ends without padding** was written by an earlier release, or its last write was
//! torn. Its last block must not be rewritten either, so the [writer](super::writer) continues in a
//! new segment.

use support::format_version::VERSION_MIN;

use super::record::{self, ALIGNMENT, HEADER_BYTES, Op, RecordHeader};
use super::segment::Segment;

/// The length of a padding record.
pub(crate) const RECORD_BYTES: usize = HEADER_BYTES + 8;

/// The end of the last complete record in a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) offset: u32,
    /// The number of the record that begins there.
    pub(crate) sequence: u64,
}

/// Appends the padding record with this number to `out`.
pub(crate) fn write_record(out: &mut Vec<u8>, segment: &Segment, sequence: u64) {
    write_records(out, segment, sequence, 1);
}

/// Appends padding records to `out`, from `end` to the end of its block. The last one may be cut.
/// Returns the end of the last complete one.
pub(crate) fn fill(out: &mut Vec<u8>, segment: &Segment, end: End, block_bytes: usize) -> End {
    let gap = next_block(segment, end.offset, block_bytes) - end.offset as usize;
    let length = out.len() + gap;
    write_records(out, segment, end.sequence, gap.div_ceil(RECORD_BYTES));
    out.truncate(length);
    let whole = gap / RECORD_BYTES;
    End {
        offset: end.offset + (whole * RECORD_BYTES) as u32,
        sequence: end.sequence.saturating_add(whole as u64),
    }
}

/// Like [`fill`], but writes a single filler if format version `version` and the gap allow that.
pub(crate) fn fill_in_version(
    out: &mut Vec<u8>,
    segment: &Segment,
    end: End,
    block_bytes: usize,
    version: u8,
) -> End {
    let gap = next_block(segment, end.offset, block_bytes) - end.offset as usize;
    // `STICKY` is version 3, which introduced fillers. Like any record, a filler needs a length
    // that is a multiple of `ALIGNMENT`.
    if version < support::format_version::STICKY
        || gap < RECORD_BYTES
        || !gap.is_multiple_of(ALIGNMENT)
    {
        return fill(out, segment, end, block_bytes);
    }
    let header = RecordHeader {
        salt: segment.salt,
        sequence: end.sequence,
        // Padding makes no claim about what is durable.
        synced: 0,
        version,
    };
    record::write_filler(out, header, gap);
    End {
        offset: end.offset + gap as u32,
        sequence: end.sequence.saturating_add(1),
    }
}

/// Returns where the first block at or after `offset` begins, or the end of the segment.
pub(crate) fn next_block(segment: &Segment, offset: u32, block_bytes: usize) -> usize {
    (offset as usize)
        .next_multiple_of(block_bytes)
        .min(segment.bytes as usize)
}

/// Appends `count` whole padding records, numbered from `first`.
fn write_records(out: &mut Vec<u8>, segment: &Segment, first: u64, count: usize) {
    let secret = segment.salt.hash(b"padding");
    for sequence in (0..count as u64).map(|number| first.saturating_add(number)) {
        let header = RecordHeader {
            salt: segment.salt,
            sequence,
            // These two fields are constants, so that the bytes are the same whenever, and by
            // whichever release, the record is written.
            synced: 0,
            version: VERSION_MIN,
        };
        // The top bit puts the index beyond any real entry, so the truncation drops nothing. The
        // other bits depend on the salt, so that the end of a cut record cannot be predicted
        // either.
        let next = (1 << 63) | (secret ^ sequence);
        record::write_op(out, header, &Op::Truncate { next });
    }
}
