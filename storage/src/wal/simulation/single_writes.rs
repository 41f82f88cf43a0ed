//! A log that is written one operation at a time, and tests that must know the place of each
//! record.

use std::ops::Range;

use super::model::purge;
use super::*;
use crate::wal::salt::Salt;
use crate::wal::{Op, padding, record, watermark};

/// A log that writes one operation at a time.
pub(super) struct SingleWrites {
    pub(super) disk: SimulatedDisk,
    pub(super) wal: Wal,
    pub(super) model: Model,
}

/// The place of the next record, and its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct End {
    pub(super) segment: u64,
    pub(super) offset: usize,
    pub(super) sequence: u64,
}

impl SingleWrites {
    pub(super) fn open(disk: SimulatedDisk, model: Model) -> SingleWrites {
        let wal = open(&disk).unwrap_or_else(|error| panic!("{error}"));
        SingleWrites { disk, wal, model }
    }

    /// Closes the log and opens it again.
    pub(super) fn reopen(self) -> SingleWrites {
        let SingleWrites { disk, wal, model } = self;
        drop(wal);
        SingleWrites::open(disk, model)
    }

    pub(super) fn write(&mut self, op: Op) {
        self.write_together(vec![op]);
    }

    fn write_together(&mut self, ops: Vec<Op>) {
        ops.iter().for_each(|op| self.model.apply(op));
        let (done, durable) = mpsc::channel();
        let done = Completion::new(move |result| done.send(result).unwrap());
        let request = WriteRequest { ops, done };
        self.wal.queue().submit(request).unwrap();
        durable.recv().unwrap().unwrap();
    }

    pub(super) fn append(&mut self, bytes: Vec<u8>) {
        let index = self.model.next;
        self.write(Op::Entry { index, bytes });
    }

    /// Returns the end of the log, if an entry was written last.
    pub(super) fn end(&self) -> End {
        let live = self.wal.live();
        let position = live.index.position(self.model.next - 1).unwrap();
        let segment = &live.segments[&position.segment];
        let record = &self.segment(position.segment)[position.offset as usize..];
        let entry_end = padding::End {
            offset: position.offset + Op::entry_record_bytes(position.bytes as usize) as u32,
            sequence: record::sequence(record, &segment.salt).unwrap() + 1,
        };
        let end = padding::fill(&mut Vec::new(), segment, entry_end, self.disk.block_bytes());
        End {
            segment: position.segment,
            offset: end.offset as usize,
            sequence: end.sequence,
        }
    }

    pub(super) fn segment(&self, number: u64) -> Vec<u8> {
        let mut bytes = vec![0; SEGMENT_BYTES_MIN as usize];
        let file = self.disk.open(&segment::name(number)).unwrap();
        file.read_at(0, &mut bytes).unwrap();
        bytes
    }
}

#[test]
fn the_second_half_of_a_torn_write_does_not_come_back() {
    let mut log = SingleWrites::open(new_disk(1), Model::default());
    let entries = |indices: Range<u64>, content: u8| {
        let bytes = vec![content; 600];
        let entry = |index| Op::Entry {
            index,
            bytes: bytes.clone(),
        };
        indices.map(entry).collect()
    };
    log.write_together(entries(0..1, 1));
    let watermark = log.disk.open(watermark::NAME).unwrap();
    let mut before = vec![0; watermark.length().unwrap() as usize];
    watermark.read_at(0, &mut before).unwrap();
    log.write_together(entries(1..3, 2));
    let lost = log.wal.live().index.position(1).unwrap();
    let SingleWrites { disk, wal, .. } = log;
    drop(wal);

    // As after a power cut in the middle of the second write that kept only its second record.
    watermark.write_at(0, &before).unwrap();
    let segment = disk.open(&segment::name(lost.segment)).unwrap();
    segment.write_at(lost.offset.into(), &[0; 100]).unwrap();
    let mut log = SingleWrites::open(disk, Model::default());
    assert_eq!(Model::of(&log.wal).next, 1);
    // Of the same size, so it ends where the record after the lost one begins.
    log.write_together(entries(1..2, 3));
    let found = Model::of(&log.reopen().wal);
    assert_eq!((found.next, found.entries[&1][0]), (2, 3));
}

#[test]
fn a_flipped_bit_before_a_purge_is_reported_as_that() {
    let mut log = SingleWrites::open(new_disk(1), Model::default());
    log.append(vec![0; log.wal.entry_bytes_max()]);
    // Too long for the rest of the first segment.
    log.append(vec![1; 3_000]);
    let damaged = log.wal.live().index.position(1).unwrap();
    assert_eq!(damaged.segment, 2);
    log.write(purge(0));
    // The start drops the first segment.
    let SingleWrites { disk, wal, .. } = log.reopen();
    drop(wal);
    assert!(disk.open(&segment::name(1)).is_err());

    let file = disk.open(&segment::name(2)).unwrap();
    file.write_at(u64::from(damaged.offset) + 50, &[3]).unwrap();
    let error = open(&disk).expect_err("an entry is damaged").to_string();
    let place = format!("{} at byte {}: record", segment::name(2), damaged.offset);
    assert!(error.contains(&place), "{error}");
}

#[test]
fn an_unknown_version_of_a_head_or_a_record_is_refused_in_one_line() {
    let mut log = SingleWrites::open(new_disk(1), Model::default());
    log.append(vec![1; 100]);
    let position = log.wal.live().index.position(0).unwrap();
    let salt = log.wal.live().segments[&1].salt;
    let sequence = record::sequence(&log.segment(1)[position.offset as usize..], &salt).unwrap();
    let SingleWrites { disk, wal, .. } = log;
    drop(wal);
    for (offset, salt, part) in [
        (0, Salt::HEAD, "the segment's head"),
        (position.offset, salt, &format!("record {sequence}")),
    ] {
        let disk = disk.copy();
        let file = disk.open(&segment::name(1)).unwrap();
        let mut bytes = vec![0; SEGMENT_BYTES_MIN as usize - offset as usize];
        file.read_at(offset.into(), &mut bytes).unwrap();
        record::set_version(&mut bytes, &salt, 9);
        file.write_at(offset.into(), &bytes).unwrap();
        let line = open(&disk).expect_err(part).to_string();
        let expected = format!(
            "/sim/{}: {part} has format version 9, and this build reads up to 5: start the newer \
             build again",
            segment::name(1)
        );
        assert_eq!(line, expected);
    }
}
