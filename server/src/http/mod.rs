//! The HTTP API: locks for callers that have no client library.
//!
//! | module | job |
//! |---|---|
//! | `listener` | accepts connections and runs TLS; shares the client port's limit on connections |
//! | `connection` | HTTP/1.1 on one connection, and its time limits |
//! | `access`, `hosts` | checks bearer tokens and connection quotas; refuses requests from web pages |
//! | `routes` | turns an HTTP request into a request of protocol level 2, and the reply into JSON |
//! | `sticky` | does the same for a sticky lock, which belongs to a holder name; needs level 3 |
//! | `once` | does the same for the runs of a job; needs level 4 |
//! | `run_plan` | works out which run a request is for |
//! | `fields` | validates a request's fields |
//! | `handle` | encodes the string with which a caller renews or releases its grant |
//! | `problem` | defines the error responses |
//! | `outcomes` | chooses the error response for each refusal or failure |
//! | `held` | names the holders when an acquire finds its key held |
//! | `holder_lists` | renders a list of holders once for all requests that get it |
//! | `own_lease` | looks up a grant's lease, for a renewal that specifies none |
//! | `gateway` | finds the leader, retries what is safe to retry |
//! | `relay` | carries requests from a follower to the leader |
//!
//! Each request is a future that runs on the same thread as the sessions and the driver. If the
//! caller disconnects, the future is dropped, which removes its waiter from the leader's queue.

mod access;
mod connection;
mod fields;
mod gateway;
mod handle;
mod held;
mod holder_lists;
pub(crate) mod hosts;
mod listener;
mod metrics;
mod once;
mod outcomes;
mod own_lease;
mod problem;
mod relay;
pub(crate) mod request_head;
mod routes;
mod run_plan;
mod shared;
mod sticky;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use raft::Node;
use support::net::TcpListener;
use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::sessions::Server;
use gateway::Gateway;
use shared::Shared;

pub use metrics::HttpMetrics;

/// The port of the API, and its settings.
pub(crate) struct Port {
    pub(crate) listener: TcpListener,
    pub(crate) tls: Option<Reloadable<rustls::ServerConfig>>,
    /// The host names that a request without an auth token may use, besides `localhost`.
    pub(crate) hosts: Vec<String>,
}

/// The running API. Dropping it answers the requests in flight and closes all connections.
/// [`Server::stop`] waits for that.
pub(crate) struct Http {
    /// Never sent on. The tasks stop when it is dropped.
    _running: watch::Sender<()>,
    tasks: JoinSet<()>,
    metrics: Arc<HttpMetrics>,
}

impl Http {
    /// Starts the API on `port`, if there is one. `node` is `None` in single mode.
    ///
    /// A cluster node without an HTTP port still serves the requests that followers relay to it
    /// over the peer port, because it may become their leader.
    pub(crate) fn start(port: Option<Port>, server: &Server, node: Option<Arc<Node>>) -> Self {
        let (running, stop) = watch::channel(());
        let (local, view) = (server.local_sessions(), server.view());
        let metrics = Arc::<HttpMetrics>::default();
        let mut tasks = JoinSet::new();
        // A tunnel is the connection on which one follower relays its requests.
        if let Some(tunnels) = node.as_ref().and_then(|node| node.tunnels()) {
            let identities = view.identities().clone();
            let leader = relay::Leader::new(local.clone(), identities, stop.clone());
            tasks.spawn(boxed(leader.serve(tunnels)));
        }
        if let Some(port) = port {
            let gateway = Gateway::new(local, node, Arc::clone(&metrics), stop.clone());
            let shared = Shared::new(view, port.hosts, gateway, Arc::clone(&metrics), stop);
            let view = view.clone();
            tasks.spawn(boxed(listener::accept_all(
                port.listener,
                port.tls,
                view,
                shared,
            )));
        }
        Self {
            _running: running,
            tasks,
            metrics,
        }
    }

    /// Returns the metrics of the API.
    pub(crate) fn metrics(&self) -> Arc<HttpMetrics> {
        Arc::clone(&self.metrics)
    }

    /// Waits until one of the API's tasks panics. If none does, this never returns.
    pub(crate) async fn failed(&mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                return tracing::error!(%error, "a task of the HTTP API failed");
            }
        }
        std::future::pending().await
    }
}
