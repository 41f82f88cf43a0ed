//! Power cuts and failing disks, thousands of times.
//!
//! The tests cut the power of a [simulated disk](crate::disk::simulated) several times in the life
//! of one log. After each cut the log must open. Its state must be that after some prefix of the
//! operations, which has at least all that were completed.

mod forged_records;
mod full_disk;
mod garbage;
mod model;
mod single_writes;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver};

use fastrand::Rng;
use support::format_version::{VERSION_MAX, VERSION_MIN, WrittenVersion};

use super::disk_reserve::SPARE_PLACES;
use super::{
    Completion, SEGMENT_BYTES_MIN, SPARE_SEGMENTS, Wal, WriteRequest, create, is_used, segment,
};
use crate::disk::simulated::{Cut, DiskState, SimulatedDisk};
use crate::disk::{BLOCK_BYTES, Directory};
use crate::error::Error;
use crate::failure::Failure;
use model::Model;

const STORE_ID: u128 = 7;
const ROUNDS: u64 = 150;

/// A format version for each kind of padding.
const PADDING_VERSIONS: [u8; 2] = [VERSION_MIN, VERSION_MAX];

/// Makes an empty log. With an even seed its disk has blocks of the real size.
fn new_disk(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    if seed.is_multiple_of(2) {
        disk.state().block_bytes = BLOCK_BYTES;
    }
    create(&disk, STORE_ID, SEGMENT_BYTES_MIN).unwrap();
    disk
}

fn open(disk: &SimulatedDisk) -> Result<Wal, Error> {
    open_with(disk, Failure::new(), VERSION_MIN)
}

fn open_with(disk: &SimulatedDisk, failure: Failure, version: u8) -> Result<Wal, Error> {
    let version = WrittenVersion::new(version);
    Wal::open(
        Arc::new(disk.clone()),
        STORE_ID,
        SEGMENT_BYTES_MIN,
        version,
        failure,
    )
}

/// The time between two cuts.
struct Life {
    /// The state before the first operation and after each one that was submitted.
    models: Vec<Model>,
    results: Receiver<io::Result<()>>,
    failure: Failure,
}

/// Opens the log and runs random operations on it until `stop` returns true, or until one fails.
fn live(
    disk: &SimulatedDisk,
    start: Model,
    random: &mut Rng,
    mut stop: impl FnMut(&DiskState) -> bool,
) -> Life {
    let failure = Failure::new();
    let version = PADDING_VERSIONS[random.usize(..2)];
    let wal = open_with(disk, failure.clone(), version).expect("the start was opened before");
    let completed = Arc::clone(&disk.state().completed);
    let (results, receiver) = mpsc::channel();
    let mut models = vec![start];
    let mut waiting = 0;
    'life: while !stop(&disk.state()) {
        let mut ops = Vec::new();
        for _ in 0..=random.u8(..3) {
            let mut model = models.last().unwrap().clone();
            let op = model.next_op(random);
            model.apply(&op);
            models.push(model);
            ops.push(op);
        }
        if random.u8(..4) == 0 {
            wal.queue().set_committed(vec![3; 16]);
        }
        let count = ops.len() as u64;
        let (results, completed) = (results.clone(), Arc::clone(&completed));
        let done = Completion::new(move |result| {
            if result.is_ok() {
                completed.fetch_add(count, Ordering::SeqCst);
            }
            results.send(result).unwrap();
        });
        if wal.queue().submit(WriteRequest { ops, done }).is_err() {
            break;
        }
        waiting += 1;
        // Different numbers of requests in the queue make different batches.
        while waiting > random.u8(..6) {
            if receiver.recv().unwrap().is_err() {
                break 'life;
            }
            waiting -= 1;
        }
    }
    drop(wal);
    Life {
        models,
        results: receiver,
        failure,
    }
}

/// Opens the disk after a cut, and returns the model that its log equals.
fn reopen(disk: &SimulatedDisk, life: &Life, completed: u64, what: &str) -> Model {
    let version = PADDING_VERSIONS[completed as usize % 2];
    let wal = open_with(disk, Failure::new(), version);
    let wal = wal.unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = Model::of(&wal);
    assert!(
        life.models[completed as usize..].contains(&found),
        "{what}: {completed} of {} operations were completed; found {} votes, entries to {}",
        life.models.len() - 1,
        found.votes,
        found.next,
    );
    found
}

/// Removes the newest segment that has a head. The log must then be refused, unless no completed
/// operation was in that segment.
fn lose_newest(disk: &SimulatedDisk, life: &Life, completed: u64, what: &str) {
    let disk = disk.copy();
    let begun = |name: &String| {
        let number = segment::number(name)?;
        let mut bytes = vec![0; SEGMENT_BYTES_MIN as usize];
        disk.open(name).unwrap().read_at(0, &mut bytes).unwrap();
        let head = segment::Head::read(&bytes, number).unwrap();
        head.map(|_| number)
    };
    let newest = disk.list().unwrap().iter().filter_map(begun).max();
    disk.remove(&segment::name(newest.expect("one is always there")))
        .unwrap();
    if let Ok(wal) = open(&disk) {
        let found = Model::of(&wal);
        assert!(life.models[completed as usize..].contains(&found), "{what}");
    }
}

/// Cuts the power of many logs, `cuts` times each, and checks the disk after each cut. `set_faults`
/// chooses the other faults of a life.
fn survive_cuts(first_seed: u64, cuts: u64, set_faults: impl Fn(&mut Rng, &mut DiskState)) {
    for seed in first_seed..first_seed + ROUNDS {
        let mut random = Rng::with_seed(seed);
        let mut disk = new_disk(seed);
        let mut model = Model::default();
        for cut in 0..cuts {
            set_faults(&mut random, &mut disk.state());
            disk.cut_after(random.u64(..150));
            // On a full disk the life may end before the cut, when the reserve is used up.
            let life = live(&disk, model, &mut random, |state| state.cut.is_some());
            let left = disk.cut();
            left.disk.state().full = disk.state().full;
            let what = format!("seed {seed}, cut {cut}");
            lose_newest(&left.disk, &life, left.completed, &what);
            model = reopen(&left.disk, &life, left.completed, &what);
            disk = left.disk;
        }
    }
}

#[test]
fn a_power_cut_leaves_all_that_was_completed_and_nothing_that_never_was() {
    survive_cuts(0, 6, |_, _| ());
}

/// Lives until a power cut or a kill, opens the disk after it, cuts the power in the middle of that
/// or when it is done, and opens the disk again: the log must be the same both times.
fn reopen_twice(seed: u64, kill: bool, cut_after: Option<u64>) {
    let mut random = Rng::with_seed(seed);
    let disk = new_disk(seed);
    disk.state().kill = kill;
    disk.cut_after(20 + random.u64(..100));
    let life = live(&disk, Model::default(), &mut random, |state| {
        state.cut.is_some()
    });
    let Cut { disk, completed } = disk.cut();
    if let Some(operations) = cut_after {
        disk.cut_after(operations);
    }
    let first = reopen(&disk, &life, completed, &format!("seed {seed}"));
    let what = format!("seed {seed}, again");
    let second = reopen(&disk.cut().disk, &life, completed, &what);
    assert_eq!(first, second, "seed {seed}");
}

#[test]
fn a_second_cut_in_the_middle_of_a_recovery_changes_nothing() {
    for round in 0..ROUNDS {
        reopen_twice(1_000 + round, false, Some(round % 8));
    }
}

#[test]
fn entries_that_were_read_after_a_kill_survive_a_power_cut() {
    for round in 0..ROUNDS {
        reopen_twice(3_000 + round, true, None);
    }
}

#[test]
fn a_cut_while_the_log_is_made_leaves_nothing_that_counts() {
    for at in 0..40 {
        for seed in 0..10 {
            let disk = SimulatedDisk::new(seed);
            disk.cut_after(at);
            create(&disk, STORE_ID, SEGMENT_BYTES_MIN).unwrap();
            let left = disk.cut().disk;
            assert!(!is_used(&left).unwrap(), "operation {at}, seed {seed}");
            create(&left, STORE_ID, SEGMENT_BYTES_MIN).unwrap();
            open(&left).unwrap();
        }
    }
}

#[test]
fn nothing_is_completed_after_a_failure() {
    for seed in 0..ROUNDS {
        let mut random = Rng::with_seed(seed + 2_000);
        let disk = new_disk(seed);
        // Later than the opening, which would be refused.
        disk.fail_after(20 + random.u64(..100));
        let mut failed = None;
        let life = live(&disk, Model::default(), &mut random, |state| {
            // A segment that could not be prepared does no harm yet; the log tries again.
            failed = failed.or((state.operations >= state.fail_at).then_some(state.operations));
            failed.is_some_and(|at| state.operations > at + 60)
        });
        let completed = disk.state().completed.load(Ordering::SeqCst);
        if life.failure.check().is_err() {
            let mut rest = life.results.try_iter().skip_while(Result::is_ok);
            assert!(
                rest.all(|result| result.is_err()),
                "seed {seed}: completed later"
            );
        }
        reopen(&disk.cut().disk, &life, completed, &format!("seed {seed}"));
    }
}

#[test]
fn the_log_takes_a_bounded_number_of_files() {
    let disk = new_disk(1);
    let mut random = Rng::with_seed(1);
    let mut model = Model::default();
    for _ in 0..20 {
        let mut operations = 0;
        let life = live(&disk, model, &mut random, |_| {
            operations += 1;
            operations > 200
        });
        model = life.models.into_iter().next_back().unwrap();
        let padded = |entry: &bytes::Bytes| (entry.len() + 90).next_multiple_of(disk.block_bytes());
        let live_bytes: usize = model.entries.values().map(padded).sum();
        // Live entries, one segment half used at each end, one prepared, one more that is not
        // released yet, the watermark.
        let files_max = live_bytes / SEGMENT_BYTES_MIN as usize + 6;
        drop(open(&disk).unwrap());
        let files = disk.list().unwrap();
        let spares = files.iter().filter(|name| name.ends_with(".spare")).count();
        assert!(spares <= SPARE_PLACES, "{files:?}");
        assert!(
            files.len() - spares <= files_max,
            "{files_max} would do: {files:?}"
        );
    }
}
