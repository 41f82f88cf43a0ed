//! Accepts connections and bounds what each may cost.
//!
//! Each connection is closed after one request, so every bound on a request is a bound on its
//! connection.
//!
//! # Probes of health are always answered
//!
//! An orchestrator kills a node whose probes get no answer in time, so the two paths of health must
//! not wait for other clients of this port:
//!
//! - *Connections that send no request, or half of one,* never use up the slots. A new connection
//!   is always accepted; when no slot is free, the oldest one without a complete request is closed,
//!   first those of the address that has the most ([`support::admission`]). A probe sends its
//!   request at once, so it is complete long before [`HEADS_MIN`] newer connections have come.
//! - *Requests that take long, or whose answers are not read,* can use [`OTHER_ANSWERS_MAX`] slots
//!   only. Above that they are told to ask again; health keeps the rest of [`ANSWERS_MAX`].
//!
//! Not answered: a flood of health probes themselves. It costs processor time, on a thread that
//! does nothing else.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use support::accept::Acceptor;
use support::admission::{ConnectionSlot, ConnectionSlots, SlotLimits};
use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::access::ClientAddress;
use super::channel::Channel;
use super::{responses, routes};
use crate::http::request_head::{HEAD_BYTES_MAX, HEAD_FIELDS_MAX};
use crate::sessions::Socket;

/// Most requests that are answered at the same time.
const ANSWERS_MAX: usize = 128;

/// Most of them that are not about health.
const OTHER_ANSWERS_MAX: usize = 64;

/// Least number of slots for connections whose request has not arrived.
const HEADS_MIN: usize = 512;

/// How long the head of a request may take to arrive, or a TLS handshake to complete.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a connection may take in all.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The connection limits of the admin port. The default is for a process with enough file
/// descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdminPortLimits {
    /// The number of slots that are reserved for connections whose request has not arrived.
    pub heads: usize,
    /// The maximum number of requests that are answered at the same time.
    pub answers: usize,
    /// The maximum number of those requests that are not health checks.
    pub other_answers: usize,
}

impl Default for AdminPortLimits {
    fn default() -> Self {
        Self {
            heads: HEADS_MIN,
            answers: ANSWERS_MAX,
            other_answers: OTHER_ANSWERS_MAX,
        }
    }
}

/// Creates the connection slots of this port.
pub(super) fn slots(limits: AdminPortLimits) -> ConnectionSlots {
    ConnectionSlots::new(SlotLimits {
        connections_max: limits.heads + limits.answers,
        established_max: limits.answers,
        grace_period: Duration::ZERO,
    })
}

/// Serves `routes` until the future is dropped.
pub(super) async fn serve(
    listener: TcpListener,
    tls: Option<Reloadable<rustls::ServerConfig>>,
    slots: ConnectionSlots,
    limits: AdminPortLimits,
    routes: Router,
) {
    let other_answers = Arc::new(Semaphore::new(limits.other_answers));
    let mut acceptor = Acceptor::new(listener, "admin connections");
    loop {
        let (stream, client) = acceptor.accept().await;
        let Some((slot, eviction)) = slots.admit(client.ip()) else {
            continue;
        };
        let permits = ConnectionPermits {
            slot,
            other_answers: Arc::clone(&other_answers),
            other_answer: None,
        };
        let (routes, tls) = (routes.clone(), tls.clone());
        tokio::spawn(boxed(async move {
            let answered = std::pin::pin!(async move {
                let opened = timeout(HEAD_TIMEOUT, Channel::open(stream, client.ip(), tls));
                let (channel, stream) = opened.await.ok()?.ok()?;
                // In a box, so that the task is small until then.
                Box::pin(answer(
                    stream,
                    channel,
                    ClientAddress(client),
                    permits,
                    routes,
                ))
                .await
                .ok()
            });
            // An error concerns this client only: it was too slow, or did not speak HTTP.
            let answered = eviction.run_until_evicted(answered);
            let _ = timeout(CONNECTION_TIMEOUT, answered).await;
        }));
        // Lets the task read the request, if it has arrived, before the next connection can evict
        // it.
        yield_now().await;
    }
}

/// The permits that a connection holds until it is closed.
struct ConnectionPermits {
    slot: ConnectionSlot,
    other_answers: Arc<Semaphore>,
    /// Held while a request that is not about health is answered.
    other_answer: Option<OwnedSemaphorePermit>,
}

impl ConnectionPermits {
    /// Takes the permits for an answer to `uri`. Returns false if there are none now.
    fn acquire(&mut self, uri: &Uri) -> bool {
        if !routes::is_health(uri.path()) {
            self.other_answer = Arc::clone(&self.other_answers).try_acquire_owned().ok();
            if self.other_answer.is_none() {
                return false;
            }
        }
        self.slot.establish()
    }
}

/// Answers the one request of a connection.
async fn answer(
    stream: Box<dyn Socket>,
    channel: Channel,
    client: ClientAddress,
    permits: ConnectionPermits,
    routes: Router,
) -> hyper::Result<()> {
    let permits = Mutex::new(permits);
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(client);
        let permitted = permits
            .lock()
            .expect("nothing panics while it holds this lock")
            .acquire(request.uri());
        let answer = match channel.admit(&mut request) {
            Ok(()) if permitted => Ok(routes.call(request)),
            Ok(()) => Err(responses::busy()),
            Err(denied) => Err(responses::deny(denied)),
        };
        async {
            match answer {
                Ok(answer) => answer.await,
                Err(refusal) => Ok::<Response, Infallible>(refusal),
            }
        }
    });
    http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEAD_FIELDS_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await
}
