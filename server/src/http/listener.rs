//! Accepts HTTP connections and runs their TLS handshakes.
//!
//! Each connection occupies a *slot*. HTTP connections share their slots with the client port, so
//! `MAX_CONNECTIONS` limits both together. Until its first request with a valid token, a connection
//! can be *evicted*: closed to make room for a new one, by the rules of [`support::admission`].
//!
//! Holders must be able to reach a node whose slots are all taken. So a full node gives a new
//! connection a *spare* slot, and reads one request from it. It serves a renewal, a release or the
//! finish of a run, and responds with 429 to any other authenticated request.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use support::accept::Acceptor;
use support::net::{TcpListener, TcpStream};
use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::access::{Admission, node_is_full};
use super::connection::{self, REQUEST_TIMEOUT};
use super::request_head;
use super::shared::Shared;
use crate::sessions::{ClientFailure, ServerView, Socket, limit_unsent, set_options};

/// Accepts connections until the future is dropped.
pub(super) async fn accept_all(
    listener: TcpListener,
    tls: Option<Reloadable<rustls::ServerConfig>>,
    server: ServerView,
    shared: Arc<Shared>,
) {
    let mut acceptor = Acceptor::new(listener, "HTTP connections");
    loop {
        let (socket, client) = acceptor.accept().await;
        // `true` allows a spare slot. The metrics count a connection on a spare slot as turned
        // away, like one that gets no slot.
        let admitted = server.slots().admit(client.ip(), true);
        match &admitted {
            Some((slot, _)) if !slot.is_spare() => server.metrics().connections.add_one(),
            _ => server.metrics().record(client, ClientFailure::TurnedAway),
        }
        let Some((slot, eviction)) = admitted else {
            // Not even a spare slot is free. Without TLS, send a 429 and close. With TLS, close
            // without a response, because the handshake would need a slot.
            let last = match tls {
                None => connection::last_response(node_is_full(), &shared.metrics),
                Some(_) => String::new(),
            };
            server.slots().turn_away(Box::new(socket), last);
            // Let other tasks run, even during a flood of connections.
            yield_now().await;
            continue;
        };
        set_options(&socket);
        limit_unsent(&socket);
        let tls = tls.as_ref().map(|tls| TlsAcceptor::from(tls.get()));
        let (server, shared) = (server.clone(), Arc::clone(&shared));
        tokio::spawn(boxed(async move {
            let served = pin!(async {
                let (deadline, mut stop) = (Instant::now() + REQUEST_TIMEOUT, shared.stop.clone());
                let opened = tokio::select! {
                    opened = open(socket, client, tls, deadline, &server) => opened,
                    _ = stop.changed() => None,
                };
                if let Some(stream) = opened {
                    let admission = Admission::new(client, slot);
                    // Boxed, to keep the task of a connection that never sends a request small.
                    let slots = server.slots();
                    Box::pin(connection::serve(
                        stream, admission, deadline, shared, slots,
                    ))
                    .await;
                }
            });
            if eviction.run_until_evicted(served).await.is_none() {
                server.metrics().record(client, ClientFailure::Evicted);
            }
        }));
        // Let the new task read a request that has already arrived, before the next connection can
        // evict it.
        yield_now().await;
    }
}

/// Prepares a new connection for HTTP. With TLS, this runs the handshake, and returns `None` if it
/// fails. Without TLS, it waits for the head of the first request.
async fn open(
    socket: TcpStream,
    client: SocketAddr,
    tls: Option<TlsAcceptor>,
    deadline: Instant,
    server: &ServerView,
) -> Option<Box<dyn Socket>> {
    let Some(tls) = tls else {
        // `System` is a real socket, as opposed to a simulated one.
        if let TcpStream::System(socket) = &socket {
            // Wait for the request's head before hyper allocates its buffers. Ignore the result:
            // `connection::serve` meets the same timeout or error, and handles it.
            let _ = timeout_at(deadline, request_head::arrived(socket)).await;
        }
        return Some(Box::new(socket));
    };
    let failure = match timeout_at(deadline, Box::pin(tls.accept(socket))).await {
        Ok(Ok(stream)) => return Some(Box::new(stream)),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
            server.metrics().count_if_certificate_refused(&error);
            ClientFailure::Tls
        }
        Ok(Err(_)) => ClientFailure::Lost,
        Err(_) => ClientFailure::HandshakeTimeout,
    };
    server.metrics().record(client, failure);
    None
}
