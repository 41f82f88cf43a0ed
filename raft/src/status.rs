//! The current leadership status, as one node sees it.

use engine::LeaderEpoch;

/// The current leader, and which of this process's epochs have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The leader, or `None` if it is unknown. A leader that has not heard from a quorum within an
    /// election timeout also reports `None`.
    pub leader: Option<Leader>,
    /// True while Raft considers this node the leader. It serves clients only during a leader
    /// epoch, so this can be true while it does not serve.
    pub leading: bool,
    /// The current term.
    pub term: u64,
    /// The newest leader epoch of this process that has ended. See [`engine::Status::revoked`].
    pub revoked: LeaderEpoch,
    /// True if the disk is full and the log's reserve of spare files is running out. See
    /// [`engine::Status::disk_low`].
    pub disk_low: bool,
}

/// The leader of a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its node id.
    pub id: u64,
    /// Its client address, `host:port`, byte for byte as in `CLUSTER_PEERS`.
    pub client: String,
}
