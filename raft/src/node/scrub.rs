//! Reads the data directory at a low rate, and repairs what is damaged.
//!
//! A repair is a snapshot of the lock table, which is in memory, and a purge of the log behind it.
//! Raft may do both at any time, so the node goes on meanwhile and forgets nothing: entries that
//! are not applied yet stay in the log, and the repair is tried again.

use std::sync::Arc;
use std::time::Duration;

use storage::{Storage, StoredPart};
use support::machine::spawn_blocking;
use tokio::time::sleep;

use super::context::NodeContext;
use super::notices::Topic;

/// Most attempts to repair a part in one reading of the directory.
const ATTEMPTS_MAX: usize = 5;

/// The time that a snapshot, and a purge, is given before the next step.
const STEP_PAUSE: Duration = Duration::from_millis(500);

/// Reads each part once in every `period`. Returns when Raft or the store has stopped.
pub(crate) async fn run(context: Arc<NodeContext>, storage: Storage, period: Duration) {
    while read_all(&context, &storage, period).await.is_some() {}
}

async fn read_all(context: &NodeContext, storage: &Storage, period: Duration) -> Option<()> {
    let parts = storage.parts();
    let pause = period / parts.len() as u32;
    let mut is_whole = true;
    for part in parts {
        sleep(pause).await;
        let Err(damage) = blocking(storage, part, Storage::verify).await? else {
            continue;
        };
        let text = format!(
            "{}. The node repairs this from its memory: do not restart it meanwhile, and have its \
             disk checked",
            damage.finding()
        );
        context.notices.set(Topic::Damage, Some(text));
        is_whole &= repair(context, storage, part).await?;
    }
    if is_whole {
        context.notices.set(Topic::Damage, None);
    }
    Some(())
}

/// Returns true if the damage is gone; `None` if Raft or the store has stopped.
async fn repair(context: &NodeContext, storage: &Storage, part: StoredPart) -> Option<bool> {
    for _ in 0..ATTEMPTS_MAX {
        blocking(storage, part, Storage::begin_repair).await?.ok()?;
        context.raft.trigger().snapshot().await.ok()?;
        sleep(STEP_PAUSE).await;
        if let Some(snapshot) = context.read_metrics(|metrics| metrics.snapshot) {
            context
                .raft
                .trigger()
                .purge_log(snapshot.index())
                .await
                .ok()?;
            sleep(STEP_PAUSE).await;
        }
        if blocking(storage, part, Storage::verify).await?.is_ok() {
            return Some(true);
        }
    }
    Some(false)
}

/// Runs `work` beside the thread of Raft; `None` if it panicked.
async fn blocking<T: Send + 'static>(
    storage: &Storage,
    part: StoredPart,
    work: fn(&Storage, StoredPart) -> T,
) -> Option<T> {
    let storage = storage.clone();
    spawn_blocking(move || work(&storage, part)).await.ok()
}
