//! An interrupted write may leave garbage in its blocks, so none of them may hold anything that was
//! acknowledged. The random power cuts have this fault too; these are the cases that they lack.

use support::format_version::VERSION_MIN;

use super::full_disk::fill_segment;
use super::single_writes::SingleWrites;
use super::*;
use crate::wal::Op;
use crate::wal::record::{self, RecordHeader};

/// Returns a log as earlier releases wrote it: acknowledged entries, and zeros directly after them.
fn unpadded(seed: u64) -> (SimulatedDisk, Model) {
    let disk = new_disk(seed);
    let file = disk.open(&segment::name(1)).unwrap();
    let mut bytes = vec![0; SEGMENT_BYTES_MIN as usize];
    file.read_at(0, &mut bytes).unwrap();
    let head = segment::Head::read(&bytes, 1).unwrap().unwrap();
    bytes.truncate(head.length);
    let mut model = Model::default();
    for index in 0..3 {
        let op = Op::Entry {
            index,
            bytes: vec![7; seed as usize * 8],
        };
        let header = RecordHeader {
            salt: head.head.salt,
            sequence: index + 2,
            synced: bytes.len() as u32,
            version: VERSION_MIN,
        };
        record::write_op(&mut bytes, header, &op);
        model.apply(&op);
    }
    bytes.resize(SEGMENT_BYTES_MIN as usize, 0);
    file.write_at(0, &bytes).unwrap();
    (disk.copy(), model)
}

#[test]
fn the_first_writes_to_the_log_of_an_earlier_release_endanger_none_of_its_records() {
    for seed in 0..ROUNDS * 4 {
        let (disk, model) = unpadded(seed % ROUNDS);
        let mut random = Rng::with_seed(seed);
        disk.cut_after(random.u64(..30));
        let life = live(&disk, model, &mut random, |state| state.cut.is_some());
        let Cut { disk, completed } = disk.cut();
        reopen(&disk, &life, completed, &format!("seed {seed}"));
    }
}

#[test]
fn a_log_without_padding_continues_on_a_disk_that_has_no_room_for_a_segment() {
    let (disk, model) = unpadded(2);
    disk.state().full = true;
    let mut log = SingleWrites::open(disk, model);
    log.append(vec![1; 100]);
    let log = log.reopen();
    assert!(Model::of(&log.wal) == log.model);
}

#[test]
fn a_restart_continues_in_the_next_block_wherever_the_padding_was_cut() {
    // Each remainder of a padding record, and entries that end around the end of a block.
    for bytes in (0..40).chain(BLOCK_BYTES - 160..BLOCK_BYTES).step_by(8) {
        let mut log = SingleWrites::open(new_disk(2), Model::default());
        log.append(vec![1; bytes]);
        let used = log.end().offset.next_multiple_of(BLOCK_BYTES);
        let before = log.segment(1);
        let mut log = log.reopen();
        log.append(vec![2; 100]);
        assert_eq!(log.end().segment, 1, "{bytes}");
        assert!(log.segment(1)[..used] == before[..used], "{bytes}");
        let log = log.reopen();
        assert!(Model::of(&log.wal) == log.model, "{bytes}");
    }
}

#[test]
fn a_log_that_is_purged_regularly_stops_making_files() {
    let mut log = SingleWrites::open(new_disk(2), Model::default());
    let reserve = log.wal.reserve();
    let mut made = Vec::new();
    for _ in 0..30 {
        for _ in 0..SPARE_SEGMENTS {
            fill_segment(&mut log);
            // A real disk takes far longer to fill a segment than to replace a spare file.
            full_disk::wait_until("the reserve is whole", || full_disk::is_whole(&reserve));
        }
        full_disk::purge_all_but_one(&mut log);
        made.push(log.disk.files_made());
    }
    let later = made[29] - made[9];
    assert!(later < 2 * SPARE_SEGMENTS, "{made:?}");
}
