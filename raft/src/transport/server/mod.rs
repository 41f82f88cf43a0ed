//! The incoming connections: accepts them, runs the handshake, and serves each kind.
//!
//! The server copes with these events:
//!
//! - *Floods of connections.* Each connection occupies one of a limited number of *slots*, and must
//!   authenticate within [`HANDSHAKE_TIMEOUT`]. When the slots are full, a connection that has not
//!   authenticated yet can be *evicted*, which means closed to make room. So a flood never closes a
//!   peer's authenticated connection. Members' addresses have priority
//!   ([`admission`](support::admission)), so a flood from other addresses cannot keep out a peer's
//!   new connection either, which an election needs. A dialer that gets no slot is disconnected,
//!   after a `Busy` refusal if it does not use TLS.
//! - *Running out of file descriptors.* An error in accepting a connection does not end the server;
//!   see [`accept`](support::accept).
//! - *Garbage.* The connection is closed, and at most one line per second is logged.
//! - *Shutdown.* The listener and all sockets are closed immediately, so that peers notice without
//!   delay.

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

/// The number of slots that always remain for handshakes, however many connections have
/// authenticated.
const HANDSHAKES_MIN: usize = 128;

/// How long a connection in its handshake is safe from eviction by a newcomer of equal priority. A
/// healthy peer needs a few milliseconds, and the rest allows for busy ones.
const HANDSHAKE_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// The maximum number of connections that are being sent a `Busy` refusal at one time. Further ones
/// are closed without it.
const TURNED_AWAY_MAX: usize = 32;

/// The maximum number of authenticated connections. Each peer needs about four.
const AUTHENTICATED_MAX: usize = 192;

/// A connection is closed after receiving nothing for this long. The dialer opens a new one when it
/// needs to.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The connection limits of the peer port. The default is for a process with enough file
/// descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerPortLimits {
    /// The number of slots that are reserved for connections in their handshake.
    pub handshakes: usize,
    /// The maximum number of authenticated connections.
    pub authenticated: usize,
    /// The maximum number of connections without a slot that are being sent a refusal.
    pub turned_away: usize,
}

impl Default for PeerPortLimits {
    fn default() -> Self {
        Self {
            handshakes: HANDSHAKES_MIN,
            authenticated: AUTHENTICATED_MAX,
            turned_away: TURNED_AWAY_MAX,
        }
    }
}

/// Accepts, authenticates and serves peers.
pub struct PeerServer<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    shared: Arc<Shared<SM>>,
    stop: watch::Sender<bool>,
    accepting: Mutex<Option<JoinHandle<()>>>,
    /// Nothing is sent on this channel. It closes when the task that accepts connections ends.
    open: watch::Receiver<()>,
}

struct Shared<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    own: Arc<Identity>,
    handler: Arc<dyn PeerHandler>,
    /// Unset until the node has started Raft.
    raft: OnceLock<Raft<TypeConfig, SM>>,
    leader_streams: LeaderStreams,
    slots: ConnectionSlots,
    /// One permit for each connection that is being sent a `Busy` refusal.
    turned_away: Arc<Semaphore>,
    snapshots: snapshot::Reception,
    log: LogLimiter,
}

impl<SM> PeerServer<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    /// Starts to serve `listener` on the current tokio runtime. Until
    /// [`serve_raft`](Self::serve_raft) is called, it answers only control requests, which are
    /// those outside of Raft.
    ///
    /// The returned receiver reports when the last connection on which a leader sent entries or
    /// heartbeats has closed. That is an early sign that the leader has died.
    pub fn start(
        listener: impl Into<BoundPort>,
        limits: PeerPortLimits,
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
                connections_max: limits.handshakes + limits.authenticated,
                established_max: limits.authenticated,
                grace_period: HANDSHAKE_GRACE_PERIOD,
            }),
            turned_away: Arc::new(Semaphore::new(limits.turned_away)),
            snapshots: snapshot::Reception::new(),
            log: LogLimiter::default(),
        });
        let (stop, stopped) = watch::channel(false);
        let (opened, open) = watch::channel(());
        let accepting = shared.clone().accept(listener, stopped);
        let accepting = tokio::spawn(boxed(async move {
            // The task owns this sender, so that `ended` returns when the task ends, even by a
            // panic.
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

    /// Returns a number that grows while a snapshot arrives, so that a caller can tell that the
    /// transfer is progressing. Returns `None` while a received snapshot is being installed.
    pub(crate) fn snapshot_progress(&self) -> Option<u64> {
        self.shared.snapshots.progress()
    }

    /// Waits until the server stops accepting connections, after a shutdown or because of a bug.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<SM> {
        let mut open = self.open.clone();
        // Nothing is ever sent, so this ends when the sender is dropped.
        async move { while open.changed().await.is_ok() {} }
    }

    /// Returns the connection slots, so that the node can give its members' addresses priority.
    pub fn slots(&self) -> &ConnectionSlots {
        &self.shared.slots
    }

    /// Stops accepting and closes every connection; returns when all sockets are closed. Dropping
    /// the server does the same, without waiting.
    pub async fn shutdown(&self) {
        // An error means that the task has already ended.
        let _ = self.stop.send(true);
        let accepting = self
            .accepting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(accepting) = accepting {
            // The task's sockets are dropped even if it panicked, so its result does not matter.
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
                // This also fires when the server is dropped.
                _ = stopped.changed() => break,
                (stream, address) = acceptor.accept() => {
                    self.clone().begin(stream, address, &mut connections);
                    // An evicted connection keeps its file descriptor until its task runs. Yield to
                    // those tasks if there are many.
                    self.slots.close_evicted().await;
                }
                // Remove finished tasks from the set.
                Some(_) = connections.join_next() => {}
            }
        }
        drop(acceptor);
        connections.shutdown().await;
    }

    /// Starts the task of a new connection if it gets a slot. Otherwise passes it to [`turn_away`],
    /// or just closes it if too many refusals are in progress.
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
                // The refusal is already logged, and the connection closes whether or not it
                // arrives.
                let _ = timeout(HANDSHAKE_TIMEOUT, turn_away(stream)).await;
            }));
        }
    }

    /// Authenticates a connection, and serves it until it ends. `eviction` interrupts the handshake
    /// if a newer connection takes the slot.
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
        // The three ways to fail are an eviction, the timeout, and an error in the handshake.
        let (connection, dialer) = accepted
            .ok_or(Error::Refused(Refusal::Busy))?
            .unwrap_or(Err(Error::Timeout(HANDSHAKE_TIMEOUT)))?;
        // Boxed, to keep the task of a connection that never authenticates small.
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
        // TLS here always includes the dialer's certificate, so no certificate means no TLS.
        if certificate.is_none() && tls.is_some_and(|tls| tls.mode == TlsMode::Require) {
            handshake::turn_away(&mut connection, Refusal::TlsRequired).await?;
            return Err(Refusal::TlsRequired.into());
        }
        let is_raft_ready = || self.raft.get().is_some() && self.own.takes_part();
        // The handshake calls this once the dialer has proved that it knows the secret.
        let admit = |node_id| {
            // With TLS, the certificate must match the host of the node that the dialer claims to
            // be.
            if let Some(certificate) = &certificate {
                let addresses = self.handler.peer_addresses(node_id);
                // A node that is still starting does not know the addresses yet.
                let addresses = addresses.ok_or(Refusal::NotReady)?;
                if !addresses
                    .iter()
                    .any(|one| tls::is_certificate_for(certificate, one))
                {
                    return Err(Refusal::CertificateName);
                }
            }
            // Protect the slot from eviction. That fails if too many connections have
            // authenticated, or if this one has just been evicted.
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
                // The handler now owns the connection, but this task still holds its slot. So wait
                // until the tunnel is dropped, which drops `open`.
                let _ = closed.await;
                Ok(())
            }
            // Not reached: the handshake refuses these kinds until Raft has started.
            (ConnectionKind::Raft | ConnectionKind::Snapshot, None) => {
                Err(Error::Refused(Refusal::NotReady))
            }
        }
    }

    /// Logs why a connection ended. A lost connection is normal, but a refused one may need an
    /// operator's attention.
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

/// Sends a `Busy` refusal. No TLS is offered, so a dialer that starts with TLS is just
/// disconnected, and sees a failure of TLS.
///
/// With [`TlsMode::Allow`], that dialer retries at once without TLS. If it gets a slot then, it
/// logs a warning and keeps that connection, which only the cluster secret protects.
async fn turn_away(stream: TcpStream) -> Result<(), Error> {
    handshake::turn_away(
        &mut Connection::accepted(stream, None).await?,
        Refusal::Busy,
    )
    .await
}
