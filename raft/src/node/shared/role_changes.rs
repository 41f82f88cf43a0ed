//! Signals changes of this node's vote, its role and the membership.
//!
//! openraft's server metrics have these, but also the time of the leader's newest request. On a
//! follower they therefore change with every append, and each task that waited for them would run
//! thousands of times a second.

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use support::task::boxed;
use tokio::sync::watch;

use crate::state_machine::RaftHandle;

/// Starts to watch `raft`. The returned channel closes when Raft has stopped.
pub(crate) fn watch(raft: &RaftHandle) -> watch::Receiver<()> {
    let mut metrics = raft.server_metrics();
    let mut seen = metrics.borrow_and_update().clone();
    let (changes, receiver) = watch::channel(());
    tokio::spawn(boxed(async move {
        while metrics.changed().await.is_ok() {
            let current = RaftServerMetrics {
                last_leader_contact: None,
                ..metrics.borrow_and_update().clone()
            };
            if current != seen {
                changes.send_replace(());
            }
            seen = current;
        }
    }));
    receiver
}
