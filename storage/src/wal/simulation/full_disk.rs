//! A log on a full disk, which continues in the files that it has.

use std::time::{Duration, Instant};

use super::model::purge;
use super::single_writes::SingleWrites;
use super::*;
use crate::wal::{DiskReserve, Op, WriteQueue};

/// Time that the background thread may take. It is long, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub(super) fn is_whole(reserve: &DiskReserve) -> bool {
    reserve.bytes() == reserve.bytes_wanted()
}

/// Opens a log whose disk became full when the reserve was whole.
pub(super) fn on_full_disk() -> SingleWrites {
    let log = SingleWrites::open(new_disk(1), Model::default());
    // The watermark, the first segment, the next one, and the reserve.
    let files = 3 + SPARE_SEGMENTS;
    wait_until("the reserve is filled", || {
        let names = log.disk.list().unwrap();
        names.len() == files && !names.iter().any(|name| name.ends_with(".tmp"))
    });
    log.disk.state().full = true;
    log
}

/// Appends an entry that takes a segment of its own.
pub(super) fn fill_segment(log: &mut SingleWrites) {
    let bytes = log.wal.entry_bytes_max();
    log.append(vec![7; bytes]);
}

/// Purges all entries but the last.
pub(super) fn purge_all_but_one(log: &mut SingleWrites) {
    log.write(purge(log.model.next - 2));
}

#[test]
fn a_log_that_is_purged_goes_on_and_starts_on_a_full_disk() {
    let mut log = on_full_disk();
    for _ in 0..3 {
        for _ in 0..10 {
            fill_segment(&mut log);
            fill_segment(&mut log);
            purge_all_but_one(&mut log);
        }
        let reserve = log.wal.reserve();
        wait_until("the reserve is not low", || !reserve.is_low());
        log = log.reopen();
        assert!(Model::of(&log.wal) == log.model);
    }
}

#[test]
fn the_reserve_is_low_before_it_is_used_up_and_whole_after_a_purge() {
    let mut log = on_full_disk();
    let reserve = log.wal.reserve();
    for _ in 0..SPARE_SEGMENTS / 2 {
        assert!(!reserve.is_low());
        fill_segment(&mut log);
    }
    // The prepared segment came first, and another one was made for each.
    fill_segment(&mut log);
    wait_until("the reserve is low", || reserve.is_low());
    // There is room for the purge, and for the requests that a leader still accepts then.
    fill_segment(&mut log);
    purge_all_but_one(&mut log);
    wait_until("the reserve is whole", || is_whole(&reserve));
    assert!(!reserve.is_low() && !reserve.is_short());
}

#[test]
fn a_log_on_a_full_disk_opens_after_every_power_cut() {
    survive_cuts(5_000, 8, |random, disk| {
        disk.full = random.u8(..3) > 0;
        disk.kill = random.u8(..4) == 0;
    });
}

#[test]
fn no_file_is_lost_while_the_disk_is_full() {
    let mut log = on_full_disk();
    for _ in 0..500 {
        fill_segment(&mut log);
        fill_segment(&mut log);
        purge_all_but_one(&mut log);
    }
    let reserve = log.wal.reserve();
    wait_until("the reserve is whole", || is_whole(&reserve));
}

#[test]
fn entries_for_which_there_is_room_are_written_and_leave_room_for_a_purge() {
    let half = SEGMENT_BYTES_MIN as usize / 2;
    // Entries that fill segments well, and entries that leave half of each unused.
    for bytes in [700, half / 2, half + 1] {
        let mut log = on_full_disk();
        let reserve = log.wal.reserve();
        wait_until("the reserve is whole", || is_whole(&reserve));
        while reserve.has_room(bytes) {
            log.append(vec![7; bytes]);
        }
        assert!(log.wal.segments().len() > SPARE_SEGMENTS, "{bytes}");
        purge_all_but_one(&mut log);
        wait_until("there is room again", || reserve.has_room(bytes));
    }
}

#[test]
fn submitted_records_take_room_before_they_are_written() {
    let reserve = Arc::new(DiskReserve::new(SEGMENT_BYTES_MIN, 512, 1, 0));
    let queue = WriteQueue::new(Failure::new(), Arc::clone(&reserve));
    let bytes = SEGMENT_BYTES_MIN as usize / 4;
    let ops = vec![Op::Committed(vec![0; bytes])];
    let done = Completion::none();
    queue.submit(WriteRequest { ops, done }).unwrap();
    let (batch, _) = queue.next_batch().unwrap();
    assert!(!reserve.has_room(bytes));
    queue.complete(batch);
    assert!(reserve.has_room(bytes));
}
