//! Data directories that earlier builds wrote.
//!
//! `tests/fixtures/format-N` has the files of [`fill`], without the zeros at their ends.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::child;
use crate::machine;
use crate::model::{self, Model};

/// The size of the segments in the fixtures.
const SEGMENT_BYTES: u32 = 16 << 10;

/// Writes some of everything, in little space.
async fn fill(model: &mut Model) {
    model.put(b"old");
    model.vote(machine::vote(1, 1)).await;
    for index in 0..20 {
        model.append(1, index..index + 1).await;
    }
    model.vote(machine::vote(2, 1)).await;
    model.truncate_after(1, 15).await;
    model.append(2, 16..20).await;
    model.snapshot(&[7; 100]);
    model.purge(1, 10).await;
    model.append(2, 20..24).await;
    model.vote(machine::vote(3, 2)).await;
    model.put(b"new");
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let folders = ["wal", "meta"].map(|name| fs::read_dir(dir.join(name)).unwrap());
    let files = folders.into_iter().flatten();
    files.map(|file| file.unwrap().path()).collect()
}

/// Returns the length of a file of the store; `None` for one that ends without zeros.
fn full_length(file: &Path) -> Option<u64> {
    match file.file_name()?.to_str()? {
        "watermark" => Some(2 * 4096),
        "record.0" | "record.1" => Some(8 + (64 << 10)),
        name if name.ends_with(".log") => Some(SEGMENT_BYTES.into()),
        _ => None,
    }
}

#[tokio::test]
async fn a_directory_of_format_3_opens_with_everything() {
    let dir = machine::fast_directory();
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/format-3");
    model::copy(&fixture, dir.path());
    for path in files(dir.path()) {
        if let Some(length) = full_length(&path) {
            let file = File::options().write(true).open(path).unwrap();
            file.set_len(length).unwrap();
        }
    }
    let storage = machine::open(dir.path()).unwrap();
    let found = model::found(&storage).await.unwrap();

    let other = machine::fast_directory();
    let mut expected = Model::open(other.path());
    fill(&mut expected).await;
    expected.acknowledged.node_id = storage.node_id();
    assert_eq!(found, expected.acknowledged);
}

/// Not a test: writes the fixture of this build's format, to be run before the format changes.
///
/// ```text
/// STORAGE_TEST_DIRECTORY=$PWD/storage/tests/fixtures/format-N \
///     cargo test --package storage --test it write_fixture -- --ignored
/// ```
#[test]
#[ignore = "writes a directory for later builds"]
fn write_fixture() {
    let Some(fixture) = child::directory() else {
        return;
    };
    let dir = machine::fast_directory();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(async { fill(&mut Model::open(dir.path())).await });
    fs::remove_file(dir.path().join("lock")).unwrap();
    for path in files(dir.path()) {
        if path.extension().is_some_and(|kind| kind == "spare") {
            fs::remove_file(path).unwrap();
            continue;
        }
        let mut bytes = fs::read(&path).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0);
        bytes.truncate(used.map_or(0, |last| last + 1));
        fs::write(path, bytes).unwrap();
    }
    model::copy(dir.path(), &fixture);
}
