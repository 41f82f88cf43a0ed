//! Processes, and a client that speaks in bytes.

pub(crate) mod browser;
pub(crate) mod claims;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod container;
pub(crate) mod gate;
pub(crate) mod holder;
pub(crate) mod http;
pub(crate) mod loop_disk;
pub(crate) mod metrics;
pub(crate) mod own_machine;
pub(crate) mod process;
pub(crate) mod raw;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) use cluster::{Cluster, Server};
pub(crate) use raw::{Frame, Raw, acquire, release};
pub(crate) use testkit::wait::eventually;
pub(crate) use testkit::{certificates, ports};

/// Deadline for what should come at once, with a slow and busy machine in mind.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// Deadline for what needs an election, a bootstrap or a restart. A node that starts writes and
/// syncs its first log segments, which takes long on a disk that others use as well.
pub(crate) const SETTLE: Duration = Duration::from_secs(60);

/// Flags with which a cluster keeps its leader although the machine is busy.
pub(crate) const STEADY: &[&str] = &["--cluster-election-timeout-ms", "4000"];

/// Tells the threads of a scope that it ends, also when it ends by a panic: else they would go on
/// and be waited for.
pub(crate) struct Ending<'a>(pub(crate) &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The middle value; the greater one of two.
pub(crate) fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}
