//! Promises that only the inside of nodes and disks shows. A broken one is found before a client
//! is harmed by it, which may need several more faults.

mod agreement;
mod durability;
mod format_switch;
pub(crate) mod jobs;
mod quorum;
mod readiness;

use crate::cluster::Cluster;
use crate::context::now_ms;

pub(crate) use format_switch::FormatSwitch;

/// Time between two looks into the nodes, in milliseconds.
pub(crate) const LOOK_MS: u64 = 10;

/// Time between two looks into the disks, in milliseconds.
const DISK_LOOK_MS: u64 = 1_370;

/// The memory of all checks.
#[derive(Default)]
pub(crate) struct Inspector {
    agreement: agreement::Agreement,
    quorum: quorum::LoneLeaders,
    readiness: readiness::Readiness,
}

impl Inspector {
    /// Checks what the nodes have just shown. An error names the promise that is broken.
    pub(crate) fn check(&mut self, cluster: &Cluster) -> Result<(), String> {
        for host in &cluster.nodes {
            if let Some(broken) = &host.broken_promise {
                return Err(format!("node {} {broken}", host.id.0));
            }
        }
        self.agreement.check(cluster)?;
        self.quorum.check(cluster, LOOK_MS)?;
        self.readiness.check(cluster, LOOK_MS)?;
        if now_ms().is_multiple_of(DISK_LOOK_MS) {
            durability::check(cluster)?;
        }
        Ok(())
    }
}
