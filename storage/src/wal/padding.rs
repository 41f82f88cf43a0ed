//! Pads each write to the end of its block, so that the next write starts in a new block.
//!
//! Handles: *an interrupted write that leaves garbage in every block that it touches.* If such a
//! block held acknowledged records, they would be lost, possibly on all nodes at once.
//!
//! From format version 3 on, a single [filler](super::record) record takes the rest of the block,
//! if it fits.
//!
//! **Cut records.** Releases that use earlier versions know no filler, and expect records without
//! gaps. So for them, padding consists of records that change nothing: truncations far beyond the
//! last entry. These have a fixed length, so the last one rarely ends exactly at the block
//! boundary. It is then *cut*, and the next write starts with the rest of it. Until that write, the
//! log ends before the cut record, and neither the watermark nor any `synced` field covers it. So
//! losing the next block loses nothing that was acknowledged. In every version, a gap that is too
//! short for a filler gets a cut record.
//!
//! A padding record depends only on the salt and on its sequence number. So recovery can recognise
//! a cut one, and a later process can complete it. For the same reason, the stale bytes of a
//! recycled file cannot complete it.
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

/// Appends padding records to `out`, from `end` to the end of its block. Returns the end of the
/// last complete one.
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

/// Like [`fill`], for a log that is written in format version `version`.
pub(crate) fn fill_in_version(
    out: &mut Vec<u8>,
    segment: &Segment,
    end: End,
    block_bytes: usize,
    version: u8,
) -> End {
    let gap = next_block(segment, end.offset, block_bytes) - end.offset as usize;
    if version < support::format_version::STICKY
        || gap < RECORD_BYTES
        || !gap.is_multiple_of(ALIGNMENT)
    {
        return fill(out, segment, end, block_bytes);
    }
    let header = RecordHeader {
        salt: segment.salt,
        sequence: end.sequence,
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

fn write_records(out: &mut Vec<u8>, segment: &Segment, first: u64, count: usize) {
    let secret = segment.salt.hash(b"padding");
    for sequence in (0..count as u64).map(|number| first.saturating_add(number)) {
        let header = RecordHeader {
            salt: segment.salt,
            sequence,
            synced: 0,
            version: VERSION_MIN,
        };
        // The top bit puts the index beyond any real entry, so the truncation drops nothing.
        let next = (1 << 63) | (secret ^ sequence);
        record::write_op(out, header, &Op::Truncate { next });
    }
}
