//! Accepts connections, bounds their number, and runs their handshakes.
//!
//! Accepting never waits for a client: each handshake runs in a task of its own, within one time
//! limit that starts at the accept. A connection holds its slot from the accept until its socket is
//! closed.
//!
//! Handles: *clients that never send anything.* They hold slots for [`HANDSHAKE_TIMEOUT`], and
//! enough of them would keep all others out. So a connection in its handshake can be evicted when
//! no slot is free, by the rules of [`support::admission`]; one that has authenticated never is.
//!
//! A connection above a limit gets a [spare slot](super::slots) only while this node has waiters or
//! watches. Otherwise they are not what fills it, and the connection is refused at once.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::coordinator::SessionId;
use support::accept::Acceptor;
use support::admission::Eviction;
use support::net::TcpListener;
use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use wire::AuthToken;
use wire::Reason;

use super::connection_quotas::CountedConnection;
use super::handshake::{self, HandshakeError};
use super::metrics::{ClientFailure, ServerMetrics};
use super::probes::set_options;
use super::read_buffer::ReadBuffer;
use super::session::Session;
use super::slots::{ClientPortLimits, ClientSlot, ClientSlots};
use super::stream::{ClientStream, CountingSocket, Socket, discard, shut_down};
use crate::driver::Inbox;
use crate::identities::Identities;

/// From the accept to the end of the authentication, TLS included.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings, metrics and slots that all connections share.
pub(super) struct ConnectionContext {
    identities: Reloadable<Identities>,
    tls: Option<Reloadable<rustls::ServerConfig>>,
    metrics: Arc<ServerMetrics>,
    stopping: watch::Receiver<bool>,
    slots: ClientSlots,
    next_session: AtomicU64,
}

impl ConnectionContext {
    pub(super) fn new(
        identities: Reloadable<Identities>,
        tls: Option<Reloadable<rustls::ServerConfig>>,
        port_limits: ClientPortLimits,
        metrics: Arc<ServerMetrics>,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        Self {
            identities,
            tls,
            metrics,
            stopping,
            slots: ClientSlots::new(port_limits),
            next_session: AtomicU64::new(0),
        }
    }

    /// Returns the connection slots.
    pub(super) fn slots(&self) -> ClientSlots {
        self.slots.clone()
    }

    /// Returns the metrics of all connections.
    #[cfg(test)]
    pub(super) fn metrics(&self) -> &ServerMetrics {
        &self.metrics
    }

    /// Resolves when the server stops.
    async fn stopped(&self) {
        // An error means that the `Server` is dropped, so no stop can be asked for any more.
        let _ = self.stopping.clone().wait_for(|stopping| *stopping).await;
    }
}

/// Accepts connections until the server stops.
pub(super) async fn accept_all(
    listener: TcpListener,
    context: Arc<ConnectionContext>,
    inbox: Inbox,
) {
    let mut acceptor = Acceptor::new(listener, "connections");
    loop {
        let (socket, client) = tokio::select! {
            accepted = acceptor.accept() => accepted,
            () = context.stopped() => return,
        };
        set_options(&socket);
        admit(socket, client, &context, &inbox);
        context.slots.close_evicted().await;
    }
}

/// Gives a connection from `client` a slot and serves it, or turns it away.
pub(super) fn admit<S: Socket>(
    socket: S,
    client: SocketAddr,
    context: &Arc<ConnectionContext>,
    inbox: &Inbox,
) {
    let admitted = context
        .slots
        .admit(client.ip(), inbox.has_waiting_requests());
    match &admitted {
        Some((slot, _)) if !slot.is_spare() => context.metrics.connections.add_one(),
        _ => context.metrics.record(client, ClientFailure::TurnedAway),
    }
    let Some((slot, eviction)) = admitted else {
        return context.slots.turn_away(Box::new(socket), String::new());
    };
    let (context, inbox) = (Arc::clone(context), inbox.clone());
    tokio::spawn(boxed(serve(socket, client, slot, eviction, context, inbox)));
}

/// Serves a connection from the accept to the end of its handshake. The state of TLS is in a box,
/// and the session is a task of its own, so that a connection pays only for what it does at the
/// time.
async fn serve<S: Socket>(
    socket: S,
    client: SocketAddr,
    slot: ClientSlot,
    eviction: Eviction,
    context: Arc<ConnectionContext>,
    inbox: Inbox,
) {
    let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
    let stream = CountingSocket::new(socket);
    match &context.tls {
        None => {
            let handshake = pin!(authenticate(stream, client, deadline, &context, inbox));
            let handshake = eviction.run_until_evicted(handshake).await;
            start_session(handshake, client, slot, &context);
        }
        Some(tls) => {
            Box::pin(async {
                let acceptor = &TlsAcceptor::from(tls.get());
                let handshake = async {
                    let (stream, inbox) =
                        accept_tls(stream, client, deadline, &context, acceptor, inbox).await?;
                    authenticate(stream, client, deadline, &context, inbox).await
                };
                let handshake = eviction.run_until_evicted(Box::pin(handshake)).await;
                start_session(handshake, client, slot, &context);
            })
            .await
        }
    }
}

/// Runs the TLS handshake. Returns `None` if it failed, once the connection is closed.
async fn accept_tls<S: Socket>(
    stream: CountingSocket<S>,
    client: SocketAddr,
    deadline: Instant,
    context: &ConnectionContext,
    acceptor: &TlsAcceptor,
    inbox: Inbox,
) -> Option<(TlsStream<CountingSocket<S>>, Inbox)> {
    let accepted = tokio::select! {
        accepted = timeout_at(deadline, acceptor.accept(stream).into_fallible()) => accepted,
        () = context.stopped() => return None,
    };
    match accepted {
        Ok(Ok(stream)) => return Some((stream, inbox)),
        Ok(Err((error, mut stream))) => {
            context.metrics.count_if_certificate_refused(&error);
            // A TCP probe closes or resets the connection before the server has anything to say.
            let is_probe = stream.bytes_taken() == 0 && error.kind() != io::ErrorKind::InvalidData;
            let failure = match is_probe {
                true => ClientFailure::Lost,
                false => ClientFailure::Tls,
            };
            context.metrics.record(client, failure);
            // Else the driver, which runs as long as there are inboxes, would wait for this client.
            drop(inbox);
            shut_down(&mut stream, true).await;
            discard(stream.raw()).await;
        }
        Err(_) => context
            .metrics
            .record(client, ClientFailure::HandshakeTimeout),
    }
    None
}

/// A connection whose client has authenticated.
struct Authenticated<T> {
    token: AuthToken,
    counted: Option<CountedConnection>,
    stream: T,
    /// The bytes that the client sent behind the handshake.
    received: ReadBuffer,
    inbox: Inbox,
}

/// Runs the authentication. Returns `None` if it failed, once the client was told so and the
/// connection is closed.
async fn authenticate<T: ClientStream>(
    mut stream: T,
    client: SocketAddr,
    deadline: Instant,
    context: &ConnectionContext,
    inbox: Inbox,
) -> Option<Authenticated<T>> {
    let identities = context.identities.get();
    let authenticated = async {
        let (token, received) =
            handshake::authenticate(&mut stream, identities.tokens(), context.stopped()).await?;
        let (metrics, may_use_spare) = (&context.metrics, inbox.has_waiting_requests());
        match metrics.count_for_identity(client, &identities, &token, may_use_spare) {
            Ok(counted) => Ok((token, counted, received)),
            Err(_) => {
                // This reason is definitive: the client knows that the requests which it sent
                // behind its digest were not carried out.
                Err(handshake::refuse(&mut stream, Reason::NotActive).await)
            }
        }
    };
    let failure = match timeout_at(deadline, authenticated).await {
        Ok(Ok((token, counted, received))) => {
            return Some(Authenticated {
                token,
                counted,
                stream,
                received,
                inbox,
            });
        }
        Ok(Err(HandshakeError::Refused(Reason::NotActive))) => None,
        Ok(Err(HandshakeError::Refused(Reason::AuthFailed))) => Some(ClientFailure::Auth),
        Ok(Err(HandshakeError::Refused(_))) => Some(ClientFailure::Line),
        Ok(Err(HandshakeError::Lost)) => Some(ClientFailure::Lost),
        Ok(Err(HandshakeError::NoRandomness)) => Some(ClientFailure::NoRandomness),
        Err(_) => Some(ClientFailure::HandshakeTimeout),
    };
    if let Some(failure) = failure {
        context.metrics.record(client, failure);
    }
    drop(inbox);
    shut_down(&mut stream, true).await;
    discard(stream.raw()).await;
    None
}

/// Starts the session, unless the handshake failed (`Some(None)`) or was evicted (`None`).
fn start_session<T: ClientStream>(
    handshake: Option<Option<Authenticated<T>>>,
    client: SocketAddr,
    mut slot: ClientSlot,
    context: &ConnectionContext,
) {
    match handshake {
        Some(Some(authenticated)) if slot.establish() => {
            context.metrics.sessions.add_one();
            let Authenticated {
                token,
                counted,
                stream,
                received,
                inbox,
            } = authenticated;
            let id = SessionId(context.next_session.fetch_add(1, Ordering::Relaxed));
            let metrics = Arc::clone(&context.metrics);
            // In a box, because each future that it passes through would have a copy.
            let mut session = Box::new(Session::new(id, client, stream, received, inbox, metrics));
            let over_quota = counted.as_ref().and_then(CountedConnection::over_quota);
            let is_spare = slot.is_spare() || over_quota.is_some();
            if is_spare {
                session.serve_holders_only();
            }
            let slots = context.slots();
            tokio::spawn(boxed(async move {
                let stream = session.run(token).await;
                // In a box, because most of the time the task does not need it.
                let closing = Box::pin(async move {
                    if let Some(mut stream) = stream {
                        discard(stream.raw()).await;
                    }
                });
                match is_spare {
                    true => slots.close_in_background(closing),
                    false => closing.await,
                }
                drop((slot, counted));
            }));
        }
        Some(None) => {}
        Some(Some(_)) | None => context.metrics.record(client, ClientFailure::Evicted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_task_of_a_connection_that_has_not_authenticated_is_small() {
        fn task_bytes<A, B, C, D, E, F, Task>(_: impl Fn(A, B, C, D, E, F) -> Task) -> usize {
            size_of::<Task>()
        }
        let bytes = task_bytes(serve::<support::net::TcpStream>);
        assert!(bytes <= 2048, "{bytes}");
    }
}
