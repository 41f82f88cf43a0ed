//! Warnings about states that last: one line when such a state begins, and one when it is over.
//!
//! A task looks at the node once a second, through the same reports as the admin endpoint, so no
//! request pays for it. `episode` decides when a state has begun and ended; `cluster` and `gates`
//! say which states there are. docs/reference/LOGS.md tells operators what to do about each.

mod cluster;
mod episode;
mod gates;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use raft::Node;
use tokio::time::{sleep, timeout};

use crate::driver::Queries;
use cluster::ClusterWarnings;
use episode::LOOK_INTERVAL;
use gates::GateWarnings;

/// Logs the warnings until the future is dropped. A node of a cluster comes with its election
/// timeout.
pub(crate) async fn log(driver: Queries, node: Option<(Arc<Node>, Duration)>) -> Infallible {
    let mut cluster = node.map(|(node, timeout)| (node, ClusterWarnings::new(timeout)));
    let mut gates = GateWarnings::new();
    loop {
        sleep(LOOK_INTERVAL).await;
        if let Some((node, cluster)) = &mut cluster {
            cluster.look(&node.overview(), &node.metrics().log_syncs);
        }
        if let Ok(Some(report)) = timeout(LOOK_INTERVAL, driver.report()).await {
            gates.look(&report.gauges, report.coordinator.busy);
        }
    }
}
