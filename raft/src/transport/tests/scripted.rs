//! A scripted leader and a scripted follower, each for testing against a real peer.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use openraft::RaftNetworkFactory;
use openraft::network::{NetStreamAppend, RPCOption};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use serde::Serialize;
use tokio::net::{TcpListener, TcpStream};

use super::nodes::{SOON, entry, identity, leader_vote, log_id};
use crate::transport::connection::Connection;
use crate::transport::error::RpcError;
use crate::transport::handshake::{self, ConnectionKind};
use crate::transport::messages::{self, Answer, MessageKind};
use crate::transport::raft_messages::AppendAnswer;
use crate::transport::{PeerClient, PeerNetwork};
use crate::type_config::{Peer, TypeConfig};

pub(super) const LEADER: u64 = 1;
pub(super) const FOLLOWER: u64 = 2;

/// Longer than any answer takes.
pub(super) fn patient() -> RPCOption {
    RPCOption::new(Duration::from_secs(4))
}

/// Runs both sides to their end.
pub(super) async fn join<A, B>(one: impl Future<Output = A>, other: impl Future<Output = B>) {
    let both = async { tokio::join!(one, other) };
    let joined = tokio::time::timeout(SOON, both).await;
    assert!(joined.is_ok(), "one side waits for the other");
}

/// A leader without Raft. The test makes its requests.
pub(super) struct ScriptedLeader {
    pub(super) network: PeerNetwork,
}

impl ScriptedLeader {
    pub(super) fn new() -> Self {
        Self {
            network: PeerNetwork::new(identity(LEADER)),
        }
    }

    /// Creates the client for replication or for one election.
    pub(super) async fn client(&self, address: &str) -> PeerClient {
        let mut network = self.network.clone();
        network.new_client(FOLLOWER, &peer(address)).await
    }

    pub(super) async fn heartbeat_client(&self, address: &str) -> PeerClient {
        let mut network = self.network.clone();
        network.new_heartbeat_client(FOLLOWER, &peer(address)).await
    }

    pub(super) async fn snapshot_client(&self, address: &str) -> PeerClient {
        let mut network = self.network.clone();
        network.new_snapshot_client(FOLLOWER, &peer(address)).await
    }

    /// Opens a connection on which the test sends frames itself.
    pub(super) async fn dial(&self, address: &str, kind: ConnectionKind) -> Connection {
        let dialer = self.network.dialer();
        let dialled = dialer.dial(address, kind, Some(FOLLOWER)).await;
        dialled.expect("the follower accepts")
    }
}

fn peer(address: &str) -> Peer {
    Peer {
        client: String::new(),
        raft: address.to_owned(),
    }
}

/// Returns the request for the entry at `index`, behind the one before it.
pub(super) fn append(index: u64) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: leader_vote(LEADER),
        prev_log_id: index.checked_sub(1).map(|prev| log_id(LEADER, prev)),
        entries: vec![entry(LEADER, index, index.to_be_bytes().to_vec())],
        leader_commit: index.checked_sub(1).map(|prev| log_id(LEADER, prev)),
    }
}

/// Sends the requests as one stream, and returns all answers.
pub(super) async fn append_all(
    client: &mut PeerClient,
    requests: impl IntoIterator<Item = AppendEntriesRequest<TypeConfig>>,
) -> Vec<Result<AppendResult<TypeConfig>, RpcError>> {
    let requests: Vec<_> = requests.into_iter().collect();
    let answers = client
        .stream_append(stream::iter(requests), patient())
        .await;
    answers.expect("the follower accepts").collect().await
}

/// Sends one heartbeat the way openraft does: it reads the answer, and then the end of the stream.
pub(super) async fn heartbeat(
    client: &mut PeerClient,
    time_limit: Duration,
) -> Result<(), RpcError> {
    let request = AppendEntriesRequest {
        entries: vec![],
        prev_log_id: None,
        ..append(0)
    };
    let mut answers = client
        .stream_append(stream::iter([request]), RPCOption::new(time_limit))
        .await?;
    let answer = answers.next().await.expect("an answer or an error")?;
    assert_eq!(answer, Ok(None));
    assert!(
        answers.next().await.is_none(),
        "the stream lingers after its last answer"
    );
    Ok(())
}

/// A follower without Raft. It runs the handshake and then answers as the test says.
pub(super) struct ScriptedFollower {
    listener: TcpListener,
    pub(super) address: String,
}

impl ScriptedFollower {
    pub(super) async fn start() -> Self {
        Self::start_at("127.0.0.1:0").await
    }

    pub(super) async fn start_at(address: &str) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        Self { listener, address }
    }

    /// Accepts a connection without a handshake.
    pub(super) async fn accept_socket(&self) -> TcpStream {
        self.listener.accept().await.unwrap().0
    }

    pub(super) async fn accept(&self) -> ScriptedConnection {
        ScriptedConnection::authenticate(self.accept_socket().await).await
    }
}

/// A connection that a [`ScriptedFollower`] has accepted.
pub(super) struct ScriptedConnection(pub(super) Connection);

impl ScriptedConnection {
    /// Runs the follower's side of the handshake.
    pub(super) async fn authenticate(socket: TcpStream) -> Self {
        let mut connection = Connection::accepted(socket.into(), None).await.unwrap();
        handshake::accept(&mut connection, &identity(FOLLOWER), || true, |_| Ok(()))
            .await
            .unwrap();
        Self(connection)
    }

    /// Reads one request.
    pub(super) async fn receive(&mut self) -> Bytes {
        self.0.expect_frame().await.unwrap()
    }

    pub(super) async fn answer<T: Serialize>(&mut self, kind: MessageKind, response: T) {
        let answer: Answer<T> = Ok(response);
        self.0
            .send(|out| messages::encode(kind, &answer, out))
            .await
            .unwrap();
    }

    pub(super) async fn answer_append(&mut self, response: AppendAnswer) {
        self.answer(MessageKind::Append, response).await;
    }
}
