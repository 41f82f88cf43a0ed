//! Conditions that are found by polling: one warning when one begins, and one when it ends.
//!
//! A task polls the node once a second, through the same reports as the admin endpoint, so no
//! request pays for it. `cluster` and `gates` define the conditions, and docs/reference/LOGS.md
//! tells operators what to do about each.
//!
//! Each is a [`support::condition::Condition`], as are the [notices](raft::node::Notice). Those are
//! set by the task that finds them instead, because some begin and end between two polls.

mod cluster;
mod gates;
mod interval;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use raft::Node;
use tokio::time::{sleep, timeout};

use crate::driver::Queries;
use cluster::ClusterWarnings;
use gates::GateWarnings;
use interval::POLL_INTERVAL;

/// Logs the warnings until the future is dropped. A node of a cluster comes with its election
/// timeout.
pub(crate) async fn log(driver: Queries, node: Option<(Arc<Node>, Duration)>) -> Infallible {
    let mut cluster = node.map(|(node, timeout)| (node, ClusterWarnings::new(timeout)));
    let mut gates = GateWarnings::new();
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some((node, cluster)) = &mut cluster {
            cluster.look(&node.overview(), &node.metrics().log_syncs);
        }
        if let Ok(Some(report)) = timeout(POLL_INTERVAL, driver.report()).await {
            gates.look(&report.gauges, report.coordinator.busy);
        }
    }
}
