//! The HTTP API: locks for callers that have no client library.
//!
//! | module | job |
//! |---|---|
//! | `listener` | accepts connections and runs TLS, within the slots of the client port |
//! | `connection` | HTTP/1.1 on one connection, and its time limits |
//! | `access`, `hosts` | bearer tokens and connection quotas; keeps web pages out |
//! | `routes` | turns an HTTP request into a request of protocol level 2, and the reply into JSON |
//! | `sticky` | the same for a lock that belongs to a holder name, at level 3 |
//! | `once`, `run_plan` | the same for the runs of a job, at level 4; the run that a request names |
//! | `fields`, `handle` | the input, and the handle of a grant |
//! | `problem`, `outcomes` | the errors, and the one that each refusal or failure becomes |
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
    /// The host names that a request without a token may use, besides `localhost`.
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
    /// Serves `port`, if there is one. A node without one still answers the requests that other
    /// nodes relay, because it may become their leader.
    pub(crate) fn start(port: Option<Port>, server: &Server, node: Option<Arc<Node>>) -> Self {
        let (running, stop) = watch::channel(());
        let (local, view) = (server.local_sessions(), server.view());
        let metrics = Arc::<HttpMetrics>::default();
        let mut tasks = JoinSet::new();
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

    /// Waits until one of its tasks panics.
    pub(crate) async fn failed(&mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                return tracing::error!(%error, "a task of the HTTP API failed");
            }
        }
        std::future::pending().await
    }
}
