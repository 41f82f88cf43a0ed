//! Handles a disk that fills up, corrupts data, slows down or fails.
//!
//! | module | has |
//! |---|---|
//! | [`log_size`] | when a snapshot is made, and what is purged behind it |
//! | [`scrub`] | how a running node finds and repairs corrupt files |
//! | [`rebuild`] | when a node that starts with corrupt data may rebuild from its peers |
//! | [`step_down`] | when a slow or stalled leader transfers leadership |

pub(crate) mod log_size;
pub(crate) mod rebuild;
pub(crate) mod scrub;
pub(crate) mod step_down;

use std::sync::Arc;
use std::time::Duration;

use storage::Storage;

use log_size::LogSizeLimit;

use super::error::Error;
use super::leadership::proposals::ProposalMetrics;
use super::shared::context::NodeContext;
use super::shared::stall::Pulse;
use super::shared::tasks::Tasks;
use crate::transport::PeerNetwork;

/// The inputs of the disk tasks, besides the context.
pub(crate) struct Inputs {
    pub(crate) storage: Storage,
    pub(crate) network: PeerNetwork,
    /// The maximum number of entries that are kept behind a snapshot.
    pub(crate) kept_entries: u64,
    pub(crate) scrub_period: Duration,
    pub(crate) proposals: Arc<ProposalMetrics>,
}

/// Starts the disk tasks. Returns the pulse on which the node's owner reports its own progress.
pub(crate) fn spawn(tasks: &mut Tasks, context: &Arc<NodeContext>, inputs: Inputs) -> Arc<Pulse> {
    let pulse = Arc::<Pulse>::default();
    let measure = step_down::measure(Arc::clone(context), inputs.proposals, Arc::clone(&pulse));
    tasks.spawn("measurement of progress", measure);

    let (storage, network) = (inputs.storage, inputs.network);
    let log_size = LogSizeLimit {
        storage: storage.clone(),
        raft: context.raft.clone(),
        network: network.clone(),
        kept_entries: inputs.kept_entries,
    };
    tasks.spawn("limit on the log's size", log_size.run());
    let scrub = scrub::run(Arc::clone(context), storage, network, inputs.scrub_period);
    tasks.spawn("scrub", scrub);

    let step_down = step_down::watch(Arc::clone(context));
    tasks.spawn("watch for a reason to step down", step_down);
    tasks.spawn_fallible("watch on the storage", watch_storage(Arc::clone(context)));
    pulse
}

/// Returns the reason when a write or sync has failed.
async fn watch_storage(context: Arc<NodeContext>) -> Option<Error> {
    let mut failed = context.values.failed();
    // An error means that the store is gone, with this node.
    let why = failed.wait_for(Option::is_some).await.ok()?;
    Some(Error::StorageFailed(why.clone().unwrap_or_default()))
}
