//! A segment that has been read into memory, and the check whether the log may end where its
//! records do.

use std::path::PathBuf;
use std::sync::Arc;

use super::padding::{self, End};
use super::record::{self, ALIGNMENT, HEADER_BYTES, Op, Record};
use super::segment::{self, Head, HeadRecord, SEGMENT_BYTES_MAX, Segment};
use super::watermark::Watermark;
use crate::disk::{BLOCK_BYTES, Directory};
use crate::error::Error;

/// The first bytes of a segment, where its head and its first operation begin.
pub(crate) struct Beginning {
    pub(crate) bytes: Vec<u8>,
    /// `None` if the head is not whole.
    pub(crate) head: Option<HeadRecord>,
}

impl Beginning {
    pub(crate) fn read(directory: &dyn Directory, number: u64) -> Result<Beginning, Error> {
        let name = segment::name(number);
        let read = || {
            let file = directory.open(&name)?;
            let mut bytes = vec![0; file.length()?.min(2 * BLOCK_BYTES as u64) as usize];
            file.read_at(0, &mut bytes)?;
            Ok(bytes)
        };
        let bytes = read().map_err(|error| Error::io("read", &directory.path(&name), error))?;
        let head = read_head(directory, number, &bytes)?;
        Ok(Beginning { bytes, head })
    }
}

/// Reads the head at the beginning of `bytes`; `None` if it is not whole.
fn read_head(
    directory: &dyn Directory,
    number: u64,
    bytes: &[u8],
) -> Result<Option<HeadRecord>, Error> {
    Head::read(bytes, number).map_err(|unknown| {
        let path = directory.path(&segment::name(number));
        Error::unknown_version(&path, "the segment's head", unknown)
    })
}

/// A segment whose head and size were verified.
pub(crate) struct LoadedSegment {
    pub(crate) segment: Arc<Segment>,
    pub(crate) path: PathBuf,
    pub(crate) head: HeadRecord,
    bytes: Vec<u8>,
}

impl LoadedSegment {
    pub(crate) fn read(
        directory: &dyn Directory,
        store_id: u128,
        number: u64,
    ) -> Result<LoadedSegment, Error> {
        let name = segment::name(number);
        let path = directory.path(&name);
        let failed = |error| Error::io("read", &path, error);
        let file = directory.open(&name).map_err(failed)?;
        let length = file.length().map_err(failed)?;
        if length > u64::from(SEGMENT_BYTES_MAX) {
            let what = format!("{length} bytes are too many");
            return Err(Error::corrupted(&path, what));
        }
        let mut bytes = vec![0; length as usize];
        file.read_at(0, &mut bytes).map_err(failed)?;
        let Some(record) = read_head(directory, number, &bytes)? else {
            return Err(Error::damaged(&path, 0, "the segment's head is not whole"));
        };
        let head = &record.head;
        if u64::from(head.bytes) != length {
            let expected = head.bytes;
            let what = format!("the segment must have {expected} bytes, it has {length}");
            return Err(Error::damaged(&path, length, what));
        }
        if head.store_id != store_id {
            let what = "the segment is of another data directory";
            return Err(Error::corrupted(&path, what));
        }
        let segment = Arc::new(Segment {
            number,
            bytes: head.bytes,
            file,
            salt: head.salt,
        });
        Ok(LoadedSegment {
            segment,
            path,
            head: record,
            bytes,
        })
    }

    /// Returns the records after the head with their offsets, up to the first bytes that are none.
    pub(crate) fn records(&self) -> impl Iterator<Item = (usize, Record<'_>)> {
        let mut offset = self.head.length;
        let mut sequence = self.head.sequence;
        std::iter::from_fn(move || {
            let record = record::read(&self.bytes[offset..], &self.segment.salt)?;
            if record.sequence != sequence.saturating_add(1) {
                return None;
            }
            sequence += 1;
            let at = offset;
            offset += record.bytes();
            Some((at, record))
        })
    }

    /// Returns the operation of the record at `offset`.
    pub(crate) fn op(&self, offset: usize, record: &Record<'_>) -> Result<Op, Error> {
        let name = format!("record {}", record.sequence);
        let op = record
            .op()
            .map_err(|unknown| Error::unknown_version(&self.path, &name, unknown))?;
        op.ok_or_else(|| {
            let what = format!("{name} makes no sense");
            Error::damaged(&self.path, offset as u64, what)
        })
    }

    /// Returns the oldest segment that is needed, as far as this one knows.
    pub(crate) fn oldest_needed(&self) -> Result<u64, Error> {
        let mut needed = self.head.head.state.oldest;
        for (offset, record) in self.records().filter(|(_, record)| record.is_purge()) {
            if let Op::Purge { oldest, .. } = self.op(offset, &record)? {
                needed = needed.max(oldest);
            }
        }
        Ok(needed.clamp(1, self.segment.number))
    }

    /// Returns the end of the records, and the number of the record that would be next.
    pub(crate) fn end(&self) -> (usize, u64) {
        let after_head = (self.head.length, self.head.sequence.saturating_add(1));
        let last = self.records().last();
        last.map_or(after_head, |(offset, record)| {
            (offset + record.bytes(), record.sequence.saturating_add(1))
        })
    }

    /// Returns true if nothing but the first part of a padding record is between `end` and the end
    /// of its block.
    pub(crate) fn is_padded(&self, end: End, block_bytes: usize) -> bool {
        let mut expected = Vec::new();
        let padded = padding::fill(&mut expected, &self.segment, end, block_bytes);
        padded.offset == end.offset && self.bytes[end.offset as usize..].starts_with(&expected)
    }

    /// Refuses a segment whose records end before offset `durable`, or before record `next`.
    pub(crate) fn check_reaches(&self, durable: u64, next: u64) -> Result<(), Error> {
        let (end, sequence) = self.end();
        if (end as u64) < durable || sequence < next {
            let what = format!("record {sequence} is not whole");
            return Err(Error::damaged(&self.path, end as u64, what));
        }
        Ok(())
    }

    /// Refuses the log if records are lost at the end of this segment, its newest one. Otherwise
    /// returns the length of the stray records after the end.
    pub(crate) fn check_end(&self, watermark: Watermark) -> Result<usize, Error> {
        let (end, sequence) = self.end();
        let lost = |proof: String| {
            let what = format!("record {sequence} is not whole, but {proof}");
            Err(Error::damaged(&self.path, end as u64, what))
        };
        if watermark.segment == self.segment.number && watermark.offset > end as u64 {
            let acknowledged = watermark.offset;
            return lost(format!(
                "everything up to byte {acknowledged} had been acknowledged"
            ));
        }
        let mut strays_end = end;
        for (offset, record) in self.strays(end, sequence) {
            if record.synced as usize > end {
                return lost(format!(
                    "record {} at byte {offset} says that everything up to byte {} had been \
                     durable",
                    record.sequence, record.synced
                ));
            }
            strays_end = offset + record.bytes();
        }
        Ok(strays_end - end)
    }

    /// Returns whole records of this segment after its end, with their offsets. Only such records
    /// matter as could be taken for the next one some day: their sequence is near the end's.
    fn strays(&self, end: usize, sequence: u64) -> impl Iterator<Item = (usize, Record<'_>)> {
        let records_max = (self.bytes.len() / HEADER_BYTES) as u64;
        let plausible = sequence..=sequence.saturating_add(records_max);
        (end..self.bytes.len())
            .step_by(ALIGNMENT)
            .filter_map(move |offset| {
                let bytes = &self.bytes[offset..];
                record::sequence(bytes, &self.segment.salt)
                    .filter(|sequence| plausible.contains(sequence))?;
                Some((offset, record::read(bytes, &self.segment.salt)?))
            })
    }
}
