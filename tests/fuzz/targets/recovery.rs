//! A data directory with one damaged file is refused, or has the vote and every entry as before.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{EntryPayload, RaftLogReader};
use raft::type_config::{LogEntry, LogId, Payload, TypeConfig, Vote};
use storage::{LogStore, Options, SimulatedDisk, Storage};
use tokio::runtime::{Builder, Runtime};

/// Enough entries for three segments.
const ENTRIES: u64 = 100;

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().build().expect("a runtime"));

static WHOLE: LazyLock<SimulatedDisk> = LazyLock::new(|| {
    let disk = SimulatedDisk::new(0);
    let mut log = open(&disk).expect("an empty disk opens");
    RUNTIME.block_on(async {
        log.save_vote(&Vote::new(1, 1)).await.expect("a vote");
        for index in 0..ENTRIES {
            log.blocking_append([entry(index)]).await.expect("an entry");
        }
    });
    disk
});

fn open(disk: &SimulatedDisk) -> Result<LogStore<TypeConfig>, storage::Error> {
    let options = Options {
        segment_bytes: 16 << 10,
        ..Options::default()
    };
    Storage::open_simulated(disk, &options)?.log_store()
}

fn entry(index: u64) -> LogEntry {
    LogEntry {
        log_id: LogId::new_term_index(1, index),
        payload: EntryPayload::Normal(Payload(vec![index as u8; 7 * index as usize].into())),
    }
}

// The input is the number of a file, an offset, and the bytes that are written there.
fuzz_target!(|input: &[u8]| {
    let [file, low, high, bytes @ ..] = input else {
        return;
    };
    let disk = WHOLE.copy();
    disk.overwrite(
        (*file).into(),
        u16::from_le_bytes([*low, *high]).into(),
        bytes,
    );
    let Ok(mut log) = open(&disk) else {
        return;
    };
    RUNTIME.block_on(async {
        assert_eq!(log.read_vote().await.ok(), Some(Some(Vote::new(1, 1))));
        let entries = log.try_get_log_entries(..).await;
        let entries = entries.expect("what was accepted can be read");
        assert!(entries.into_iter().eq((0..ENTRIES).map(entry)));
    });
});
