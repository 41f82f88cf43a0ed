//! Reads the data directory at a low rate, and repairs any corruption.
//!
//! A repair is a snapshot of the lock table, which is in memory, and a purge of the log behind it.
//! Raft may do both at any time, so the node goes on meanwhile and forgets nothing: entries that
//! are not applied yet stay in the log, and the repair is tried again.
//!
//! A follower may need a corrupt part before the scrub has come to it. The store then reports the
//! failed read, and the scrub verifies all parts at once.

use std::sync::Arc;
use std::time::Duration;

use storage::{Storage, StoredPart};
use support::machine::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::node::shared::context::NodeContext;
use crate::node::shared::notices::Topic;
use crate::transport::PeerNetwork;

/// Most attempts to repair a part in one reading of the directory.
const ATTEMPTS_MAX: usize = 5;

/// The time that a snapshot, and a purge, is given before the next step.
const STEP_PAUSE: Duration = Duration::from_millis(500);

/// Maximum time for which a copy of the data directory shares the blocks of a running node.
const CLAIM_PERIOD_MAX: Duration = Duration::from_secs(10);

/// Reads each part once in every `period`. Returns when Raft or the store has stopped.
pub(crate) async fn run(
    context: Arc<NodeContext>,
    storage: Storage,
    network: PeerNetwork,
    period: Duration,
) {
    let scrub = async {
        while read_all(&context, &storage, &network, period)
            .await
            .is_some()
        {}
    };
    tokio::select! {
        biased;
        () = scrub => {}
        () = claim_blocks(&storage, period.min(CLAIM_PERIOD_MAX)) => {}
    }
}

/// Takes back shared disk blocks once in every `period`. Returns if that panicked.
async fn claim_blocks(storage: &Storage, period: Duration) {
    loop {
        sleep(period).await;
        let storage = storage.clone();
        if spawn_blocking(move || storage.claim_blocks())
            .await
            .is_err()
        {
            return;
        }
    }
}

async fn read_all(
    context: &NodeContext,
    storage: &Storage,
    network: &PeerNetwork,
    period: Duration,
) -> Option<()> {
    let mut parts = storage.parts().into_iter();
    let mut pause = Some(period / parts.len() as u32);
    let mut is_whole = true;
    while let Some(part) = parts.next() {
        if let Some(time) = pause
            && timeout(time, storage.failed_read()).await.is_ok()
        {
            // The corrupt part may be one that this pass has verified already, or a newer one.
            (parts, pause) = (storage.parts().into_iter(), None);
            continue;
        }
        let Err(damage) = blocking(storage, part, Storage::verify).await? else {
            continue;
        };
        let text = format!(
            "{}. The node repairs this from its memory: do not restart it meanwhile, and have its \
             disk checked",
            damage.finding()
        );
        context.notices.set(Topic::Damage, Some(text));
        is_whole &= repair(context, storage, network, part).await?;
    }
    if is_whole {
        context.notices.set(Topic::Damage, None);
    }
    Some(())
}

/// Returns true if the damage is gone; `None` if Raft or the store has stopped.
async fn repair(
    context: &NodeContext,
    storage: &Storage,
    network: &PeerNetwork,
    part: StoredPart,
) -> Option<bool> {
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
            // openraft does not purge what a follower still needs, and that may be unreadable.
            network.stop_sending_up_to(snapshot.index());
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
