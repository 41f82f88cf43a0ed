//! Servers and nodes for the tests. A node has a real Raft, a log in state, and a state machine
//! that only stores what it gets.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotOf, StoredMembershipOf};
use openraft::vote::RaftLeaderId;
use openraft::{Config, EntryPayload, OptionalSend, Raft, RaftSnapshotBuilder};
use storage::memory::LogStore;
use testkit::wait::until;
use tokio::sync::{mpsc, watch};

use crate::transport::{
    Identity, LeaderStreamEnded, PeerHandler, PeerIdentity, PeerNetwork, PeerServer,
};
use crate::type_config::{LogEntry, LogId, Payload, Peer, SnapshotMeta, TypeConfig, Vote};

pub(super) const CLUSTER: u128 = 0xC1;
pub(super) const SECRET: &[u8] = b"a secret of the tests";

/// Longer than anything that a test waits for may take.
pub(super) const SOON: Duration = Duration::from_secs(20);

/// Waits until the condition holds.
pub(super) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    until(what, SOON, || holds().then_some(())).await;
}

/// The state of a [`TestStateMachine`].
#[derive(Debug, Default)]
pub(super) struct TestState {
    pub(super) payloads: Vec<Bytes>,
    pub(super) snapshot: Bytes,
    pub(super) last_applied: Option<LogId>,
    membership: StoredMembershipOf<TypeConfig>,
}

/// Stores payloads in order. The test sets the content of its snapshot.
#[derive(Clone, Debug, Default)]
pub(super) struct TestStateMachine(Arc<Mutex<TestState>>);

impl TestStateMachine {
    pub(super) fn lock(&self) -> MutexGuard<'_, TestState> {
        self.0.lock().unwrap()
    }

    fn snapshot(&self) -> SnapshotOf<TypeConfig, Bytes> {
        let state = self.lock();
        SnapshotOf::<TypeConfig, Bytes> {
            meta: SnapshotMeta {
                last_log_id: state.last_applied,
                last_membership: state.membership.clone(),
            },
            snapshot: state.snapshot.clone(),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for TestStateMachine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, Bytes>> {
        Ok(self.snapshot())
    }
}

impl RaftStateMachine<TypeConfig> for TestStateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = TestStateMachine;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogId>, StoredMembershipOf<TypeConfig>)> {
        let state = self.lock();
        Ok((state.last_applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let mut state = self.lock();
            state.last_applied = Some(entry.log_id());
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(payload) => state.payloads.push(payload.0),
                EntryPayload::Membership(members) => {
                    state.membership =
                        StoredMembershipOf::<TypeConfig>::new(Some(entry.log_id), members);
                }
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> TestStateMachine {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        let mut state = self.lock();
        state.snapshot = snapshot;
        state.last_applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, Bytes>>> {
        Ok(Some(self.snapshot()))
    }
}

/// Answers a control request with the peer's id and the request.
#[derive(Debug)]
pub(super) struct EchoHandler {
    pub(super) admits_votes: AtomicBool,
    pub(super) admits_entries: AtomicBool,
    pub(super) disk_hangs: watch::Sender<bool>,
}

impl PeerHandler for EchoHandler {
    fn accept_tunnel(&self, _: crate::transport::Tunnel) {}

    fn answer_control(&self, from: PeerIdentity, request: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        let mut answer = from.node_id.to_be_bytes().to_vec();
        answer.extend_from_slice(&request);
        std::future::ready(answer).boxed()
    }

    fn peer_addresses(&self, _: u64) -> Option<Vec<String>> {
        Some(vec!["127.0.0.1:1".to_owned()])
    }

    fn admits_entries(&self, _bytes: usize) -> bool {
        self.admits_entries.load(Ordering::SeqCst)
    }

    fn until_disk_works(&self) -> BoxFuture<'static, ()> {
        let mut hangs = self.disk_hangs.subscribe();
        async move { drop(hangs.wait_for(|hangs| !hangs).await) }.boxed()
    }

    fn admits_vote(&self) -> bool {
        self.admits_votes.load(Ordering::SeqCst)
    }
}

/// A server without Raft.
pub(super) struct TestServer {
    pub(super) peer_server: PeerServer<TestStateMachine>,
    pub(super) ended: mpsc::Receiver<LeaderStreamEnded>,
    pub(super) handler: Arc<EchoHandler>,
    pub(super) address: String,
}

pub(super) fn identity(id: u64) -> Arc<Identity> {
    Arc::new(Identity::new(id, Some(CLUSTER), &[SECRET]))
}

/// Starts a server on a free port.
pub(super) fn server(identity: &Arc<Identity>) -> TestServer {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let handler = Arc::new(EchoHandler {
        admits_votes: AtomicBool::new(true),
        admits_entries: AtomicBool::new(true),
        disk_hangs: watch::Sender::new(false),
    });
    let started = PeerServer::start(
        listener,
        Default::default(),
        identity.clone(),
        handler.clone(),
    );
    let (peer_server, ended) = started.unwrap();
    TestServer {
        peer_server,
        ended,
        handler,
        address,
    }
}

/// A node with Raft.
pub(super) struct TestNode {
    pub(super) id: u64,
    pub(super) raft: Raft<TypeConfig, TestStateMachine>,
    pub(super) network: PeerNetwork,
    pub(super) state_machine: TestStateMachine,
    pub(super) log: LogStore<TypeConfig>,
    pub(super) server: TestServer,
}

impl TestNode {
    pub(super) fn address(&self) -> &str {
        &self.server.address
    }

    /// Returns the vote that this node has given or follows.
    pub(super) async fn vote(&self) -> Vote {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        vote.unwrap()
    }

    pub(super) fn peer(&self) -> Peer {
        Peer {
            client: String::new(),
            raft: self.address().to_owned(),
        }
    }

    /// Stops everything and closes its sockets.
    pub(super) async fn stop(&self) {
        self.server.peer_server.shutdown().await;
        self.raft.shutdown().await.unwrap();
        self.network.close();
    }
}

/// Starts a node. With `elects`, it may begin an election by itself.
pub(super) async fn node(id: u64, elects: bool) -> TestNode {
    let identity = identity(id);
    let server = server(&identity);
    let config = Config {
        heartbeat_interval: 100,
        election_timeout_min: 500,
        election_timeout_max: 1000,
        enable_elect: elects,
        enable_pre_vote: Some(true),
        replication_lag_threshold: 50,
        max_in_snapshot_log_to_keep: 0,
        ..Config::default()
    };
    let network = PeerNetwork::new(identity);
    let state_machine = TestStateMachine::default();
    let (config, log) = (Arc::new(config.validate().unwrap()), LogStore::new());
    let raft = Raft::new(
        id,
        config,
        network.clone(),
        log.clone(),
        state_machine.clone(),
    )
    .await
    .unwrap();
    server.peer_server.serve_raft(raft.clone());
    TestNode {
        id,
        raft,
        network,
        state_machine,
        log,
        server,
    }
}

/// Starts a cluster of three nodes and waits for its leader.
pub(super) async fn three_nodes() -> Vec<TestNode> {
    let nodes = vec![
        node(1, true).await,
        node(2, true).await,
        node(3, true).await,
    ];
    let members: BTreeMap<u64, Peer> = nodes.iter().map(|node| (node.id, node.peer())).collect();
    nodes[0].raft.initialize(members).await.unwrap();
    eventually("a leader", || {
        nodes.iter().any(|node| node.raft.is_leader())
    })
    .await;
    nodes
}

/// Returns the vote of a leader in term 3.
pub(super) fn leader_vote(leader: u64) -> Vote {
    Vote::new_committed(3, leader)
}

pub(super) fn log_id(leader: u64, index: u64) -> LogId {
    LogId::new(leader_vote(leader).leader_id.to_committed(), index)
}

pub(super) fn entry(leader: u64, index: u64, payload: impl Into<Bytes>) -> LogEntry {
    let payload = EntryPayload::Normal(Payload(payload.into()));
    LogEntry {
        log_id: log_id(leader, index),
        payload,
    }
}
