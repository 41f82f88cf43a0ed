//! The server that clients connect to: connections, handshakes and sessions, in front of the
//! coordinator.
//!
//! | module | idea |
//! |---|---|
//! | `listener` | accepts connections, bounds their number, runs their handshakes within one time limit |
//! | `handshake` | the authentication: challenge, answer, verdict |
//! | `slots` | the connection slots, and the spare ones that keep a way open for holders |
//! | `connection_quotas` | the connections of each identity, and their limit |
//! | `stream` | plain or TLS: what the socket took, what the client may have read, how to close |
//! | `session` | one authenticated connection: reads, writes, end |
//! | `timeouts` | the time limits of a session |
//! | `probes` | has the kernel find the dead host of a waiter |
//! | `read_buffer`, `write_buffer` | the buffers of a session |
//! | `metrics` | what became of connections, counted and logged |
//!
//! Every size that a client controls has a bound: the connections by their slots, a connection's
//! input by its buffer, its requests by the limits of the coordinator and the release lane, its
//! replies by not reading from it. What the bounds can't hold back is cut off, as PROTOCOL section
//! 7 says.

mod connection_quotas;
mod handshake;
mod listener;
mod metrics;
mod probes;
mod read_buffer;
mod session;
mod slots;
mod stream;
mod timeouts;
mod write_buffer;

#[cfg(test)]
pub(crate) mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use engine::Consensus;
use engine::coordinator::Limits;
use support::clock::Clock;
use support::net::TcpListener;
use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::driver::{self, DriverTask, LocalSessions, Queries};
use crate::history::History;
use crate::identities::Identities;
use listener::ConnectionContext;

pub(crate) use connection_quotas::CountedConnection;
pub use connection_quotas::{ConnectionQuotas, IdentityConnections};
pub(crate) use metrics::ClientFailure;
pub use metrics::ServerMetrics;
pub(crate) use probes::{CHECK_PERIOD, FIRST_CHECK, Probes, set_options};
pub use slots::ClientPortLimits;
pub(crate) use slots::{ClientSlot, ClientSlots};
pub(crate) use stream::{Socket, discard, limit_unsent};

/// How long a stop waits for the sessions to write their last replies, once they were told to
/// close. Their own time limits are shorter.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// Settings of a [`Server`].
pub struct ServerConfig {
    /// The accepted auth tokens, and what each allows.
    pub identities: Reloadable<Identities>,
    /// Makes every connection a TLS connection, if set.
    pub tls: Option<Reloadable<rustls::ServerConfig>>,
    /// The limits on connections.
    pub port_limits: ClientPortLimits,
    /// This node's client address, as sessions are told it; `None` in single mode.
    pub own: Option<String>,
    /// The coordinator's limits.
    pub limits: Limits,
    /// The clock that leases and waits are counted with.
    pub clock: Arc<dyn Clock>,
    /// The history that waits are added to, unless it is off.
    pub history: Option<Arc<History>>,
}

/// A running server. Dropping it closes the listener and leaves the sessions to themselves.
pub struct Server {
    address: SocketAddr,
    view: ServerView,
    stopping: watch::Sender<bool>,
    driver: DriverTask,
    local: LocalSessions,
    accepting: JoinHandle<()>,
}

impl Server {
    /// Serves the locks of `consensus` to the clients that connect to `listener`.
    pub fn start(
        listener: impl Into<TcpListener>,
        config: ServerConfig,
        consensus: impl Consensus,
    ) -> io::Result<Self> {
        let listener = listener.into();
        let address = listener.local_addr()?;
        let metrics = Arc::new(ServerMetrics::default());
        let (stopping, stops) = watch::channel(false);
        let (inbox, driver) = driver::start(
            consensus,
            config.own,
            config.limits,
            config.identities.clone(),
            Arc::clone(&config.clock),
            config.history.clone(),
        );
        let context = ConnectionContext::new(
            config.identities.clone(),
            config.tls,
            config.port_limits,
            Arc::clone(&metrics),
            stops.clone(),
        );
        let view = ServerView {
            driver: driver.queries(),
            metrics,
            slots: context.slots(),
            connections_max: config.port_limits.connections,
            identities: config.identities,
            stopping: stops,
            clock: config.clock,
            history: config.history,
        };
        let local = LocalSessions::new(inbox.clone());
        let accepting = tokio::spawn(boxed(listener::accept_all(
            listener,
            Arc::new(context),
            inbox,
        )));
        Ok(Self {
            address,
            view,
            stopping,
            driver,
            local,
            accepting,
        })
    }

    /// Returns the address that it listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Returns the server's state as others may read it.
    pub fn view(&self) -> &ServerView {
        &self.view
    }

    /// Returns access to the coordinator from inside the process. A stop waits until it is dropped.
    pub(crate) fn local_sessions(&self) -> LocalSessions {
        self.local.clone()
    }

    /// Waits until the server fails, which only a defect in it brings about: the driver's task has
    /// ended, or no client is accepted any more. The process must end then.
    pub async fn failed(&mut self) {
        tokio::select! {
            () = self.driver.ended() => {}
            ended = &mut self.accepting => {
                tracing::error!(?ended, "the task that accepts clients has ended");
            }
        }
    }

    /// The first step of a planned stop: accepts no more connections, proposes nothing more and
    /// waits (1 s at most) until no batch is in flight. Sessions stay, so that a leader can hand
    /// over now and its clients are told where to go.
    pub async fn quiesce(&self) {
        self.stopping.send_replace(true);
        self.driver.quiesce().await;
    }

    /// Answers what can be answered, refuses the rest, then flushes and closes all sessions. Takes
    /// 10 s at most, with [`quiesce`](Self::quiesce), which it does first.
    pub async fn stop(mut self) {
        self.quiesce().await;
        self.driver.stop();
        drop(self.local);
        let ended = async {
            self.driver.ended().await;
            let _ = (&mut self.accepting).await;
        };
        if timeout(STOP_TIMEOUT, ended).await.is_err() {
            tracing::warn!("some sessions did not end in time");
            self.driver.abort();
        }
    }
}

/// A read-only view of a running server; cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct ServerView {
    driver: Queries,
    metrics: Arc<ServerMetrics>,
    slots: ClientSlots,
    connections_max: usize,
    identities: Reloadable<Identities>,
    stopping: watch::Receiver<bool>,
    clock: Arc<dyn Clock>,
    history: Option<Arc<History>>,
}

impl ServerView {
    /// Returns the queries that the coordinator's task answers.
    pub fn driver(&self) -> &Queries {
        &self.driver
    }

    /// Returns the metrics of the server's connections.
    pub fn metrics(&self) -> &ServerMetrics {
        &self.metrics
    }

    /// Returns the number of open connections, those in their handshake included.
    pub fn connections(&self) -> usize {
        self.slots.regular().used()
    }

    /// Returns the connection slots, which the HTTP API shares.
    pub(crate) fn slots(&self) -> &ClientSlots {
        &self.slots
    }

    /// Returns the most connections that can be open.
    pub fn connections_max(&self) -> usize {
        self.connections_max
    }

    /// Returns the identities of the server's clients.
    pub fn identities(&self) -> &Reloadable<Identities> {
        &self.identities
    }

    /// Returns the node's history, unless it is off.
    pub(crate) fn history(&self) -> Option<&History> {
        self.history.as_deref()
    }

    /// Returns the monotonic time by which waits are counted, in nanoseconds.
    pub(crate) fn now(&self) -> u64 {
        self.clock.now()
    }

    /// Returns true once a planned stop has begun.
    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }
}
