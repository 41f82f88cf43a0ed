//! The identities that the handshake between two nodes exchanges: this node's own, and the peer's.
//! These identify nodes, and have nothing to do with the identities of clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use support::format_version::{VERSION_MAX, WrittenVersion};
use tokio::sync::watch;

use super::credentials::PeerCredentials;
use crate::format_version::{Announced, Versions};
use crate::incarnation::KnownIncarnations;

/// The maximum number of peer addresses that are remembered as having refused this build.
const ADDRESSES_MAX: usize = 128;

/// The identity of this node: its id, its cluster, the shared secrets, and the incarnation of its
/// data. All parts that dial or accept share it.
pub struct Identity {
    node_id: u64,
    /// Unset until the node has joined a cluster. It never changes afterwards.
    cluster_id: OnceLock<u128>,
    credentials: PeerCredentials,
    /// The newest known incarnation of each node, including this one. This is a copy of what is
    /// stored on disk.
    incarnations: Mutex<Arc<KnownIncarnations>>,
    /// True if this node may take part in Raft; see [`takes_part`](Self::takes_part).
    takes_part: watch::Sender<bool>,
    /// The format version that this node writes.
    written: WrittenVersion,
    /// The highest format version that each peer has announced that it can read.
    announced: Announced,
    /// The addresses of the peers that refuse this build as too old, with the format version that
    /// each writes.
    outdated: watch::Sender<BTreeMap<String, u8>>,
}

/// The node already belongs to another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node belongs to cluster {current:032x}, not {other:032x}")]
pub struct ClusterIdDiffers {
    /// The id that is set.
    pub current: u128,
    /// The id that was to be set.
    pub other: u128,
}

impl Identity {
    /// Creates an identity that has these secrets alone, the newest first.
    #[cfg(test)]
    pub(crate) fn new(
        node_id: u64,
        cluster_id: Option<u128>,
        secrets: &[impl AsRef<[u8]>],
    ) -> Self {
        Self::with_credentials(node_id, cluster_id, PeerCredentials::of_secrets(secrets))
    }

    /// Creates the identity of this process.
    pub fn with_credentials(
        node_id: u64,
        cluster_id: Option<u128>,
        credentials: PeerCredentials,
    ) -> Self {
        Self {
            node_id,
            cluster_id: cluster_id.map_or_else(OnceLock::new, OnceLock::from),
            credentials,
            incarnations: Mutex::new(Arc::new(KnownIncarnations::new(node_id))),
            // `starting` clears this, for a node whose peers have yet to confirm its data.
            takes_part: watch::Sender::new(true),
            written: WrittenVersion::default(),
            announced: Announced::default(),
            outdated: watch::Sender::new(BTreeMap::new()),
        }
    }

    /// Sets the format version that this node writes.
    pub(crate) fn writing(self, written: WrittenVersion) -> Self {
        Self { written, ..self }
    }

    /// Marks the node as starting. It takes no part in Raft until its peers have confirmed that its
    /// data is current.
    pub(crate) fn starting(self, incarnations: KnownIncarnations) -> Self {
        self.set_incarnations(incarnations);
        self.set_takes_part(false);
        self
    }

    /// Returns this node's id.
    pub fn node_id(&self) -> u64 {
        self.node_id
    }

    /// Returns the cluster that this node belongs to, if any yet.
    pub fn cluster_id(&self) -> Option<u128> {
        self.cluster_id.get().copied()
    }

    /// Joins a cluster, from the next handshake on. Setting the same id again changes nothing.
    pub fn set_cluster_id(&self, id: u128) -> Result<(), ClusterIdDiffers> {
        let current = *self.cluster_id.get_or_init(|| id);
        if current == id {
            Ok(())
        } else {
            Err(ClusterIdDiffers { current, other: id })
        }
    }

    /// Returns the incarnations that this node knows, its own included.
    pub(crate) fn incarnations(&self) -> Arc<KnownIncarnations> {
        let incarnations = self.incarnations.lock();
        Arc::clone(&incarnations.unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the incarnations that this node knows. The caller must have stored them on disk
    /// first, because handshakes announce this node's incarnation. If a crash undid one that peers
    /// had seen, they would take this node for an old copy.
    pub(crate) fn set_incarnations(&self, incarnations: KnownIncarnations) {
        let mut current = self
            .incarnations
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *current = Arc::new(incarnations);
    }

    /// Returns true if this node may vote, acknowledge entries and stand for election. That is so
    /// once its peers have confirmed that its data is not an old copy. Until then it only sends and
    /// answers control requests, which are outside of Raft; see
    /// [`incarnation`](crate::incarnation).
    pub(crate) fn takes_part(&self) -> bool {
        *self.takes_part.borrow()
    }

    /// Waits until this node may take part in Raft.
    pub(crate) async fn taking_part(&self) {
        let mut takes_part = self.takes_part.subscribe();
        let waited = takes_part.wait_for(|takes_part| *takes_part).await;
        waited.expect("the sender is borrowed here");
    }

    /// Allows or forbids this node to take part in Raft.
    pub(crate) fn set_takes_part(&self, takes_part: bool) {
        self.takes_part.send_replace(takes_part);
    }

    /// Returns the format versions that this node announces.
    pub(crate) fn versions(&self) -> Versions {
        Versions {
            writes: self.written.get(),
            reads: VERSION_MAX,
        }
    }

    /// Records the format versions that node `id` has announced.
    pub(super) fn note_versions(&self, id: u64, versions: Versions) {
        self.announced.note(id, versions);
    }

    /// Returns the highest format version that node `id` reads, if known.
    pub(crate) fn version_read_by(&self, id: u64) -> Option<u8> {
        if id == self.node_id {
            Some(VERSION_MAX)
        } else {
            self.announced.of(id)
        }
    }

    /// Records that this build is too old for the peer at `address`. The peer writes the format
    /// version `written`, which this build cannot read, and so refuses its connections. `None`
    /// clears that record.
    pub(super) fn set_outdated(&self, address: &str, written: Option<u8>) {
        // The closure returns true if the map has changed, which wakes its receivers. A full map
        // ignores further reports.
        self.outdated.send_if_modified(|outdated| match written {
            Some(version) if outdated.len() < ADDRESSES_MAX => {
                outdated.insert(address.to_owned(), version) != written
            }
            Some(_) => false,
            None => outdated.remove(address).is_some(),
        });
    }

    /// Returns the addresses of the peers that refuse this build as too old, with the version that
    /// each writes.
    pub(crate) fn outdated(&self) -> watch::Receiver<BTreeMap<String, u8>> {
        self.outdated.subscribe()
    }

    /// Returns the credentials of this node.
    pub(super) fn credentials(&self) -> &PeerCredentials {
        &self.credentials
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The secrets stay out of logs.
        f.debug_struct("Identity")
            .field("node_id", &self.node_id)
            .field("cluster_id", &self.cluster_id())
            .finish_non_exhaustive()
    }
}

/// The identity of an authenticated peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// Its node id, proved by the handshake.
    pub node_id: u64,
    /// Its cluster id, or `None` while it belongs to no cluster.
    pub cluster_id: Option<u128>,
    /// The address that it connected from. The port is an ephemeral one.
    pub address: SocketAddr,
}
