//! Chooses the token floor of `dev`: the clock, unless the data already has a token counter.
//!
//! Data without a counter is common: Ctrl-C before the first election leaves it behind. Passing the
//! clock at every start would be simpler, but a floor that raises the counter also ends all
//! renewals, so a holder would lose its lock across a restart.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use raft::recovery::StoredState;
use storage::{Options, Storage};

/// Returns the floor for the nodes with these data directories.
pub(super) async fn choose(data_dirs: &[PathBuf]) -> u64 {
    let mut counters = Vec::new();
    for dir in data_dirs {
        counters.push(counter(dir).await);
    }
    // The lowest counter changes nothing for a leader that has a counter too. It takes effect only
    // if the first floor reached a minority of the nodes, and another node is elected.
    let known = counters.iter().flatten().filter(|counter| **counter > 0);
    match known.min() {
        Some(lowest) => *lowest,
        // Unreadable data may have a counter. Its node reports the problem.
        None if counters.contains(&None) => 0,
        None => u64::try_from(Timestamp::now().as_microsecond()).unwrap_or(0),
    }
}

/// Returns the token counter of a stopped node, which is 0 if it has none. Returns `None` if the
/// data cannot be read.
async fn counter(dir: &Path) -> Option<u64> {
    if !dir.join("format").exists() {
        return Some(0);
    }
    let options = Options {
        lock_timeout: Duration::ZERO,
        ..Options::default()
    };
    let storage = Storage::open(dir, options).ok()?;
    let state = StoredState::read(&storage).await.ok()?;
    Some(state.table.summary().tokens_granted)
}
