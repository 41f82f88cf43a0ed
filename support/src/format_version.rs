//! The format version: one number for everything that outlives the build that wrote it, or that
//! another build reads. Log entries, snapshots, stored records and the messages of peers share it.
//!
//! A build *reads* a range of versions, and *writes* the one that its node was told to write. So a
//! new build begins by writing what the old one reads, and both work side by side. `raft` decides
//! when the whole cluster goes on to the next version, and argues why nothing is lost
//! (`raft/src/format_version.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// The greatest version that this build reads.
pub const VERSION_MAX: u8 = 5;

/// The smallest version that this build reads. New data directories begin with it, so that an empty
/// node can join any cluster.
pub const VERSION_MIN: u8 = 1;

/// Adds claims, renewal, labels, shared locks and tunnels between nodes: protocol level 2.
pub const CLAIMS: u8 = 2;

/// Adds sticky grants and the records of runs, which are protocol level 3, and fillers in the log.
pub const STICKY: u8 = 3;

/// Adds the state of jobs, slots and the reserve of places: protocol level 4.
pub const JOBS: u8 = 4;

/// Adds the order of runs, peeks and the reasons of failures. `once` needs it.
pub const ORDERED_RUNS: u8 = 5;

/// The version in which a node writes. It never goes back. Handles share it.
#[derive(Clone, Debug)]
pub struct WrittenVersion(Arc<AtomicU8>);

impl WrittenVersion {
    /// Returns a new handle for a node that writes in this version.
    pub fn new(version: u8) -> Self {
        Self(Arc::new(AtomicU8::new(version)))
    }

    /// Returns the version.
    pub fn get(&self) -> u8 {
        self.0.load(Ordering::Relaxed)
    }

    /// Goes on to this version, unless the node writes a greater one already.
    pub fn raise(&self, version: u8) {
        self.0.fetch_max(version, Ordering::Relaxed);
    }
}

impl Default for WrittenVersion {
    fn default() -> Self {
        Self::new(VERSION_MIN)
    }
}
