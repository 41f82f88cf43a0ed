//! The state that the tasks of one running node share.

use std::future::ready;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use engine::lock_table::TokenFloor;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Mutex, mpsc, watch};

use super::bootstrap_requests::BootstrapRequests;
use super::durable_values::DurableValues;
use super::leadership_record::LeadershipRecord;
use super::new_hosts::NewHosts;
use super::notices::Notices;
use super::replacement_limit::ReplacementLimit;
use super::stall::Stall;
use crate::node::config::Bootstrap;
use crate::node::peers::contact::{RaftMetrics, check_quorum};
use crate::node::peers::control::{Answer, Identity, KnownLeader, RelayedRequest, Request};
use crate::node::peers::survey;
use crate::state_machine::{RaftHandle, StateHashes};
use crate::transport::{self, Dialer};
use crate::type_config::Peer;

/// One running node, as its own tasks see it.
pub(crate) struct NodeContext {
    pub(crate) id: u64,
    /// This node's addresses.
    pub(crate) own: Peer,
    /// `CLUSTER_PEERS`, this node included.
    pub(crate) peers: Vec<Peer>,
    /// `peers` in the canonical form that nodes compare.
    pub(crate) initial_members: String,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) bootstrap_requests: BootstrapRequests,
    pub(crate) token_floor: TokenFloor,
    pub(crate) election_timeout: Duration,
    pub(crate) values: DurableValues,
    pub(crate) identity: Arc<transport::Identity>,
    pub(crate) dialer: Dialer,
    pub(crate) raft: RaftHandle,
    /// See [`role_changes`](super::role_changes).
    pub(crate) role_changes: watch::Receiver<()>,
    pub(crate) hashes: Arc<StateHashes>,
    pub(crate) leadership: Arc<LeadershipRecord>,
    pub(crate) notices: Notices,
    pub(crate) new_hosts: NewHosts,
    /// The queue of operators' requests from other nodes, once the node's owner reads it.
    pub(crate) relayed: OnceLock<mpsc::Sender<RelayedRequest>>,
    /// The queue of tunnels from other nodes, once the node's owner reads it.
    pub(crate) tunnels: OnceLock<mpsc::Sender<transport::Tunnel>>,
    pub(crate) replacement_limit: std::sync::Mutex<ReplacementLimit>,
    pub(crate) log_metrics: Arc<storage::LogMetrics>,
    pub(crate) reserve: Arc<storage::DiskReserve>,
    /// The work that has waited longest without progress, as of the newest sample.
    pub(crate) stall: watch::Sender<Option<Stall>>,
    /// True while this follower is behind and makes no progress.
    pub(crate) is_stuck: Arc<AtomicBool>,
    /// Held while a membership change that this node began is under way.
    pub(crate) membership_change: Arc<Mutex<()>>,
}

impl NodeContext {
    /// Returns the leader as this node knows it now.
    pub(crate) fn known_leader(&self) -> KnownLeader {
        let leads = self.read_metrics(|metrics| check_quorum(metrics, self.election_timeout));
        match &self.leadership.status().borrow().leader {
            _ if leads.is_some() => KnownLeader::Own,
            Some(leader) if leader.id != self.id => KnownLeader::Other,
            _ => KnownLeader::None,
        }
    }

    /// Reads something from openraft's newest metrics.
    pub(crate) fn read_metrics<T>(&self, read: impl FnOnce(&RaftMetrics) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// Sends one control request. `None` if no readable answer comes in time.
    pub(crate) async fn ask(&self, address: &str, request: &Request) -> Option<Answer> {
        survey::ask(&self.dialer, address, request).await
    }

    /// Returns the nodes of `CLUSTER_PEERS` other than this one.
    pub(crate) fn other_peers(&self) -> Vec<&Peer> {
        self.peers
            .iter()
            .filter(|peer| **peer != self.own)
            .collect()
    }

    /// Returns the time until the quarantine ends; `None` when Raft has stopped.
    pub(crate) async fn quarantine_left(&self) -> Option<Duration> {
        let left = self
            .raft
            .with_state_machine(|machine| Box::pin(ready(machine.quarantine_left())));
        left.await.ok()
    }

    /// Asks which node listens at a peer address.
    pub(crate) async fn identity_at(&self, address: &str) -> Option<Identity> {
        self.try_identity_at(address).await.ok()
    }

    /// As [`identity_at`](Self::identity_at), with the cause of a failure.
    pub(crate) async fn try_identity_at(
        &self,
        address: &str,
    ) -> Result<Identity, transport::Error> {
        match survey::try_ask(&self.dialer, address, &Request::WhoAreYou).await? {
            Answer::Identity(identity) => Ok(identity),
            _ => Err(transport::Error::Malformed("not an identity")),
        }
    }
}
