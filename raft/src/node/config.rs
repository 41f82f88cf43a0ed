//! The settings of a node, and the openraft settings that are derived from them.
//!
//! A log entry is a whole batch, so every openraft threshold that counts entries counts batches: at
//! full load about 4,000 a second, of about 2 KB each.

use std::sync::Arc;
use std::time::Duration;

use engine::history::Recorder;
use engine::lock_table::TokenFloor;
use openraft::{Config as RaftConfig, SnapshotPolicy};
use storage::Storage;
use support::clock::Clock;
use support::net::BoundPort;

use super::error::Error;
use crate::transport::{PeerCredentials, PeerPortLimits};
use crate::type_config::Peer;

/// Largest encoded batch that is proposed, in bytes.
pub const BATCH_BYTES_MAX: usize = 192 * 1024;

/// Most members that `CLUSTER_PEERS` may name.
pub(crate) const INITIAL_MEMBERS_MAX: usize = 64;

/// Default of [`Config::heartbeat_ms`]. openraft gives the answer to a heartbeat three quarters of
/// this time, so nodes may be a round trip of up to 150 ms apart.
pub const HEARTBEAT_MS: u64 = 200;

/// Default of [`Config::election_timeout_ms`]. Busy disks take 100 ms for a sync now and then, and
/// a needless election costs more than a late one. A dead leader *process* is replaced within
/// milliseconds anyway, and a silent one after about half of this timeout.
pub const ELECTION_TIMEOUT_MS: u64 = 1000;

/// Default of [`Config::snapshot_entries`]: about 32 MB of log with small batches that share
/// their syncs. The log is bounded in bytes too, and each sync takes at least a block of it.
pub const SNAPSHOT_ENTRIES: u64 = 16_384;

/// Of the entries between two snapshots, the part that is kept behind the newest snapshot.
const KEPT_DIVISOR: u64 = 4;

/// Most entries in one append request. Requests are pipelined, so this costs no speed. It keeps a
/// request below the peers' frame cap: `PAYLOAD_ENTRIES_MAX` × [`BATCH_BYTES_MAX`] = 6 MiB.
const PAYLOAD_ENTRIES_MAX: u64 = 32;

/// Time limit for sending and installing one snapshot. At most 20 MB travel, on a connection of
/// their own, so a stalled transfer delays only the node that waits for it.
const SNAPSHOT_TIMEOUT_MS: u64 = 60_000;

/// The permission of an empty node to bootstrap a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// As with `Auto`, but the initiator makes an attempt only when an operator requests it.
    Manual,
    /// When all peers are empty too, they form a new cluster.
    Auto,
    /// The node waits until a peer belongs to a cluster, and joins it.
    Never,
}

/// The settings of a node.
pub struct Config {
    /// This node's addresses; one of `peers`.
    pub own: Peer,
    /// All initial members, this node included.
    pub peers: Vec<Peer>,
    /// The bound peer port.
    pub listener: BoundPort,
    /// The connection limits of that port.
    pub port_limits: PeerPortLimits,
    /// The credentials with which this node authenticates to its peers.
    pub credentials: PeerCredentials,
    /// The permission to bootstrap a cluster when this node is empty.
    pub bootstrap: Bootstrap,
    /// Time between a leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// The election timeout, in milliseconds. openraft campaigns after 150 to 200 % of it. A leader
    /// without a quorum, and a follower without a leader, report that after 100 %.
    pub election_timeout_ms: u64,
    /// The data directory.
    pub storage: Storage,
    /// Number of log entries (batches) between two snapshots.
    pub snapshot_entries: u64,
    /// The time for which all members must read a newer format version before it is written. For so
    /// long an update can be taken back.
    pub downgrade_period: Duration,
    /// The floor that the token counter is raised to when this node leads.
    pub token_floor: TokenFloor,
    /// The time that an empty node waits before it replaces the voter with its address. With zero
    /// there is no limit on the rate of replacements either.
    pub replace_after: Duration,
    /// The time between two readings of the data directory in search of damage.
    pub scrub_period: Duration,
    /// The clock of leases.
    pub clock: Arc<dyn Clock>,
    /// The history that follows the lock table, if there is one.
    pub history: Option<Arc<dyn Recorder>>,
}

impl Config {
    /// Most entries that are kept behind a snapshot.
    pub(crate) fn kept_entries(&self) -> u64 {
        self.snapshot_entries / KEPT_DIVISOR
    }

    /// The settings of openraft.
    pub(crate) fn raft_config(&self) -> Result<RaftConfig, Error> {
        RaftConfig {
            cluster_name: "ticketing".into(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_timeout_ms / 2,
            election_timeout_max: self.election_timeout_ms,
            install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
            max_payload_entries: PAYLOAD_ENTRIES_MAX,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            // openraft purges nothing by itself: it counts entries only, see `log_size`.
            max_in_snapshot_log_to_keep: u64::MAX,
            replication_lag_threshold: self.snapshot_entries.saturating_mul(2),
            // Switched on when the other nodes have confirmed that this one's data is no old copy.
            enable_elect: false,
            // A node that was cut off, or that lags, must not raise the term of a healthy cluster.
            enable_pre_vote: Some(true),
            // openraft's quiet phases outlast an outage. `leadership::lost_quorum` has our own.
            quorum_loss_probe_interval: None,
            ..RaftConfig::default()
        }
        .validate()
        .map_err(|error| Error::Settings(error.to_string()))
    }
}
