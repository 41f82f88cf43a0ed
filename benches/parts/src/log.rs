//! One append of 2 KB with its sync, beside the same write and fdatasync by hand.

use std::error::Error;
use std::fs::File;
use std::os::unix::fs::FileExt;

use criterion::Criterion;
use openraft::LogId;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::EntryOf;
use storage::{LogStore, Options, Storage};

const ENTRY_BYTES: usize = 2_000;

/// The entries after which both the file and the log write over old ones.
const ENTRIES_KEPT: u64 = 2_000;

openraft::declare_raft_types!(
    Config: D = String, R = (), NodeId = u64, Node = (),
    LeaderId = leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

pub fn measure(criterion: &mut Criterion) -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let payload = "x".repeat(ENTRY_BYTES);

    let file = File::create(directory.path().join("by-hand"))?;
    let mut offsets = (0..ENTRIES_KEPT)
        .map(|entry| entry * ENTRY_BYTES as u64)
        .cycle();
    let mut write = || file.write_all_at(payload.as_bytes(), offsets.next().expect("endless"));
    (0..ENTRIES_KEPT).try_for_each(|_| write())?;
    file.sync_all()?;
    criterion.bench_function("log/by_hand", |bencher| {
        bencher.iter(|| {
            write()
                .and_then(|()| file.sync_data())
                .expect("a durable write")
        });
    });

    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let storage = Storage::open(&directory.path().join("log"), Options::default())?;
    let (mut log, mut index) = (storage.log_store()?, 0);
    criterion.bench_function("log/append", |bencher| {
        bencher.iter(|| {
            runtime
                .block_on(append(&mut log, index, payload.clone()))
                .expect("a durable entry");
            index += 1;
        });
    });
    Ok(())
}

async fn append(
    log: &mut LogStore<Config>,
    index: u64,
    payload: String,
) -> Result<(), Box<dyn Error>> {
    if index % ENTRIES_KEPT == 1 {
        log.purge(LogId::new_term_index(1, index - 1)).await?;
    }
    let entry = EntryOf::<Config>::new_normal(LogId::new_term_index(1, index), payload);
    let (done, durable) = Config::oneshot();
    log.append([entry], IOFlushed::signal(done)).await?;
    Ok(durable.await??)
}
