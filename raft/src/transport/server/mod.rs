//! The incoming connections: accepts them, runs the handshake, and serves each kind.
//!
//! Faults answered:
//!
//! - *Floods of connections.* A connection that has not authenticated lives for at most
//!   [`HANDSHAKE_TIMEOUT`]. The number of such connections has a bound of its own, so no flood ends
//!   an authenticated connection of a peer. Nor does it keep a new one of a peer out, which an
//!   election needs: silent connections are evicted, and members' addresses come first
//!   ([`admission`](support::admission)). A dialer that gets no slot is told so.
//! - *No more file descriptors*: see [`accept`](support::accept).
//! - *Garbage*: the connection is closed, and the log gets at most a line a second about it.
//! - *Shutdown*: the listener and every socket are closed at once, so that peers notice at once.

mod leader_streams;
mod raft_connection;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::Raft;
use openraft::storage::RaftStateMachine;
use support::accept::Acceptor;
use support::admission::{ConnectionSlot, ConnectionSlots, Eviction, SlotLimits};
use support::log_limiter::LogLimiter;
use support::net::{BoundPort, TcpListener, TcpStream};
use support::task::boxed;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::connection::Connection;
use super::control::{self, PeerHandler};
use super::error::{Error, Refusal};
use super::handshake::{self, AuthenticatedDialer, ConnectionKind};
use super::identity::{Identity, PeerIdentity};
use super::snapshot;
use super::tls::{self, TlsMode};
use super::tunnel::Tunnel;
use crate::type_config::{TypeConfig, Vote};
use leader_streams::LeaderStreams;
use raft_connection::RaftConnection;

pub use leader_streams::LeaderStreamEnded;

/// Time limit from the accept to the end of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Slots for connections in their handshake that authenticated ones can't take.
const HANDSHAKES_MIN: usize = 128;

/// How long a handshake keeps its slot although others ask for it. Peers that are up need a few
/// milliseconds; this allows for busy ones.
const HANDSHAKE_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// Most connections without a slot that are told so at the same time. More are closed without a
/// word.
const TURNED_AWAY_MAX: usize = 32;

/// Most authenticated connections. Each peer needs about four.
const AUTHENTICATED_MAX: usize = 192;

/// Time after which a connection is closed on which nothing has arrived. The dialer opens another
/// one when it needs it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Accepts, authenticates and serves peers.
pub struct PeerServer<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    shared: Arc<Shared<SM>>,
    stop: watch::Sender<bool>,
    accepting: Mutex<Option<JoinHandle<()>>>,
    /// Closed when no connection is accepted any more.
    open: watch::Receiver<()>,
}

struct Shared<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    own: Arc<Identity>,
    handler: Arc<dyn PeerHandler>,
    raft: OnceLock<Raft<TypeConfig, SM>>,
    leader_streams: LeaderStreams,
    slots: ConnectionSlots,
    turned_away: Arc<Semaphore>,
    snapshots: snapshot::Reception,
    log: LogLimiter,
}

impl<SM> PeerServer<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    /// Starts to serve `listener` on the current tokio runtime. Only control requests are answered
    /// until [`serve_raft`](Self::serve_raft). The receiver gets the end of each leader's last
    /// append stream.
    pub fn start(
        listener: impl Into<BoundPort>,
        identity: Arc<Identity>,
        handler: Arc<dyn PeerHandler>,
    ) -> io::Result<(Self, mpsc::Receiver<LeaderStreamEnded>)> {
        let listener = listener.into().listen()?;
        let (leader_streams, ended) = LeaderStreams::new();
        let shared = Arc::new(Shared {
            own: identity,
            handler,
            raft: OnceLock::new(),
            leader_streams,
            slots: ConnectionSlots::new(SlotLimits {
                connections_max: HANDSHAKES_MIN + AUTHENTICATED_MAX,
                established_max: AUTHENTICATED_MAX,
                grace_period: HANDSHAKE_GRACE_PERIOD,
            }),
            turned_away: Arc::new(Semaphore::new(TURNED_AWAY_MAX)),
            snapshots: snapshot::Reception::new(),
            log: LogLimiter::default(),
        });
        let (stop, stopped) = watch::channel(false);
        let (opened, open) = watch::channel(());
        let accepting = shared.clone().accept(listener, stopped);
        let accepting = tokio::spawn(boxed(async move {
            let _opened = opened;
            accepting.await;
        }));
        Ok((
            Self {
                shared,
                stop,
                accepting: Mutex::new(Some(accepting)),
                open,
            },
            ended,
        ))
    }

    /// Serves `raft` to the peers from now on. Later calls change nothing.
    pub fn serve_raft(&self, raft: Raft<TypeConfig, SM>) {
        let _ = self.shared.raft.set(raft);
    }

    /// Returns true if the leader with this committed vote has an append stream open to this node.
    pub fn has_leader_stream(&self, vote: &Vote) -> bool {
        self.shared.leader_streams.has_open(vote)
    }

    /// Returns a number that grows while a snapshot arrives, or `None` while one is installed.
    pub(crate) fn snapshot_progress(&self) -> Option<u64> {
        self.shared.snapshots.progress()
    }

    /// Waits until no connection is accepted any more: after a shutdown, or by a defect.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<SM> {
        let mut open = self.open.clone();
        // Nothing is ever sent, so this ends when the sender is dropped.
        async move { while open.changed().await.is_ok() {} }
    }

    /// Returns the connection slots, in which members' addresses should be preferred.
    pub fn slots(&self) -> &ConnectionSlots {
        &self.shared.slots
    }

    /// Stops accepting and closes every connection; returns when all sockets are closed. Dropping
    /// the server does the same, without waiting.
    pub async fn shutdown(&self) {
        let _ = self.stop.send(true);
        let accepting = self
            .accepting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(accepting) = accepting {
            let _ = accepting.await;
        }
    }
}

impl<SM> std::fmt::Debug for PeerServer<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerServer")
            .field("own", &self.shared.own)
            .finish_non_exhaustive()
    }
}

impl<SM> Shared<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    async fn accept(self: Arc<Self>, listener: TcpListener, mut stopped: watch::Receiver<bool>) {
        let mut acceptor = Acceptor::new(listener, "peer connections");
        // Dropping the set ends its tasks, and each socket belongs to one of them.
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                // Also when the server is dropped.
                _ = stopped.changed() => break,
                (stream, address) = acceptor.accept() => {
                    self.clone().begin(stream, address, &mut connections);
                }
                Some(_) = connections.join_next() => {}
            }
        }
        drop(acceptor);
        connections.shutdown().await;
    }

    /// Starts the task of a new connection, or turns the connection away.
    fn begin(self: Arc<Self>, stream: TcpStream, address: SocketAddr, tasks: &mut JoinSet<()>) {
        if let Some((slot, eviction)) = self.slots.admit(address.ip()) {
            tasks.spawn(boxed(async move {
                let ended = self.serve(stream, address, slot, eviction).await;
                self.log_end(address, ended);
            }));
        } else if let Ok(permit) = self.turned_away.clone().try_acquire_owned() {
            tasks.spawn(boxed(async move {
                let _permit = permit;
                self.log_end(address, Err(Error::Refused(Refusal::Busy)));
                let _ = timeout(HANDSHAKE_TIMEOUT, turn_away(stream)).await;
            }));
        }
    }

    async fn serve(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        mut slot: ConnectionSlot,
        eviction: Eviction,
    ) -> Result<(), Error> {
        let accepted = Box::pin(self.authenticate(stream, &mut slot));
        let accepted = eviction
            .run_until_evicted(timeout(HANDSHAKE_TIMEOUT, accepted))
            .await;
        let (connection, dialer) = accepted
            .ok_or(Error::Refused(Refusal::Busy))?
            .unwrap_or(Err(Error::Timeout(HANDSHAKE_TIMEOUT)))?;
        // In a box, so that the task of a connection that never authenticates is small.
        Box::pin(self.serve_authenticated(connection, dialer, address)).await
    }

    /// Runs TLS, if the dialer begins with it, and the handshake.
    async fn authenticate(
        &self,
        stream: TcpStream,
        slot: &mut ConnectionSlot,
    ) -> Result<(Box<Connection>, AuthenticatedDialer), Error> {
        let tls = self.own.credentials().current_tls();
        let mut connection = Box::new(Connection::accepted(stream, tls.as_deref()).await?);
        let certificate = connection.stream().certificate().cloned();
        if certificate.is_none() && tls.is_some_and(|tls| tls.mode == TlsMode::Require) {
            handshake::turn_away(&mut connection, Refusal::TlsRequired).await?;
            return Err(Refusal::TlsRequired.into());
        }
        let is_raft_ready = || self.raft.get().is_some() && self.own.takes_part();
        let admit = |node_id| {
            if let Some(certificate) = &certificate {
                let addresses = self.handler.peer_addresses(node_id);
                let addresses = addresses.ok_or(Refusal::NotReady)?;
                if !addresses
                    .iter()
                    .any(|one| tls::is_certificate_for(certificate, one))
                {
                    return Err(Refusal::CertificateName);
                }
            }
            slot.establish().then_some(()).ok_or(Refusal::Busy)
        };
        let accepted = handshake::accept(&mut connection, &self.own, is_raft_ready, admit);
        let dialer = Box::pin(accepted).await?;
        Ok((connection, dialer))
    }

    async fn serve_authenticated(
        &self,
        mut connection: Box<Connection>,
        dialer: AuthenticatedDialer,
        address: SocketAddr,
    ) -> Result<(), Error> {
        let AuthenticatedDialer {
            kind,
            node_id,
            cluster_id,
        } = dialer;
        tracing::debug!(%address, node_id, ?kind, "peer connected");

        match (kind, self.raft.get()) {
            (ConnectionKind::Raft, Some(raft)) => {
                let (raft, handler) = (raft.clone(), Arc::clone(&self.handler));
                let streams = self.leader_streams.clone();
                RaftConnection::new(*connection, node_id, raft, handler, streams, IDLE_TIMEOUT)
                    .serve()
                    .await
            }
            (ConnectionKind::Snapshot, Some(raft)) => {
                let snapshots = &self.snapshots;
                snapshot::serve(&mut connection, node_id, raft, snapshots, IDLE_TIMEOUT).await
            }
            (ConnectionKind::Control, _) => {
                let from = PeerIdentity {
                    node_id,
                    cluster_id,
                    address,
                };
                control::serve(&mut connection, from, &*self.handler, IDLE_TIMEOUT).await
            }
            (ConnectionKind::Tunnel, _) => {
                let (open, closed) = oneshot::channel();
                self.handler
                    .accept_tunnel(Tunnel::new(connection, Some(open)));
                let _ = closed.await;
                Ok(())
            }
            (ConnectionKind::Raft | ConnectionKind::Snapshot, None) => {
                Err(Error::Refused(Refusal::NotReady))
            }
        }
    }

    /// Logs why a connection ended. Lost ones are normal; refused ones may need a person.
    fn log_end(&self, address: SocketAddr, ended: Result<(), Error>) {
        match ended {
            Ok(()) => tracing::debug!(%address, "peer connection closed"),
            Err(error @ (Error::Lost(_) | Error::Timeout(_))) => {
                tracing::debug!(%address, "peer connection ended: {error}");
            }
            Err(error) if error.is_transient() || error.is_other_node() => {
                tracing::debug!(%address, "peer connection refused: {error}");
            }
            Err(error) => {
                if let Some(dropped) = self.log.admit() {
                    tracing::warn!(%address, %error, dropped, "peer connection refused");
                }
            }
        }
    }
}

async fn turn_away(stream: TcpStream) -> Result<(), Error> {
    handshake::turn_away(
        &mut Connection::accepted(stream, None).await?,
        Refusal::Busy,
    )
    .await
}
