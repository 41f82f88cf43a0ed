//! Power cuts, kills and full disks in the life of a whole store, on a [simulated
//! disk](crate::disk::simulated). The store must always open again, with all that was acknowledged.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fastrand::Rng;

use crate::data_directory::DataDirectory;
use crate::disk::Directory;
use crate::disk::simulated::SimulatedDisk;
use crate::error::Error;
use crate::scrub::StoredPart;
use crate::wal::{Completion, NumberedVote, Op, SEGMENT_BYTES_MIN, WriteRequest};

const ROUNDS: u64 = 300;
/// Cuts in the life of one store.
const CUTS: u64 = 6;
/// Bytes of a snapshot in the tests where all have the same length.
const SNAPSHOT: usize = 100;

/// The content of a store, as its caller knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Known {
    value: Option<Vec<u8>>,
    snapshot: Option<Vec<u8>>,
}

fn open(disk: &SimulatedDisk) -> Result<DataDirectory, Error> {
    // The lock is not simulated.
    let lock = File::open("/dev/null").unwrap();
    let (wal, meta) = (disk.directory("wal"), disk.directory("meta"));
    DataDirectory::open(Arc::new(wal), Arc::new(meta), SEGMENT_BYTES_MIN, lock)
}

fn found(store: &DataDirectory) -> Known {
    let metadata = store.metadata.current().unwrap();
    let snapshot = store.snapshots.load().unwrap();
    Known {
        value: metadata.values.get("value").cloned(),
        snapshot: snapshot.map(|stored| stored.data.to_vec()),
    }
}

/// Changes one thing; an error means that the disk failed.
fn step(store: &DataDirectory, known: &mut Known, random: &mut Rng) -> Result<(), Error> {
    let content = random.u8(..);
    match random.u8(..4) {
        0 => {
            let data = vec![content; random.usize(..5_000)];
            known.snapshot = Some(data.clone());
            store.snapshots.save(b"", &data)
        }
        1 => {
            store.vote_copy.copy(NumberedVote {
                number: 0,
                bytes: vec![content; 20],
            });
            Ok(())
        }
        _ => {
            let value = vec![content; random.usize(..2_000)];
            known.value = Some(value.clone());
            store.metadata.put("value", &value)
        }
    }
}

/// Changes the store until the power is cut. Returns the disk after the cut with its possible
/// contents: those from the last acknowledged call on.
fn live(disk: &SimulatedDisk, start: Known, random: &mut Rng) -> (SimulatedDisk, Vec<Known>) {
    let mut known = vec![start];
    let completed = Arc::clone(&disk.state().completed);
    completed.store(0, Ordering::SeqCst);
    let store = open(disk).unwrap();
    while disk.state().cut.is_none() {
        let mut next = known.last().unwrap().clone();
        let stepped = step(&store, &mut next, random);
        known.push(next);
        stepped.unwrap();
        completed.fetch_add(1, Ordering::SeqCst);
    }
    drop(store);
    let cut = disk.cut();
    (cut.disk, known.split_off(cut.completed as usize))
}

fn check(disk: &SimulatedDisk, possible: &[Known], what: &str) -> Known {
    let store = open(disk).unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = found(&store);
    assert!(possible.contains(&found), "{what}: {found:?}");
    found
}

#[test]
#[ignore = "heavy: searches many states"]
fn a_store_opens_with_all_that_was_acknowledged_after_every_power_cut_and_kill() {
    for seed in 0..ROUNDS {
        let mut random = Rng::with_seed(seed);
        let mut disk = SimulatedDisk::new(seed);
        let mut known = Known::default();
        for cut in 0..CUTS {
            disk.state().kill = random.u8(..3) == 0;
            // Some come in the middle of the opening.
            disk.cut_after(random.u64(..100));
            let (left, possible) = live(&disk, known, &mut random);
            known = check(&left, &possible, &format!("seed {seed}, cut {cut}"));
            disk = left;
        }
    }
}

/// Saves a snapshot, and cuts the power when only this part of the metadata that names it is
/// durable.
fn save_and_cut(disk: &SimulatedDisk, content: u8, durable: Range<usize>) -> SimulatedDisk {
    drop(open(disk).unwrap());
    let left = disk.copy();
    let store = open(disk).unwrap();
    store.snapshots.save(b"", &[content; SNAPSHOT]).unwrap();
    drop(store);
    let [from, to] = [disk, &left].map(|disk| disk.directory("meta"));
    for (name, part) in [
        ("record.0", durable.clone()),
        ("record.1", durable),
        ("snapshot.0", 0..SNAPSHOT),
        ("snapshot.1", 0..SNAPSHOT),
    ] {
        let mut bytes = vec![0; part.len()];
        let offset = part.start as u64;
        from.open(name)
            .unwrap()
            .read_at(offset, &mut bytes)
            .unwrap();
        to.open(name).unwrap().write_at(offset, &bytes).unwrap();
    }
    left
}

#[test]
fn a_torn_write_of_the_metadata_is_not_completed_by_the_next_one() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk).unwrap();
    store.snapshots.preallocate(SNAPSHOT as u64).unwrap();
    // The metadata takes several sectors; a snapshot changes the first one only.
    for content in 0..2 {
        store.metadata.put("value", &[content; 1_000]).unwrap();
    }
    drop(store);
    let disk = save_and_cut(&disk, 1, 0..512);
    let disk = save_and_cut(&disk, 2, 512..2_048);
    let expected = Known {
        value: Some(vec![1; 1_000]),
        snapshot: None,
    };
    check(&disk, &[expected], "cut twice");
}

#[test]
#[ignore = "heavy: searches many states"]
fn a_first_start_that_was_cut_off_anywhere_begins_again() {
    for at in 0..60 {
        for seed in 0..10 {
            let disk = SimulatedDisk::new(seed);
            disk.cut_after(at);
            drop(open(&disk).unwrap());
            let left = disk.cut().disk;
            let what = format!("operation {at}, seed {seed}");
            check(&left, &[Known::default()], &what);
        }
    }
}

#[test]
fn content_that_was_read_after_a_kill_survives_a_power_cut() {
    for seed in 0..ROUNDS {
        let mut random = Rng::with_seed(seed + 1_000);
        let disk = SimulatedDisk::new(seed);
        disk.state().kill = true;
        disk.cut_after(random.u64(..100));
        let (left, possible) = live(&disk, Known::default(), &mut random);
        let read = check(&left, &possible, &format!("seed {seed}"));
        check(&left.cut().disk, &[read], &format!("seed {seed}, again"));
    }
}

#[test]
fn a_full_disk_takes_changes_and_snapshots_of_the_usual_size() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk).unwrap();
    store.snapshots.preallocate(3_000).unwrap();
    drop(store);
    disk.state().full = true;
    let store = open(&disk).unwrap();
    for content in 2..6 {
        store.metadata.put("value", &[content; 1_000]).unwrap();
        store.snapshots.save(b"", &[content; 3_000]).unwrap();
    }
    drop(store);
    let expected = Known {
        value: Some(vec![5; 1_000]),
        snapshot: Some(vec![5; 3_000]),
    };
    check(&disk, &[expected], "full");
}

#[test]
fn a_read_that_fails_at_the_start_is_not_reported_as_damage() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk).unwrap();
    store.snapshots.save(b"", &[1; 3_000]).unwrap();
    drop(store);
    for read in 1.. {
        let copy = disk.copy();
        copy.state().fail_read_at = read;
        match open(&copy) {
            Err(Error::Io { .. }) => {}
            Err(error) => panic!("read {read}: {error}"),
            Ok(_) => {
                assert!(copy.state().reads < read, "read {read} does not count");
                assert!(read > 5);
                return;
            }
        }
    }
}

#[test]
fn a_new_cluster_begins_wholly_or_not_at_all_wherever_the_power_is_cut() {
    let known = |value: Option<Vec<u8>>, snapshot| Known {
        value,
        snapshot: Some(vec![snapshot; 3_000]),
    };
    let begin_cluster = |store: &DataDirectory, number: u8| {
        let start = crate::ClusterStart {
            cluster_id: number.into(),
            node_id: number.into(),
            meta: b"",
            data: &[number; 3_000],
            value: ("new", &[number]),
        };
        store.begin_cluster(&start).unwrap();
    };
    let before = (Some(1), 1, known(Some(vec![1; 1_000]), 1));
    let after = (Some(2), 2, known(None, 2));
    let mut outcomes = [0, 0];
    for seed in 0..ROUNDS {
        let disk = SimulatedDisk::new(seed);
        let store = open(&disk).unwrap();
        begin_cluster(&store, 1);
        store.metadata.put("value", &[1; 1_000]).unwrap();
        disk.cut_after(seed % 60);
        begin_cluster(&store, 2);
        let is_acknowledged = !disk.has_crashed();
        let store = open(&disk.cut().disk).unwrap();
        let metadata = store.metadata.current().unwrap();
        assert_eq!(metadata.values["new"], [metadata.node_id as u8]);
        let left = (metadata.cluster_id, metadata.node_id, found(&store));
        assert!(
            left == after || (left == before && !is_acknowledged),
            "seed {seed}"
        );
        outcomes[usize::from(left == after)] += 1;
    }
    assert!(!outcomes.contains(&0), "{outcomes:?}");
}

fn write(store: &DataDirectory, ops: Vec<Op>) {
    let (sender, durable) = std::sync::mpsc::channel();
    let done = Completion::new(move |result| sender.send(result).unwrap());
    store
        .wal
        .queue()
        .submit(WriteRequest { ops, done })
        .unwrap();
    durable.recv().unwrap().unwrap();
}

/// Makes a store with a vote, a snapshot, and entries 0 to 19 in two segments.
fn filled(disk: &SimulatedDisk) -> DataDirectory {
    let store = open(disk).unwrap();
    write(
        &store,
        vec![Op::Vote(NumberedVote {
            number: 1,
            bytes: vec![7],
        })],
    );
    let entry = |index| Op::Entry {
        index,
        bytes: vec![1; 1_000],
    };
    write(&store, (0..20).map(entry).collect());
    store.snapshots.save(b"", &[1; SNAPSHOT]).unwrap();
    store
}

fn repair(store: &DataDirectory, part: StoredPart) {
    store.begin_repair(part).unwrap();
    store.snapshots.save(b"", &[2; SNAPSHOT]).unwrap();
    write(
        store,
        vec![Op::Purge {
            index: 19,
            id: vec![19],
            snapshot: store.snapshot_number(),
            oldest: 0,
        }],
    );
}

fn damaged_parts(store: &DataDirectory) -> Vec<StoredPart> {
    let mut parts = store.parts();
    parts.retain(|part| store.verify(*part).is_err());
    parts
}

#[test]
fn damage_that_a_start_refuses_is_found_and_repaired_while_the_store_is_open() {
    for (directory, name, bytes, part) in [
        ("meta", "record.0", 20..21, StoredPart::Metadata),
        ("wal", "watermark", 0..5_000, StoredPart::Metadata),
        ("meta", "snapshot.1", 50..51, StoredPart::Snapshot),
        (
            "wal",
            "0000000000000001.log",
            9_000..9_008,
            StoredPart::Segment(1),
        ),
        (
            "wal",
            "0000000000000002.log",
            40..48,
            StoredPart::Segment(2),
        ),
        (
            "wal",
            "0000000000000002.log",
            3_000..3_008,
            StoredPart::Segment(2),
        ),
    ] {
        let disk = SimulatedDisk::new(1);
        let store = filled(&disk);
        assert_eq!(damaged_parts(&store), []);
        let file = disk.directory(directory).open(name).unwrap();
        let mut content = vec![0_u8; bytes.len()];
        file.read_at(bytes.start as u64, &mut content).unwrap();
        content.iter_mut().for_each(|byte| *byte = !*byte);
        file.write_at(bytes.start as u64, &content).unwrap();
        file.sync().unwrap();
        assert!(open(&disk.copy()).is_err(), "{name}");
        assert_eq!(damaged_parts(&store), [part], "{name}");

        repair(&store, part);
        assert_eq!(damaged_parts(&store), [], "{name}");
        let store = open(&disk.cut().disk).unwrap();
        assert_eq!(store.wal.recovered().vote.as_ref().unwrap().bytes, [7]);
    }
}

#[test]
fn a_repair_loses_nothing_wherever_the_power_is_cut() {
    for seed in 0..ROUNDS {
        let disk = SimulatedDisk::new(seed);
        let store = filled(&disk);
        disk.cut_after(seed % 60);
        repair(&store, StoredPart::Segment(2));
        // This segment has no entry, so it goes without a new snapshot.
        store.begin_repair(StoredPart::Segment(3)).unwrap();
        write(&store, Vec::new());
        assert_eq!(store.wal.segments(), [4]);

        let store = open(&disk.cut().disk).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let log = store.wal.recovered();
        assert_eq!(log.vote.as_ref().unwrap().bytes, [7]);
        let entries = log.entries.unwrap();
        let is_in_snapshot = found(&store).snapshot == Some(vec![2; SNAPSHOT]);
        assert!(
            entries.next == 20 && (entries.first == 0 || is_in_snapshot),
            "seed {seed}"
        );
    }
}

#[test]
fn lengthening_the_snapshot_files_endangers_no_snapshot() {
    for seed in 0..ROUNDS {
        let disk = SimulatedDisk::new(seed);
        let store = open(&disk).unwrap();
        store.snapshots.save(b"", &[1; SNAPSHOT]).unwrap();
        let known = found(&store);
        drop(store);
        let disk = disk.copy();
        let store = open(&disk).unwrap();
        disk.cut_after(seed % 10);
        store.snapshots.preallocate(10_000).unwrap();
        drop(store);
        check(&disk.cut().disk, &[known], &format!("seed {seed}"));
    }
}
