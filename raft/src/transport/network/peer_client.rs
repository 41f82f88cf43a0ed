//! The client through which one of openraft's tasks calls one peer.
//!
//! Each client belongs to one task: the replication to a peer, the heartbeats to it, a snapshot for
//! it, or the vote request of one election. The client dials when it first needs a connection, and
//! then keeps it. It copes with these faults:
//!
//! - *A dial that takes longer than a heartbeat.* A call waits for the dial only until its own
//!   timeout. The dial continues, and the next call uses its connection. Otherwise no connection
//!   would ever be made where a name lookup takes longer than a heartbeat.
//! - *A dial that takes longer than an election*, or leaves too little time for the reply. Each
//!   election has new clients. If each had to dial again, no leader could be elected on busy or
//!   distant machines. So a new connection that comes too late goes into the [`ConnectionPool`],
//!   where the next election finds it.
//! - *A connection from before a partition,* on which TCP may not retransmit for a long time. If a
//!   vote or a transfer times out on a connection that was not newly dialled, that connection is
//!   closed.
//! - *A pre-vote without a reply.* It is reported as an error, and never counts as granted.
//!   Otherwise a node that is cut off could start elections.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use serde::Serialize;
use serde::de::DeserializeOwned;
use support::task::boxed;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::answer_timeout::{AnswerTimeout, SLOW_ANSWER_MAX};
use super::append_stream::AppendStream;
use super::commit_delay::CommitDelay;
use super::connection_pool::{ConnectionPool, PooledConnection};
use super::metrics::PeerMetrics;
use super::progress::ReplicationProgress;
use crate::transport::connection::Connection;
use crate::transport::dialer::Dialer;
use crate::transport::error::{Error, RpcError};
use crate::transport::handshake::ConnectionKind;
use crate::transport::messages::{self, MessageKind};
use crate::transport::raft_messages::{Candidacy, Transfer, TransferAnswer, VoteAnswer};
use crate::transport::{promises, snapshot};
use crate::type_config::{TypeConfig, Vote};

/// Pauses between attempts to reach a peer, in milliseconds; the last one repeats.
const BACKOFF_MS: [u64; 4] = [20, 40, 80, 100];

/// The state that all clients of this node share.
#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) dialer: Dialer,
    pub(super) pool: ConnectionPool,
    pub(super) progress: ReplicationProgress,
    pub(super) metrics: Arc<PeerMetrics>,
}

/// Calls one peer for one task of openraft.
#[derive(Debug)]
pub struct PeerClient {
    shared: Arc<SharedState>,
    node_id: u64,
    address: String,
    kind: ConnectionKind,
    /// True if its append requests carry entries, so that their answers wait for a disk.
    is_for_entries: bool,
    /// The client's connection, while no call is using it.
    connection: Option<PooledConnection>,
    /// A dial that an earlier call started, and did not wait for to the end.
    dial: Option<RunningDial>,
}

/// The result of a dial that continues in the background between calls.
type RunningDial = oneshot::Receiver<Result<Connection, Error>>;

impl PeerClient {
    pub(super) fn new(
        shared: Arc<SharedState>,
        node_id: u64,
        address: String,
        kind: ConnectionKind,
    ) -> Self {
        Self {
            shared,
            node_id,
            address,
            kind,
            is_for_entries: false,
            connection: None,
            dial: None,
        }
    }

    /// Marks the client as one that replicates entries. A follower syncs those before it replies,
    /// so the replies get a longer timeout.
    pub(super) fn for_entries(mut self) -> Self {
        self.is_for_entries = true;
        self
    }

    /// Returns a connection for the next request, at the latest after `time_limit`.
    async fn connect(&mut self, time_limit: Duration) -> Result<PooledConnection, Error> {
        match self.idle_connection() {
            Some(connection) => Ok(connection),
            None => {
                self.new_connection(time_limit, Instant::now() + time_limit)
                    .await
            }
        }
    }

    /// Returns a connection that is open already: this client's own, or one from the pool.
    fn idle_connection(&mut self) -> Option<PooledConnection> {
        let own = self.connection.take().filter(PooledConnection::is_usable);
        own.or_else(|| {
            // The pool holds only connections of the kind `Raft`, and none for snapshots.
            let is_pooled = self.kind == ConnectionKind::Raft;
            is_pooled.then(|| self.shared.pool.take(self.node_id, &self.address))?
        })
    }

    /// Waits for a new connection until `deadline`. `time_limit` is the caller's whole timeout, and
    /// serves only for the error message.
    async fn new_connection(
        &mut self,
        time_limit: Duration,
        deadline: Instant,
    ) -> Result<PooledConnection, Error> {
        // Keep the dial in `self` while waiting, so that it survives if this call is cancelled.
        let dial = self.dial.take().unwrap_or_else(|| self.start_dial());
        let dial = self.dial.insert(dial);
        let Ok(dialled) = timeout_at(deadline, dial).await else {
            return Err(Error::Timeout(time_limit));
        };
        self.dial = None;
        let connection = dialled
            .map_err(|_| Error::unexpected_end("the connection attempt was cancelled"))
            .flatten();
        if connection.is_err() {
            self.shared.metrics.dials_failed.add_one();
        }
        Ok(PooledConnection::new(connection?))
    }

    /// Starts a dial in a task of its own.
    fn start_dial(&self) -> RunningDial {
        let (shared, address) = (Arc::clone(&self.shared), self.address.clone());
        let (kind, node_id) = (self.kind, self.node_id);
        let (result, dial) = oneshot::channel();
        tokio::spawn(boxed(async move {
            let dialled = shared.dialer.dial(&address, kind, Some(node_id)).await;
            // `send` fails and returns its value if the client has been dropped meanwhile. If the
            // dial succeeded, leave the connection in the pool for the next client.
            if let Err(Ok(connection)) = result.send(dialled)
                && kind == ConnectionKind::Raft
            {
                let connection = PooledConnection::new(connection);
                shared.pool.put(node_id, &address, connection);
            }
        }));
        dial
    }

    /// Sends one request and waits for its answer.
    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &mut self,
        kind: MessageKind,
        request: &Q,
        time_limit: Duration,
    ) -> Result<A, RpcError> {
        let deadline = Instant::now() + time_limit;
        // Take the connection out of `self`, so that it is closed if this call is cancelled
        // halfway.
        let mut taken = self.idle_connection();
        let is_new = taken.is_none();
        let asked = async {
            let taken = match &mut taken {
                Some(connection) => connection,
                None => taken.insert(self.new_connection(time_limit, deadline).await?),
            };
            taken
                .connection
                .send(|out| messages::encode(kind, request, out))
                .await?;
            // Replies come in order, so first skip those to *abandoned* requests: earlier ones on
            // this connection, whose senders stopped waiting.
            while taken.abandoned > 0 {
                taken.connection.expect_frame().await?;
                taken.abandoned -= 1;
            }
            let answer = taken.connection.expect_frame().await?;
            Ok(messages::decode_answer(kind, &answer))
        };
        // Three results are nested here: the timeout, the connection's I/O, and the peer's reply.
        // The connection in `taken` is closed at the end of this call, unless a branch stores it in
        // `self`.
        let answer = match timeout_at(deadline, asked).await {
            Ok(Ok(answer)) => {
                // A denial is a valid reply, so the connection still works.
                if matches!(answer, Ok(_) | Err(Error::Denied(_))) {
                    self.connection = taken;
                }
                answer
            }
            Ok(Err(error)) => Err(error),
            Err(_) => {
                // Keep a newly dialled connection, because the dial may have used up most of the
                // time. Its next user must skip the late reply. An older connection that times out
                // is probably dead, so close it.
                if let Some(mut connection) = taken.filter(|_| is_new) {
                    connection.abandoned += 1;
                    self.connection = Some(connection);
                }
                Err(Error::Timeout(time_limit))
            }
        };
        answer.map_err(|error| {
            self.shared.metrics.calls_failed.add_one();
            error.to_rpc_error()
        })
    }
}

impl Drop for PeerClient {
    fn drop(&mut self) {
        if self.kind == ConnectionKind::Raft
            && let Some(connection) = self.connection.take()
        {
            let pool = &self.shared.pool;
            pool.put(self.node_id, &self.address, connection);
        }
    }
}

impl NetBackoff<TypeConfig> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        let [.., longest] = BACKOFF_MS;
        let pauses = BACKOFF_MS.into_iter().chain(iter::repeat(longest));
        Some(Backoff::new(pauses.map(Duration::from_millis)))
    }
}

impl NetStreamAppend<TypeConfig> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // `soft_ttl` is the timeout that openraft suggests for one call.
            let time_limit = option.soft_ttl();
            let connection = self.connect(time_limit).await;
            let connection = connection.map_err(|error| error.to_rpc_error())?;
            let timeout = match self.is_for_entries {
                // openraft sets `hard_ttl` to the heartbeat interval, which `of_entries` needs.
                true => AnswerTimeout::of_entries(option.hard_ttl()),
                false => AnswerTimeout::fixed(time_limit),
            };
            let stream = AppendStream::new(
                self.node_id,
                connection,
                &mut self.connection,
                CommitDelay::new(input),
                timeout,
                &self.shared.progress,
                &self.shared.metrics,
            )
            .reading_log(self.is_for_entries);
            Ok(Box::pin(stream) as BoxStream<'s, _>)
        })
    }
}

impl NetVote<TypeConfig> for PeerClient {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        // In a simulation, check that this node's own vote is durable before it asks for others.
        promises::vote(&rpc.vote);
        let request = Candidacy::from(rpc);
        // The voter syncs its vote before it replies, so allow for a slow disk.
        let time_limit = option.soft_ttl().max(SLOW_ANSWER_MAX);
        let answer: VoteAnswer = self.ask(MessageKind::Vote, &request, time_limit).await?;
        Ok(answer.into())
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        // Unlike a vote, a pre-vote stores nothing, so it needs no extra time for a sync.
        let (request, time_limit) = (Candidacy::from(rpc), option.soft_ttl());
        let answer: VoteAnswer = self.ask(MessageKind::PreVote, &request, time_limit).await?;
        Ok(answer.into())
    }
}

impl NetTransferLeader<TypeConfig> for PeerClient {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let (kind, request) = (MessageKind::TransferLeader, Transfer::from(req));
        let answer: TransferAnswer = self.ask(kind, &request, option.soft_ttl()).await?;
        Ok(answer.into())
    }
}

impl NetSnapshot<TypeConfig> for PeerClient {
    type SnapshotData = Bytes;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let shared = Arc::clone(&self.shared);
        // A leader that has lost its quorum pauses its requests, so that its followers can vote.
        if shared.progress.is_quiet(vote.leader_id.term) {
            return Err(Error::Quiet.to_rpc_error().into());
        }
        let sent = async {
            let mut connection = self.connect(option.soft_ttl()).await?;
            let response = snapshot::send(&mut connection.connection, vote, &snapshot).await?;
            // The same vote in the reply means that the follower accepted the snapshot.
            if response.vote == vote
                && let Some(last) = snapshot.meta.last_log_id
            {
                let term = vote.leader_id.term;
                shared
                    .progress
                    .acknowledge(self.node_id, term, Some(last.index));
            }
            self.connection = Some(connection);
            Ok(response)
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sent => sent.map_err(|error: Error| {
                shared.metrics.calls_failed.add_one();
                StreamingError::from(error.to_rpc_error())
            }),
        }
    }
}
