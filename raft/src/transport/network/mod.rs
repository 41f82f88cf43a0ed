//! The outgoing connections of openraft.
//!
//! openraft asks [`PeerNetwork`] for a [`PeerClient`] for each of its tasks, such as the
//! replication to one follower. A client sends append requests as an
//! [`AppendStream`](append_stream::AppendStream), which has many of them in flight.
//!
//! The network copes with the following faults.
//!
//! *A peer that is down, or a different node at its address.* A failed dial is reported as
//! `Unreachable`, so openraft backs off. The pause is 20 to 100 ms, far less than openraft's
//! default of up to a second.
//!
//! *A large transfer that would delay a heartbeat.* Heartbeats, replication and snapshots each have
//! their own connection.
//!
//! *A slow disk that looks like a dead peer.* A heartbeat does not wait for the disk, and times out
//! after the limit that openraft passes (`soft_ttl`). An append gets more time while heartbeats
//! show that the peer is alive ([`answer_timeout`]). A vote request gets [`SLOW_ANSWER_MAX`],
//! because a late vote still counts for as long as the election lasts.
//!
//! *A lagging follower that keeps the log from being purged,* because openraft is still sending it
//! those entries. [`PeerNetwork::stop_sending_up_to`] ends such streams.
//!
//! *A leader that has lost its quorum, but still reaches some followers.* After each heartbeat a
//! follower refuses to vote for a time, called its *lease*, which has nothing to do with the leases
//! of locks. So this leader could keep the others from electing one that can serve.
//! [`PeerNetwork::keep_quiet`] pauses its requests.

mod answer_timeout;
mod append_stream;
mod commit_delay;
mod connection_pool;
mod metrics;
mod peer_client;
mod progress;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftNetworkFactory;
use openraft::network::{NetTransferLeader as _, RPCOption};
use openraft::raft::TransferLeaderRequest;
use tokio::sync::watch;

use super::dialer::Dialer;
use super::handshake::ConnectionKind;
use super::identity::Identity;
use crate::type_config::{Peer, TypeConfig, Vote};
use connection_pool::ConnectionPool;
use peer_client::SharedState;
use progress::ReplicationProgress;

pub(crate) use answer_timeout::SLOW_ANSWER_MAX;
pub use metrics::PeerMetrics;
pub use peer_client::PeerClient;

/// Creates the clients for openraft's replication, heartbeats and elections.
#[derive(Clone, Debug)]
pub struct PeerNetwork(Arc<SharedState>);

/// A guard that suppresses a leader's requests until it is dropped.
pub(crate) struct Quiet<'a>(&'a ReplicationProgress);

impl Drop for Quiet<'_> {
    fn drop(&mut self) {
        self.0.set_quiet(None);
    }
}

impl PeerNetwork {
    /// Creates a network that authenticates as `identity`.
    pub fn new(identity: Arc<Identity>) -> Self {
        Self(Arc::new(SharedState {
            dialer: Dialer::new(identity),
            pool: ConnectionPool::default(),
            progress: ReplicationProgress::new(),
            metrics: Arc::default(),
        }))
    }

    /// Returns the followers that lost entries which they had acknowledged to this node.
    pub(crate) fn followers_with_lost_entries(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.0.progress.with_lost_entries()
    }

    /// Stops sending log entries up to `index`. A stream that needs one of them ends with an error.
    /// openraft can then carry out a pending purge, and sends a snapshot instead.
    pub fn stop_sending_up_to(&self, index: u64) {
        self.0.progress.stop_sending_up_to(index);
    }

    /// Until the returned guard is dropped, fails all heartbeats, appends and new snapshots of
    /// `term` before they are sent. Connections for heartbeats and appends are still opened, so
    /// they are ready when the guard is dropped.
    pub(crate) fn keep_quiet(&self, term: u64) -> Quiet<'_> {
        self.0.progress.set_quiet(Some(term));
        Quiet(&self.0.progress)
    }

    /// Tells the follower `id` that this node no longer leads under `vote`, so that it may vote for
    /// another node at once. Errors are ignored, because the follower's lease soon expires by
    /// itself.
    pub(crate) async fn end_lease(&self, id: u64, peer: &Peer, vote: Vote, limit: Duration) {
        // openraft has no message for this, but a leadership transfer also ends the lease. So send
        // a transfer that names this node as its own successor, so that no follower starts a
        // campaign because of the message.
        let request = TransferLeaderRequest::new(vote, vote.leader_id().voted_for, None);
        let mut client = self.client(id, peer, ConnectionKind::Raft);
        let _ = client.transfer_leader(request, RPCOption::new(limit)).await;
    }

    /// Returns the dialer, for requests that openraft does not make.
    pub fn dialer(&self) -> &Dialer {
        &self.0.dialer
    }

    /// Returns the metrics of all connections.
    pub fn metrics(&self) -> Arc<PeerMetrics> {
        Arc::clone(&self.0.metrics)
    }

    /// Closes every idle connection, and from now on each one that openraft's tasks return.
    pub fn close(&self) {
        self.0.pool.close();
    }

    fn client(&self, node_id: u64, peer: &Peer, kind: ConnectionKind) -> PeerClient {
        let (shared, address) = (Arc::clone(&self.0), peer.raft.clone());
        PeerClient::new(shared, node_id, address, kind)
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        self.client(target, node, ConnectionKind::Raft)
            .for_entries()
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        self.client(target, node, ConnectionKind::Raft)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        self.client(target, node, ConnectionKind::Snapshot)
    }
}
