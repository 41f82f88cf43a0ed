//! Reads the log of a data directory in layout 1, and changes none of its files.
//!
//! Operations, their state, the names of files and the watermark are the same as today. A segment
//! has no salt, and a record's header has 24 bytes:
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | CRC-32 of the segment's number (8 bytes) and of everything after this field, padding included |
//! | 4..8 | length of the payload |
//! | 8..16 | sequence |
//! | 16..20 | synced |
//! | 20 | kind |
//! | 21..24 | zero |
//!
//! A torn tail is told from corruption by the same proofs as in [`recovery`](super::recovery).

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use support::codec;

use super::index::{Index, WalState};
use super::record::{ALIGNMENT, KIND_HEAD, Op};
use super::recovery::{list_segments, missing};
use super::segment::{self, HEAD_BYTES_MAX, MAGIC, SEGMENT_BYTES_MAX};
use super::watermark::{Watermark, WatermarkFile};
use crate::disk::Directory;
use crate::error::Error;

const HEADER_BYTES: usize = 24;

/// A log that is complete.
pub(crate) struct OldLog<'a> {
    directory: &'a dyn Directory,
    index: Index,
    /// The generation of the metadata that was durable.
    pub(crate) generation: u64,
}

impl<'a> OldLog<'a> {
    /// Returns true if a node has ever run on this log. Otherwise its first start was interrupted.
    pub(crate) fn is_used(directory: &dyn Directory) -> Result<bool, Error> {
        if !directory.path("").exists() {
            return Ok(false);
        }
        match WatermarkFile::open(directory) {
            Ok(file) => return Ok(file.watermark().segment > 0),
            Err(error @ Error::Io { .. }) => return Err(error),
            Err(_) => {}
        }
        for number in list_segments(directory)? {
            let segment = OldSegment::read(directory, number)?;
            if segment.is_some_and(|segment| number > 1 || segment.records().next().is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Replays the log of the store `store_id`. Refuses it if acknowledged records are missing.
    pub(crate) fn read(directory: &'a dyn Directory, store_id: u128) -> Result<Self, Error> {
        let watermark = WatermarkFile::open(directory)?.watermark();
        let numbers = list_segments(directory)?;
        let newest = newest_segment(directory, &numbers, watermark)?;
        newest.check_end(watermark)?;
        let (oldest, last) = (newest.oldest_needed(), newest.head.number);

        let mut replay = None;
        for number in oldest..last {
            if !numbers.contains(&number) {
                return Err(missing(directory, number, last));
            }
            let segment = OldSegment::read(directory, number)?;
            let segment = segment.ok_or_else(|| corrupt_head(directory, number))?;
            replay = Some(segment.replay(store_id, replay)?);
        }
        let index = newest.replay(store_id, replay)?.index;
        let lost = index.missing();
        if !lost.is_empty() {
            let what = format!("log entries {} to {} are missing", lost.start, lost.end - 1);
            return Err(Error::corrupted(&directory.path(""), what));
        }
        Ok(OldLog {
            directory,
            index,
            generation: watermark.generation,
        })
    }

    /// Returns the vote, the committed log id and the newest purge.
    pub(crate) fn state(&self) -> &WalState {
        self.index.state()
    }

    /// Reads the live entries with their indices, one at a time.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Result<(u64, Vec<u8>), Error>> {
        let entry = |index| Ok((index, self.entry(index)?));
        self.index.entries().map(entry)
    }

    fn entry(&self, index: u64) -> Result<Vec<u8>, Error> {
        let position = self.index.position(index).expect("no entry is missing");
        let name = segment::name(position.segment);
        let (path, offset) = (self.directory.path(&name), position.offset.into());
        let mut bytes = vec![0; record_bytes(size_of::<u64>() + position.bytes as usize)];
        let file = self.directory.open(&name);
        file.and_then(|file| file.read_at(offset, &mut bytes))
            .map_err(|error| Error::io("read", &path, error))?;
        match Record::read(&bytes, position.segment).and_then(|record| record.op()) {
            Some(Op::Entry { bytes, .. }) => Ok(bytes),
            _ => Err(Error::damaged(&path, offset, "the entry is corrupt")),
        }
    }
}

/// Returns the newest segment that has a head. Later ones were only prepared.
fn newest_segment(
    directory: &dyn Directory,
    numbers: &BTreeSet<u64>,
    watermark: Watermark,
) -> Result<OldSegment, Error> {
    for number in numbers.iter().rev().copied() {
        match OldSegment::read(directory, number)? {
            Some(_) if number < watermark.segment => {
                return Err(missing(directory, watermark.segment, number));
            }
            Some(segment) => return Ok(segment),
            None if number <= watermark.segment => return Err(corrupt_head(directory, number)),
            None => {}
        }
    }
    Err(missing(directory, watermark.segment.max(1), 0))
}

fn corrupt_head(directory: &dyn Directory, number: u64) -> Error {
    let path = directory.path(&segment::name(number));
    Error::damaged(&path, 0, "the segment's head is corrupt")
}

/// The payload of a segment's first record.
#[derive(Deserialize)]
struct Head {
    magic: [u8; 8],
    store_id: u128,
    number: u64,
    bytes: u32,
    state: WalState,
}

/// The place after a record.
#[derive(Clone, Copy)]
struct End {
    offset: usize,
    /// The number of the record that would be next.
    sequence: u64,
}

/// The records up to the end of a segment.
struct Replay {
    index: Index,
    path: PathBuf,
    end: End,
}

/// A segment in memory.
struct OldSegment {
    path: PathBuf,
    head: Head,
    after_head: End,
    bytes: Vec<u8>,
}

impl OldSegment {
    /// Reads a segment; `None` if it has no valid head.
    fn read(directory: &dyn Directory, number: u64) -> Result<Option<Self>, Error> {
        let name = segment::name(number);
        let path = directory.path(&name);
        let read = |bytes_max: u64| -> io::Result<Vec<u8>> {
            let file = directory.open(&name)?;
            let mut bytes = vec![0; file.length()?.min(bytes_max) as usize];
            file.read_at(0, &mut bytes).map(|()| bytes)
        };
        let read = |bytes_max| read(bytes_max).map_err(|error| Error::io("read", &path, error));
        let start = read(HEAD_BYTES_MAX as u64)?;
        let Some(record) = Record::read(&start, number).filter(|record| record.kind == KIND_HEAD)
        else {
            return Ok(None);
        };
        let head = codec::decode::<Head>(record.payload, HEAD_BYTES_MAX).ok();
        let Some(head) = head.filter(|head| head.magic == MAGIC && head.number == number) else {
            return Ok(None);
        };
        let bytes = read(SEGMENT_BYTES_MAX.into())?;
        if bytes.len() != head.bytes as usize {
            let what = format!("the segment must have {} bytes", head.bytes);
            return Err(Error::damaged(&path, bytes.len() as u64, what));
        }
        Ok(Some(OldSegment {
            path,
            head,
            after_head: record.end(0),
            bytes,
        }))
    }

    /// Returns the records after the head with their offsets, up to the first bytes that are none.
    fn records(&self) -> impl Iterator<Item = (usize, Record<'_>)> {
        let mut end = self.after_head;
        std::iter::from_fn(move || {
            let offset = end.offset;
            let record = Record::read(&self.bytes[offset..], self.head.number)
                .filter(|record| record.sequence == end.sequence)?;
            end = record.end(offset);
            Some((offset, record))
        })
    }

    fn end(&self) -> End {
        let last = self.records().last();
        last.map_or(self.after_head, |(offset, record)| record.end(offset))
    }

    fn oldest_needed(&self) -> u64 {
        let purges = self.records().filter_map(|(_, record)| match record.op() {
            Some(Op::Purge { oldest, .. }) => Some(oldest),
            _ => None,
        });
        let oldest = purges.fold(self.head.state.oldest, u64::max);
        oldest.min(self.head.number).max(1)
    }

    /// Refuses the newest segment if the watermark or a later record shows that more was durable.
    fn check_end(&self, watermark: Watermark) -> Result<(), Error> {
        let end = self.end();
        let records_max = (self.bytes.len() / HEADER_BYTES) as u64;
        let plausible = end.sequence..=end.sequence.saturating_add(records_max);
        let proves_a_loss = |offset: usize| {
            let bytes = &self.bytes[offset..];
            // The sequence is checked first, because a checksum at each offset would take hours.
            field(bytes, 8).is_some_and(|found| plausible.contains(&u64::from_le_bytes(found)))
                && Record::read(bytes, self.head.number)
                    .is_some_and(|record| record.synced as usize > end.offset)
        };
        let mut later = (end.offset..self.bytes.len()).step_by(ALIGNMENT);
        if (watermark.segment == self.head.number && watermark.offset > end.offset as u64)
            || later.any(proves_a_loss)
        {
            return Err(lost_record(&self.path, end));
        }
        Ok(())
    }

    /// Applies this segment's records after those of the segments `before`.
    fn replay(self, store_id: u128, before: Option<Replay>) -> Result<Replay, Error> {
        if self.head.store_id != store_id {
            let what = "the segment belongs to another data directory";
            return Err(Error::corrupted(&self.path, what));
        }
        let mut index = match before {
            None => Index::new(self.head.state.clone()),
            Some(before)
                if before.end.sequence.saturating_add(1) == self.after_head.sequence
                    && *before.index.state() == self.head.state =>
            {
                before.index
            }
            Some(before) => return Err(lost_record(&before.path, before.end)),
        };
        for (offset, record) in self.records() {
            let op = record
                .op()
                .ok_or_else(|| "the record is invalid".to_owned());
            op.and_then(|op| index.apply(&op, self.head.number, offset as u32))
                .map_err(|what| Error::damaged(&self.path, offset as u64, what))?;
        }
        Ok(Replay {
            index,
            end: self.end(),
            path: self.path,
        })
    }
}

fn lost_record(path: &Path, end: End) -> Error {
    let what = format!("record {} was durable, and is corrupt", end.sequence);
    Error::damaged(path, end.offset as u64, what)
}

/// A record with the right checksum.
struct Record<'a> {
    kind: u8,
    sequence: u64,
    synced: u32,
    payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// Reads the record at the beginning of `bytes`, if one of segment `number` is there.
    fn read(bytes: &'a [u8], number: u64) -> Option<Self> {
        let length = u32::from_le_bytes(field(bytes, 4)?) as usize;
        let [kind, 0, 0, 0] = field(bytes, 20)? else {
            return None;
        };
        let record = bytes.get(..record_bytes(length))?;
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&number.to_le_bytes());
        hasher.update(&record[4..]);
        (hasher.finalize() == u32::from_le_bytes(field(bytes, 0)?)).then_some(Record {
            kind,
            sequence: u64::from_le_bytes(field(bytes, 8)?),
            synced: u32::from_le_bytes(field(bytes, 16)?),
            payload: &record[HEADER_BYTES..][..length],
        })
    }

    fn op(&self) -> Option<Op> {
        Op::read_payload(self.kind, self.payload)
    }

    /// Returns the place after this record, which begins at `offset`.
    fn end(&self, offset: usize) -> End {
        End {
            offset: offset + record_bytes(self.payload.len()),
            sequence: self.sequence.saturating_add(1),
        }
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn record_bytes(payload: usize) -> usize {
    (HEADER_BYTES + payload).next_multiple_of(ALIGNMENT)
}
