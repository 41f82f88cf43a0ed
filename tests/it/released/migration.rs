//! The migration of the first release's data directory, when it is interrupted or finds corruption.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use raft::recovery::StoredState;
use storage::{Options, Storage};

use super::data::{State, prepare, unpack};
use super::{fixtures, run};
use crate::harness::loop_disk::LoopDisk;
use crate::harness::process::binary_path;
use crate::harness::{SETTLE, Server, eventually};

const SEGMENT: &str = "wal/0000000000000001.log";

fn first_release() -> PathBuf {
    fixtures().join("bf08901")
}

/// Replaces the content of `dir`, which may be a mount point, by the first release's data.
fn reset(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let removed = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
        removed.expect("it can be removed");
    }
    unpack(&first_release(), dir);
}

/// Returns the checksums of all files below `dir`.
fn checksums(dir: &Path) -> BTreeMap<PathBuf, u32> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("it is there").flatten() {
        match fs::read(entry.path()) {
            Ok(bytes) => found.extend([(entry.path(), crc32fast::hash(&bytes))]),
            Err(_) => found.extend(checksums(&entry.path())),
        }
    }
    found
}

/// Does to `dir` what a start does, and checks that all of the old state is there.
fn assert_migrates(dir: &Path) {
    let expected = State::of(&first_release());
    raft::migration::migrate(dir, &Options::default()).expect("it migrates");
    let storage = Storage::open(dir, Options::default()).expect("it opens");
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let state = runtime
        .expect("a runtime")
        .block_on(StoredState::read(&storage));
    let table = state.expect("the log can be applied").table;
    assert_eq!(format!("{:016x}", storage.node_id()), expected.node_id);
    let cluster_id = storage.cluster_id().map(|id| format!("{id:032x}"));
    assert_eq!(cluster_id, Some(expected.cluster_id));
    assert_eq!(table.tokens_granted(), expected.tokens_granted);
    assert_eq!(table.active_keys(), expected.locks.len());
    assert!(!dir.join("sled").exists() && !dir.join("migration").exists());
}

/// Starts the node, and kills it before system call `call` number `count` on the top level of its
/// data directory. Returns false if the migration has fewer of them; it is killed afterwards then.
fn kill_at(node: &mut Server, call: &str, count: u32) -> bool {
    let names = ["", "/format.tmp", "/wal", "/meta", "/sled", "/migration"];
    let dir = node.data_dir().display();
    let paths = names.map(|name| format!("-P '{dir}{name}'")).join(" ");
    let script = node.data_dir().with_extension("sh");
    // With -D the server, not strace, is the child of the test.
    let text = format!(
        "#!/bin/sh\nexec strace -D -f -o /dev/null {paths} -e trace={call} \
         -e inject={call}:signal=KILL:when={count} '{}' \"$@\"\n",
        binary_path().display()
    );
    // By another process: a child that another test forks meanwhile would keep the file busy.
    let write = [
        "-c",
        "printf %s \"$1\" >\"$0\"",
        &script.display().to_string(),
        &text,
    ];
    assert!(
        run(Path::new("sh"), Path::new("/"), &write, &[])
            .status
            .success()
    );
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).expect("it is there");

    let before = node.log().len();
    let is_migrated = |node: &Server| node.log()[before..].contains("migrated the data directory");
    node.set_binary(Some(&script));
    node.spawn();
    eventually("the kill, or the end of the migration", SETTLE, || {
        (node.has_ended() || is_migrated(node)).then_some(())
    });
    node.kill();
    assert!(!node.log()[before..].contains("ticketing: "), "it failed");
    !is_migrated(node)
}

/// Interrupts the migration at each of these system calls in turn. `after_kill` may do more harm.
fn interrupt_each_step(node: &mut Server, calls: &[&str], after_kill: impl Fn()) {
    let dir = node.data_dir().to_owned();
    let mut formats = BTreeMap::<String, u32>::new();
    for call in calls {
        for count in 1.. {
            reset(&dir);
            let before = checksums(&dir);
            rustix::fs::syncfs(File::open(&dir).expect("it is there")).expect("it syncs");
            let is_interrupted = kill_at(node, call, count);
            after_kill();

            let format = fs::read_to_string(dir.join("format")).expect("it is always there");
            println!("{call} {count}: {}", format.trim());
            if format.ends_with(" 1\n") {
                let after = checksums(&dir);
                let is_kept = |(path, sum)| after.get(path) == Some(sum);
                assert!(before.iter().all(is_kept), "an old file has changed");
            }
            *formats.entry(format).or_default() += 1;
            assert_migrates(&dir);
            if !is_interrupted {
                break;
            }
        }
    }
    assert_eq!(formats.len(), 3, "before, during and after: {formats:?}");
}

#[test]
#[ignore = "needs strace"]
fn a_migration_that_is_killed_at_any_rename_is_finished_by_the_next_start() {
    interrupt_each_step(&mut prepare().nodes[0], &["/^rename"], || ());
}

#[test]
#[ignore = "needs root and xfsprogs"]
fn a_migration_on_xfs_survives_a_power_cut_at_any_step() {
    let mut cluster = prepare();
    let disk = LoopDisk::new(cluster.nodes[0].data_dir());
    let calls = ["/^mkdir", "/^rename", "unlinkat", "fsync", "fdatasync"];
    interrupt_each_step(&mut cluster.nodes[0], &calls, || disk.cut_power());
}

#[test]
#[ignore = "needs root and xfsprogs"]
fn a_migration_on_xfs_without_free_space_changes_nothing() {
    let mut cluster = prepare();
    let node = &mut cluster.nodes[0];
    let dir = node.data_dir().to_owned();
    let disk = LoopDisk::new(&dir);
    reset(&dir);
    fs::write(dir.join("last room"), vec![1; 3 << 20]).unwrap();
    disk.fill();
    fs::remove_file(dir.join("last room")).unwrap();
    assert_refused(node, "No space left on device");
    fs::remove_file(dir.join("filler")).unwrap();
    assert_migrates(&dir);
}

/// Checks that a start fails with `reason` and changes no file.
fn assert_refused(node: &mut Server, reason: &str) {
    let (before, logged) = (checksums(node.data_dir()), node.log().len());
    node.spawn();
    assert_eq!(node.wait(SETTLE).code(), Some(1));
    let log = node.log().split_off(logged);
    let line = log.lines().find(|line| line.starts_with("ticketing: "));
    let line = line.unwrap_or_default();
    assert!(
        line.contains("cannot migrate") && line.contains(reason),
        "{line}"
    );
    assert_eq!(checksums(node.data_dir()), before, "{reason}");
}

fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    let file = File::options().write(true).open(path).expect("it is there");
    file.write_all_at(bytes, offset).expect("it can be written");
}

/// Returns the offset after the last byte of a file that is not zero.
fn used_bytes(path: &Path) -> u64 {
    let mut start = vec![0; 1 << 20];
    let length = File::open(path)
        .expect("it is there")
        .read_at(&mut start, 0)
        .expect("it can be read");
    start[..length]
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("it has records") as u64
        + 1
}

#[test]
fn a_corrupt_old_directory_is_refused_and_left_as_it_is() {
    type Harm = fn(&Path);
    let cases: [(Harm, &str); 7] = [
        (
            |dir| overwrite(&dir.join(SEGMENT), 30, b"x"),
            "head is corrupt",
        ),
        (
            |dir| overwrite(&dir.join(SEGMENT), 5_000, b"xx"),
            "was durable, and is corrupt",
        ),
        (
            |dir| overwrite(&dir.join(SEGMENT), used_bytes(&dir.join(SEGMENT)) - 1, &[0]),
            "was durable, and is corrupt",
        ),
        (
            |dir| fs::remove_file(dir.join(SEGMENT)).unwrap(),
            "segment is missing",
        ),
        (
            |dir| fs::remove_dir_all(dir.join("sled")).unwrap(),
            "metadata is missing",
        ),
        (
            |dir| overwrite(&dir.join("sled/db"), 0, &[0xff; 4096]),
            "sled",
        ),
        (
            |dir| overwrite(&dir.join("sled/conf"), 0, b"corrupt"),
            "sled",
        ),
    ];
    let mut cluster = prepare();
    let node = &mut cluster.nodes[0];
    node.set_variable("CLUSTER_REBUILD", "auto");
    for (harm, reason) in cases {
        reset(node.data_dir());
        harm(node.data_dir());
        assert_refused(node, reason);
    }
}

#[test]
fn a_torn_write_at_the_end_of_the_old_log_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    reset(dir.path());
    let segment = dir.path().join(SEGMENT);
    overwrite(&segment, used_bytes(&segment) + 32, b"half of a record");
    assert_migrates(dir.path());
}

#[test]
fn an_old_directory_whose_first_start_was_interrupted_becomes_an_empty_node() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("format"), "ticketing data, format 1\n").unwrap();
    fs::create_dir(dir.path().join("wal")).unwrap();
    raft::migration::migrate(dir.path(), &Options::default()).unwrap();
    assert!(
        Storage::open(dir.path(), Options::default())
            .unwrap()
            .is_empty()
    );
}

#[test]
fn inspecting_an_old_directory_does_not_migrate_it() {
    let dir = tempfile::tempdir().unwrap();
    reset(dir.path());
    let before = checksums(dir.path());
    let inspected = run(&binary_path(), dir.path(), &["data", "inspect", "."], &[]);
    let errors = String::from_utf8_lossy(&inspected.stderr);
    assert!(errors.contains("`ticketing serve` migrates it"), "{errors}");
    assert_eq!(checksums(dir.path()), before);
}
