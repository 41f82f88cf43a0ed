//! Logs that are made by hand, so that exactly one rule of recovery decides about each.

use super::*;
use crate::disk::simulated::SimulatedDisk;
use crate::disk::{BLOCK_BYTES, OsDirectory};
use crate::wal::index::EntryRange;
use crate::wal::record::{self, ALIGNMENT, Op, RecordHeader};
use crate::wal::segment::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};

const STORE: u128 = 7;

fn created() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    create(&disk, STORE, SEGMENT_BYTES_MIN).unwrap();
    disk
}

fn prepare_second(disk: &SimulatedDisk) -> Segment {
    let file = segment::create_file(disk, &segment::name(2), SEGMENT_BYTES_MIN, |_| Ok(true));
    Segment::unused(2, SEGMENT_BYTES_MIN, file.unwrap().unwrap()).unwrap()
}

/// Returns an empty log whose second segment begins with such a head.
fn with_second(sequence: u64, oldest: u64, entries: Option<EntryRange>) -> SimulatedDisk {
    let disk = created();
    // Without its padding, the first segment has one record.
    let head = Beginning::read(&disk, 1).unwrap().head.unwrap();
    let first = disk.open(&segment::name(1)).unwrap();
    first
        .write_at(head.length as u64, &[0; BLOCK_BYTES])
        .unwrap();
    let second = prepare_second(&disk);
    let state = WalState {
        oldest,
        entries,
        ..WalState::default()
    };
    let head = Head::new(STORE, &second, state).record(VERSION_MIN, sequence);
    second.file.write_at(0, &head).unwrap();
    disk
}

fn assert_refused(directory: &dyn Directory, why: &str) {
    let error = open(directory, STORE, SEGMENT_BYTES_MIN).unwrap_err();
    assert!(error.to_string().contains(why), "{error}");
}

#[test]
fn a_segment_must_go_on_where_the_one_before_it_ends() {
    let entries = Some(EntryRange { first: 3, next: 6 });
    open(&with_second(2, 1, None), STORE, SEGMENT_BYTES_MIN).unwrap();
    assert_refused(&with_second(3, 1, None), "record 2 is not whole");
    assert_refused(&with_second(2, 1, entries), "do not add up");
    assert_refused(&with_second(2, 2, entries), "entries 3 to 5 are missing");
}

#[test]
fn a_record_or_a_second_head_shows_that_a_log_was_used_when_its_watermark_does_not() {
    let disk = created();
    prepare_second(&disk);
    assert!(!is_used(&disk).unwrap());
    disk.open(&segment::name(1))
        .unwrap()
        .write_at(1000, &[1])
        .unwrap();
    assert!(is_used(&disk).unwrap());
    assert!(is_used(&with_second(2, 1, None)).unwrap());
}

#[test]
fn a_start_keeps_a_prepared_segment_and_removes_half_a_one() {
    let disk = created();
    prepare_second(&disk);
    disk.create("0.spare.tmp").unwrap();
    let log = open(&disk, STORE, SEGMENT_BYTES_MIN).unwrap();
    assert_eq!(log.prepared.unwrap().number, 2);
    assert!(disk.open("0.spare.tmp").is_err());
}

#[test]
fn a_file_that_is_longer_than_any_segment_is_not_read() {
    let folder = tempfile::tempdir().unwrap();
    let directory = OsDirectory(folder.path().into());
    create(&directory, STORE, SEGMENT_BYTES_MIN).unwrap();
    let file = std::fs::File::options()
        .write(true)
        .open(directory.path(&segment::name(1)));
    file.unwrap()
        .set_len(u64::from(SEGMENT_BYTES_MAX) + 1)
        .unwrap();
    assert_refused(&directory, "bytes are too many");
}

#[test]
fn a_log_opens_with_either_copy_of_its_watermark() {
    for block in [0, 4096] {
        let disk = created();
        open(&disk, STORE, SEGMENT_BYTES_MIN).unwrap();
        disk.open(watermark::NAME)
            .unwrap()
            .write_at(block, &[0; 4096])
            .unwrap();
        open(&disk, STORE, SEGMENT_BYTES_MIN).unwrap();
    }
}

#[test]
fn a_preparation_that_is_stopped_leaves_no_file() {
    let disk = SimulatedDisk::new(1);
    segment::create_file(&disk, "0.spare", SEGMENT_BYTES_MIN, |_| Ok(false)).unwrap();
    assert!(disk.list().unwrap().is_empty());
}

#[test]
fn the_largest_entry_fits_behind_the_largest_head() {
    let record = Op::entry_record_bytes(segment::entry_bytes_max(SEGMENT_BYTES_MIN, BLOCK_BYTES));
    let cut = padding::RECORD_BYTES - ALIGNMENT;
    assert!(
        segment::HEAD_BYTES_MAX <= BLOCK_BYTES
            && BLOCK_BYTES + cut + record <= SEGMENT_BYTES_MIN as usize
    );
}

#[test]
fn a_torn_record_that_the_zeros_complete_is_found_by_every_start() {
    let disk = created();
    let head = Beginning::read(&disk, 1).unwrap().head.unwrap();
    let header = RecordHeader {
        salt: head.head.salt,
        sequence: 2,
        synced: 0,
        version: VERSION_MIN,
    };
    let (index, bytes) = (0, vec![0; BLOCK_BYTES + 100]);
    let mut torn = Vec::new();
    record::write_op(&mut torn, header, &Op::Entry { index, bytes });
    torn[BLOCK_BYTES] = 0xA5;
    let stray = RecordHeader {
        sequence: 3,
        ..header
    };
    record::write_op(&mut torn, stray, &Op::Truncate { next: 1 });
    let first = disk.open(&segment::name(1)).unwrap();
    first.write_at(head.length as u64, &torn).unwrap();
    let next = || open(&disk, STORE, SEGMENT_BYTES_MIN).unwrap().sequence;
    assert_eq!([next(), next()], [3, 3]);
}
