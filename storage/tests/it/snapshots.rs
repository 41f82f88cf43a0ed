//! Snapshots on the disk: whole, of bounded size, and without harm to the one before.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::machine;

/// Returns the bytes of all snapshots in a directory.
fn bytes(dir: &Path) -> u64 {
    let files = fs::read_dir(dir.join("meta")).unwrap();
    let files = files.map(Result::unwrap);
    let snapshots = files.filter(|file| file.file_name().to_string_lossy().starts_with("snapshot"));
    snapshots.map(|file| file.metadata().unwrap().len()).sum()
}

#[test]
fn an_older_snapshot_of_the_same_length_does_not_pass_for_the_current_one() {
    let dir = TempDir::new().unwrap();
    let storage = machine::open(dir.path()).unwrap();
    // They end with their own CRC-32, as those of the lock table do.
    let [older, current] = [b"tokens 1", b"tokens 2"]
        .map(|state| [&state[..], &crc32fast::hash(state).to_le_bytes()].concat());
    assert_eq!(crc32fast::hash(&older), crc32fast::hash(&current));
    storage.snapshots().save(b"", &current).unwrap();
    drop(storage);
    fs::write(dir.path().join("meta/snapshot.1"), older).unwrap();
    let refusal = machine::open(dir.path()).unwrap_err().to_string();
    assert!(refusal.contains("snapshot 1 is not whole"), "{refusal}");
}

#[test]
fn large_snapshots_and_values_come_back() {
    let dir = TempDir::new().unwrap();
    let data: Vec<u8> = (0..5_000_000_u32)
        .map(|number| (number % 251) as u8)
        .collect();
    let meta = vec![5; 32 << 10];
    for round in 0..3 {
        let storage = machine::open(dir.path()).unwrap();
        storage.snapshots().save(&meta, &data[round..]).unwrap();
        for number in 0..20_u64 {
            storage
                .put("largest value", &[number as u8; 16 << 10][..16_000])
                .unwrap();
        }
        let stored = storage.snapshots().load().unwrap().unwrap();
        assert_eq!(
            (&stored.meta[..], &stored.data[..]),
            (&meta[..], &data[round..])
        );
    }
}

#[test]
fn snapshot_after_snapshot_takes_bounded_space() {
    let dir = TempDir::new().unwrap();
    let storage = machine::open(dir.path()).unwrap();
    for round in 0..60 {
        let data = vec![9; 300_000 - round * 1_000];
        storage.snapshots().save(b"", &data).unwrap();
        let two_files = 2 * 300_000_u64.next_multiple_of(4096);
        assert!(bytes(dir.path()) <= two_files, "after {round} snapshots");
    }
}

#[test]
fn a_snapshot_or_value_that_is_too_large_changes_nothing() {
    let dir = TempDir::new().unwrap();
    let storage = machine::open(dir.path()).unwrap();
    storage.snapshots().save(b"meta", b"data").unwrap();
    storage.put("name", b"value").unwrap();
    assert!(storage.snapshots().save(&[0; (32 << 10) + 1], b"").is_err());
    assert!(storage.put("name", &[0; 16 << 10]).is_err());
    assert!(storage.put("other", &[0; 16 << 10]).is_err());
    assert_eq!(
        &storage.snapshots().load().unwrap().unwrap().meta[..],
        b"meta"
    );
    assert_eq!(storage.get("name").unwrap().unwrap(), b"value");
    assert!(storage.failed().borrow().is_none());
}
