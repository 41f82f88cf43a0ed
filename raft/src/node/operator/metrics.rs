//! The metrics of a node, gathered from its parts.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use support::admission::ConnectionSlots;
use support::metrics::Histogram;

use crate::node::leadership::proposals::ProposalMetrics;
use crate::state_machine::{SnapshotMetrics, StateHashes};
use crate::transport::{DialMetrics, PeerMetrics};

/// Where the metrics of a node's parts are counted. Holding this keeps nothing open.
#[derive(Clone)]
pub(crate) struct MetricSources {
    pub(crate) proposals: Arc<ProposalMetrics>,
    pub(crate) log: Arc<storage::LogMetrics>,
    pub(crate) reserve: Arc<storage::DiskReserve>,
    pub(crate) peers: Arc<PeerMetrics>,
    pub(crate) dials: Arc<DialMetrics>,
    pub(crate) slots: ConnectionSlots,
    pub(crate) snapshots: Arc<SnapshotMetrics>,
    pub(crate) hashes: Arc<StateHashes>,
}

/// The metrics since the process started. Durations are in nanoseconds.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Entries of this process that were handed to Raft and are neither applied nor lost.
    pub proposals_pending: u64,
    /// Entries of this process that were applied.
    pub proposals_applied: u64,
    /// Entries of this process that were refused or lost, or not proposed because it had ceased to
    /// serve.
    pub proposals_failed: u64,
    /// Making what was queued for the log durable.
    pub log_appends: Histogram,
    /// The sync alone.
    pub log_syncs: Histogram,
    /// Bytes written to the log.
    pub log_bytes: u64,
    /// Room on the disk.
    pub disk_space: DiskSpace,
    /// From an append request to its answer.
    pub peer_round_trips: Histogram,
    /// Connections to peers that were opened with TLS.
    pub peer_dials_with_tls: u64,
    /// Connections to peers that were opened without TLS.
    pub peer_dials_without_tls: u64,
    /// Dials that came to nothing.
    pub peer_dials_failed: u64,
    /// Requests to peers that ended with an error.
    pub peer_calls_failed: u64,
    /// Connections to the peer port that gave way to others before they had proved the secret.
    pub peers_pushed_out: u64,
    /// Comparisons in which another node had another lock table.
    pub state_mismatches: u64,
    /// Encoding and writing a snapshot of this node's own.
    pub snapshot_builds: Histogram,
    /// Snapshots that came from a leader.
    pub snapshots_received: u64,
    /// Size of the newest snapshot that this process wrote, in bytes; 0 before the first.
    pub snapshot_bytes: u64,
}

/// Room on the disk of the data directory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free on the file system.
    pub free: u64,
    /// Set aside by the log for a time without any.
    pub reserve: u64,
    /// Missing from that reserve.
    pub reserve_missing: u64,
    /// True if so much is missing that acquires are turned away.
    pub is_low: bool,
}

impl MetricSources {
    /// Reads all metrics.
    pub(crate) fn read(&self) -> Metrics {
        let Self {
            proposals,
            log,
            reserve,
            peers,
            dials,
            slots,
            snapshots,
            hashes,
        } = self;
        // Ends are read before beginnings, so that there are never more of them.
        let (applied, lost) = (proposals.applied.get(), proposals.lost.get());
        Metrics {
            proposals_pending: proposals.proposed.get().saturating_sub(applied + lost),
            proposals_applied: applied,
            proposals_failed: lost + proposals.refused.get(),
            log_appends: log.appends.read(),
            log_syncs: log.syncs.read(),
            log_bytes: log.bytes.get(),
            disk_space: DiskSpace {
                free: reserve.disk_free_bytes(),
                reserve: reserve.bytes(),
                reserve_missing: reserve.bytes_wanted().saturating_sub(reserve.bytes()),
                is_low: reserve.is_low(),
            },
            peer_round_trips: peers.round_trips.read(),
            peer_dials_with_tls: dials.with_tls.get(),
            peer_dials_without_tls: dials.without_tls.get(),
            peer_dials_failed: peers.dials_failed.get(),
            peer_calls_failed: peers.calls_failed.get(),
            peers_pushed_out: slots.evicted(),
            state_mismatches: hashes.mismatches.get(),
            snapshot_builds: snapshots.builds.read(),
            snapshots_received: snapshots.received.get(),
            snapshot_bytes: snapshots.newest_bytes.load(Ordering::Relaxed),
        }
    }
}
