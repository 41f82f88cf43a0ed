//! Every kind of corruption in a data directory. The store either opens with everything that was
//! acknowledged, or fails with one line that names the file and the remedy. It never panics.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use fastrand::Rng;
use storage::Storage;
use tempfile::TempDir;

use crate::machine::{self, SEGMENT_BYTES};
use crate::model::{self, Acknowledged, Model};

/// The result of opening a damaged directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Opens,
    Refuses,
    Either,
}

/// Directories to be damaged, and their acknowledged content.
struct Fixture {
    /// The directory after a kill.
    killed: TempDir,
    /// The directory after a clean stop.
    closed: TempDir,
    /// The directory before the last vote, entries and value.
    earlier: TempDir,
    acknowledged: Acknowledged,
}

impl Fixture {
    async fn new() -> Fixture {
        let closed = machine::fast_directory();
        let mut model = Model::open(closed.path());
        model.live_a_little().await;
        // To the beginning of a segment, so that everything after this is in one.
        let mut next = 122;
        let segment = end(closed.path()).0;
        while end(closed.path()).0 == segment {
            model.append(3, next..next + 1).await;
            next += 1;
        }
        let earlier = machine::fast_directory();
        model::copy(closed.path(), earlier.path());
        model.vote(machine::vote(4, 2)).await;
        model.append(4, next..next + 1).await;
        model.append(4, next + 1..next + 4).await;
        model.put(b"newest");
        let killed = machine::fast_directory();
        model::copy(closed.path(), killed.path());
        Fixture {
            killed,
            closed,
            earlier,
            acknowledged: model.acknowledged,
        }
    }

    /// Returns the end of the records.
    fn end(&self) -> (String, u64) {
        end(self.killed.path())
    }

    /// Returns the segments that have records, oldest first.
    fn used(&self) -> Vec<String> {
        let newest = self.end().0;
        let mut used = model::segments(self.killed.path());
        used.retain(|segment| *segment <= newest);
        assert!(used.len() >= 4, "{used:?}");
        used
    }

    /// Damages a copy of the directory after a kill, and opens it.
    async fn check(&self, name: &str, expected: Expected, damage: impl FnOnce(&Path)) {
        self.check_copy(&self.killed, name, expected, damage).await;
    }

    async fn check_copy(
        &self,
        original: &TempDir,
        name: &str,
        expected: Expected,
        damage: impl FnOnce(&Path),
    ) {
        let copy = machine::fast_directory();
        model::copy(original.path(), copy.path());
        damage(copy.path());
        let opened = catch_unwind(AssertUnwindSafe(|| machine::open(copy.path())));
        match opened.unwrap_or_else(|_| panic!("{name}: opening panicked")) {
            Ok(storage) => {
                assert_ne!(expected, Expected::Refuses, "{name}: opened");
                self.has_everything(name, &storage).await;
            }
            Err(error) => {
                let line = error.to_string();
                assert_ne!(expected, Expected::Opens, "{name}: {line}");
                assert!(!line.contains('\n'), "{name}: {line}");
                assert!(
                    line.contains(copy.path().to_str().unwrap()),
                    "{name}: {line}"
                );
                let advice = ["rebuild this node from its peers", "Start the version"];
                assert!(
                    advice.iter().any(|advice| line.contains(advice)),
                    "{name}: {line}"
                );
            }
        }
    }

    async fn has_everything(&self, name: &str, storage: &Storage) {
        let found = model::found(storage).await;
        let found = found.unwrap_or_else(|error| panic!("{name}: opened, then {error}"));
        assert_eq!(found, self.acknowledged, "{name}");
    }
}

/// Returns the segment and the offset where the records end, from the newer slot of the watermark.
fn end(dir: &Path) -> (String, u64) {
    let file = File::open(dir.join("wal/watermark")).unwrap();
    let slots = [0, 4096].map(|offset| {
        let mut slot = [[0; 8]; 3];
        file.read_exact_at(slot.as_flattened_mut(), offset).unwrap();
        slot.map(u64::from_le_bytes)
    });
    let [_, segment, offset] = slots.into_iter().max().unwrap();
    (format!("wal/{segment:016x}.log"), offset)
}

/// Returns the files of the metadata, the older one first.
fn metadata(dir: &Path) -> [String; 2] {
    let generation = |name: &String| {
        let mut generation = [0; 8];
        let file = File::open(dir.join(name)).unwrap();
        file.read_exact_at(&mut generation, 8).unwrap();
        u64::from_le_bytes(generation)
    };
    let mut files = ["meta/record.0", "meta/record.1"].map(str::to_owned);
    files.sort_by_key(generation);
    files
}

fn write(path: &Path, offset: u64, bytes: &[u8]) {
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(bytes, offset)
        .unwrap();
}

fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    Rng::with_seed(seed).fill(&mut noise);
    noise
}

fn cut(path: &Path, length: u64) {
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .set_len(length)
        .unwrap();
}

#[tokio::test]
async fn undamaged_directories_open() {
    let fixture = Fixture::new().await;
    fixture.check("killed", Expected::Opens, |_| ()).await;
    fixture
        .check_copy(&fixture.closed, "closed", Expected::Opens, |_| ())
        .await;
}

#[tokio::test]
async fn a_copy_made_beside_a_running_store_is_of_one_moment() {
    let closed = machine::fast_directory();
    let mut model = Model::open(closed.path());
    for term in 1..100 {
        // Its copy is written in the background.
        model.vote(machine::vote(term, 1)).await;
        let copy = machine::fast_directory();
        model::copy(closed.path(), copy.path());
        let storage = machine::open(copy.path()).unwrap_or_else(|error| panic!("{term}: {error}"));
        assert_eq!(model::found(&storage).await.unwrap(), model.acknowledged);
    }
}

#[tokio::test]
async fn a_tail_that_is_cut_is_refused() {
    let fixture = Fixture::new().await;
    let (segment, end) = fixture.end();
    for bytes in [1, 7, 100, 1_023] {
        let name = format!("{bytes} bytes cut off");
        fixture
            .check(&name, Expected::Refuses, |dir| {
                cut(&dir.join(&segment), end - bytes)
            })
            .await;
        let name = format!("{bytes} bytes cut off, zeros after it");
        // The last seven may be padding, which is zeros anyway.
        let expected = if bytes <= 7 {
            Expected::Either
        } else {
            Expected::Refuses
        };
        fixture
            .check(&name, expected, |dir| {
                cut(&dir.join(&segment), end - bytes);
                cut(&dir.join(&segment), SEGMENT_BYTES.into());
            })
            .await;
        let name = format!("{bytes} bytes cut off the file");
        fixture
            .check(&name, Expected::Refuses, |dir| {
                cut(&dir.join(&segment), u64::from(SEGMENT_BYTES) - bytes);
            })
            .await;
    }
}

#[tokio::test]
async fn bytes_after_the_tail_do_not_count() {
    let fixture = Fixture::new().await;
    let (segment, end) = fixture.end();
    let rest = (u64::from(SEGMENT_BYTES) - end) as usize;
    let noise = noise(1, rest);
    fixture
        .check("zeros", Expected::Opens, |dir| {
            write(&dir.join(&segment), end, &vec![0; rest])
        })
        .await;
    fixture
        .check("noise", Expected::Opens, |dir| {
            write(&dir.join(&segment), end, &noise)
        })
        .await;
    for (name, bytes) in [
        ("more zeros", vec![0; 5_000]),
        ("more noise", self::noise(2, 5_000)),
    ] {
        fixture
            .check(name, Expected::Refuses, |dir| {
                write(&dir.join(&segment), SEGMENT_BYTES.into(), &bytes);
            })
            .await;
    }
}

#[tokio::test]
async fn zeros_from_inside_a_record_are_refused() {
    let fixture = Fixture::new().await;
    let (newest, end) = fixture.end();
    let mut random = Rng::with_seed(3);
    for segment in fixture.used() {
        for _ in 0..3 {
            let end = if segment == newest {
                end
            } else {
                u64::from(SEGMENT_BYTES) / 2
            };
            let from = random.u64(..end);
            let name = format!("zeros from byte {from} of {segment}");
            fixture
                .check(&name, Expected::Refuses, |dir| {
                    let zeros = vec![0; (u64::from(SEGMENT_BYTES) - from) as usize];
                    write(&dir.join(&segment), from, &zeros);
                })
                .await;
        }
    }
}

#[tokio::test]
async fn one_flipped_bit_anywhere_is_harmless_or_refused() {
    let fixture = Fixture::new().await;
    let mut files = fixture.used();
    let beside = ["record.0", "record.1", "snapshot.1"].map(|name| format!("meta/{name}"));
    files.extend(["wal/watermark", "format"].map(str::to_owned));
    files.extend(beside);
    let mut random = Rng::with_seed(4);
    for round in 0..160 {
        let file = &files[round % files.len()];
        let bytes = fs::read(fixture.killed.path().join(file)).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
        let bit = random.u64(..used * 8);
        let name = format!("bit {bit} of {file}");
        fixture
            .check(&name, Expected::Either, |dir| {
                let byte = bytes[(bit / 8) as usize] ^ (1 << (bit % 8));
                write(&dir.join(file), bit / 8, &[byte]);
            })
            .await;
    }
}

#[tokio::test]
async fn a_segment_that_is_missing_or_short_is_refused() {
    let fixture = Fixture::new().await;
    let used = fixture.used();
    for segment in [&used[0], &used[used.len() / 2], &used[used.len() - 1]] {
        let refused = Expected::Refuses;
        fixture
            .check(&format!("{segment} missing"), refused, |dir| {
                fs::remove_file(dir.join(segment)).unwrap();
            })
            .await;
        for length in [
            0,
            10,
            4_096,
            u64::from(SEGMENT_BYTES) / 2,
            u64::from(SEGMENT_BYTES) - 1,
        ] {
            let name = format!("{segment} with {length} bytes");
            fixture
                .check(&name, refused, |dir| cut(&dir.join(segment), length))
                .await;
        }
        fixture
            .check(&format!("{segment} full of zeros"), refused, |dir| {
                write(&dir.join(segment), 0, &vec![0; SEGMENT_BYTES as usize]);
            })
            .await;
    }
}

#[tokio::test]
async fn a_segment_in_the_place_of_another_is_refused() {
    let fixture = Fixture::new().await;
    let used = fixture.used();
    for (from, to) in [
        (0, used.len() - 1),
        (0, 1),
        (used.len() - 1, 0),
        (1, used.len() - 2),
    ] {
        let name = format!("{} in the place of {}", used[from], used[to]);
        fixture
            .check(&name, Expected::Refuses, |dir| {
                fs::copy(dir.join(&used[from]), dir.join(&used[to])).unwrap();
            })
            .await;
    }
}

#[tokio::test]
async fn an_old_segments_content_in_a_recycled_one_is_not_read() {
    let fixture = Fixture::new().await;
    let used = fixture.used();
    let (newest, end) = fixture.end();
    fixture
        .check("old records after the tail", Expected::Opens, |dir| {
            let old = fs::read(dir.join(&used[0])).unwrap();
            write(&dir.join(&newest), end, &old[end as usize..]);
        })
        .await;
    fixture
        .check(
            "old records in the prepared segment",
            Expected::Opens,
            |dir| {
                let number = u64::from_str_radix(&newest["wal/".len()..][..16], 16).unwrap();
                let next = dir.join(format!("wal/{:016x}.log", number + 1));
                fs::copy(dir.join(&used[0]), next).unwrap();
            },
        )
        .await;
}

#[tokio::test]
async fn an_older_copy_of_a_part_is_refused() {
    let fixture = Fixture::new().await;
    let (newest, _) = fixture.end();
    let earlier = fixture.earlier.path();
    let restore = |dir: &Path, part: &str| {
        let (from, to) = (earlier.join(part), dir.join(part));
        if from.is_dir() {
            fs::remove_dir_all(&to).unwrap();
            model::copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    };
    let refused = Expected::Refuses;
    fixture
        .check("newest segment", refused, |dir| restore(dir, &newest))
        .await;
    fixture
        .check("metadata", refused, |dir| restore(dir, "meta"))
        .await;
    // The watermark went back with the log: only the copy of the vote tells.
    fixture
        .check_copy(&fixture.closed, "log with its watermark", refused, |dir| {
            restore(dir, "wal")
        })
        .await;
    // An older watermark proves less, but nothing is missing.
    fixture
        .check("watermark", Expected::Opens, |dir| {
            restore(dir, "wal/watermark")
        })
        .await;
}

#[tokio::test]
async fn a_loss_that_a_later_record_proves_is_refused_without_the_watermark() {
    let fixture = Fixture::new().await;
    let (segment, end) = fixture.end();
    let (earlier_segment, earlier_end) = self::end(fixture.earlier.path());
    assert_eq!(segment, earlier_segment, "both ends must be in one segment");
    // Each write begins in a new block, with the rest of a padding record.
    let vote = earlier_end.next_multiple_of(4_096) + 32;
    let entry = vote + 4_096;
    // As after a power cut, the watermark is older than the last vote. The last write has three
    // entries. It proves the entry before it, and nothing proves it.
    let old_watermark = |dir: &Path| {
        fs::copy(
            fixture.earlier.path().join("wal/watermark"),
            dir.join("wal/watermark"),
        )
        .unwrap();
    };
    for offset in [vote, entry] {
        fixture
            .check(
                &format!("a proven record at byte {offset}"),
                Expected::Refuses,
                |dir| {
                    old_watermark(dir);
                    write(&dir.join(&segment), offset + 9, b"decayed");
                },
            )
            .await;
    }
    assert!(entry + 4_096 < end);
}

#[tokio::test]
async fn half_a_directory_is_refused() {
    let fixture = Fixture::new().await;
    let refused = Expected::Refuses;
    for part in ["wal", "meta"] {
        fixture
            .check(&format!("{part} removed"), refused, |dir| {
                fs::remove_dir_all(dir.join(part)).unwrap();
            })
            .await;
    }
    let [older, newest] = metadata(fixture.killed.path());
    for part in ["format", "wal/watermark", "meta/snapshot.1", &newest] {
        fixture
            .check(&format!("{part} removed"), refused, |dir| {
                fs::remove_file(dir.join(part)).unwrap();
            })
            .await;
        fixture
            .check(&format!("{part} emptied"), refused, |dir| {
                cut(&dir.join(part), 0)
            })
            .await;
    }
    fixture
        .check("older metadata removed", Expected::Opens, |dir| {
            fs::remove_file(dir.join(&older)).unwrap();
        })
        .await;
    fixture
        .check("newest metadata in both places", Expected::Opens, |dir| {
            fs::copy(dir.join(&newest), dir.join(&older)).unwrap();
        })
        .await;
    fixture
        .check("older metadata in both places", refused, |dir| {
            fs::copy(dir.join(&older), dir.join(&newest)).unwrap();
        })
        .await;
    let other = machine::fast_directory();
    drop(machine::open(other.path()).unwrap());
    for part in ["wal", "meta"] {
        fixture
            .check(&format!("{part} of another node"), refused, |dir| {
                fs::remove_dir_all(dir.join(part)).unwrap();
                model::copy(&other.path().join(part), &dir.join(part));
            })
            .await;
    }
}

#[tokio::test]
async fn another_format_is_refused_untouched() {
    let fixture = Fixture::new().await;
    for text in ["ticketing data, format 2\n", "ticketing data, format 99\n"] {
        fixture
            .check(&format!("format {text:?}"), Expected::Refuses, |dir| {
                fs::write(dir.join("format"), text).unwrap();
            })
            .await;
    }
}

#[tokio::test]
async fn a_damaged_line_is_not_taken_for_another_format() {
    let fixture = Fixture::new().await;
    for text in ["", "something else", "ticketing dava, format 3\n"] {
        let copy = machine::fast_directory();
        model::copy(fixture.killed.path(), copy.path());
        fs::write(copy.path().join("format"), text).unwrap();
        let error = machine::open(copy.path()).unwrap_err();
        assert!(matches!(error, storage::Error::Corrupted { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_corrupt_entry_that_replication_reads_fails_the_store_only_if_it_is_not_committed() {
    use openraft::RaftLogReader as _;
    use openraft::storage::RaftLogStorage as _;

    let dir = machine::fast_directory();
    let open = || {
        let storage = machine::open(dir.path()).unwrap();
        (storage.log_store::<machine::Config>().unwrap(), storage)
    };
    let (mut log, storage) = open();
    let entries = (0..2).map(|index| machine::entry(1, index, 2_000));
    machine::append(&mut log, entries.collect()).await.unwrap();
    let committed = Some(machine::log_id(1, 0));
    log.save_committed(committed).await.unwrap();
    drop((log, storage));

    // After a start no entry is cached.
    let (mut log, storage) = open();
    for offset in [4_096 + 1_000, 4_096 + 3_000] {
        write(&dir.path().join("wal/0000000000000001.log"), offset, b"xx");
    }
    assert!(log.limited_get_log_entries(0, 2).await.unwrap().is_empty());
    storage.failed_read().await;
    assert!(storage.failed().borrow().is_none());
    assert!(log.limited_get_log_entries(1, 2).await.is_err());
    assert!(storage.failed().borrow().is_some());
}
