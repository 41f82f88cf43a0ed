//! The size of the log.

use std::path::Path;

use engine::lock_table::Command;
use wire::Token;

use crate::cluster::{Cluster, Settings};

/// Commands in a batch, each with the longest key.
const COMMANDS: usize = 1_000;
const BATCHES: u64 = 800;
/// Less than these batches take: the log that brings a snapshot, and what is kept behind it.
const LOG_BYTES_MAX: u64 = 64 << 20;

fn size(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).unwrap();
    // One may be gone when it is looked at.
    let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    sizes.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_few_large_entries_is_purged_by_its_size() {
    let settings = Settings::default();
    assert!(settings.snapshot_entries > 2 * BATCHES);
    let cluster = Cluster::started(1, settings).await;
    let release = Command::Release {
        key: "k".repeat(wire::KEY_BYTES_MAX).parse().unwrap(),
        token: Token::new(0),
        next: None,
    };
    for _ in 0..BATCHES {
        let (number, epoch) = cluster.until_serving().await;
        let node = cluster.node(number);
        let sequence = node.propose_batch(epoch, vec![release.clone(); COMMANDS]);
        cluster
            .until("the batch is applied", |_| node.outcome(sequence))
            .await;
    }
    let log = cluster.hosts[0].data.join("wal");
    cluster
        .until("the log is short", |_| {
            (size(&log) < LOG_BYTES_MAX).then_some(())
        })
        .await;
}
