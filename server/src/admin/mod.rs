//! The admin endpoint: health, status, locks, jobs, history and metrics over HTTP.
//!
//! ```text
//!  probes, scrapers, `ticketing status` ──HTTP──► admin thread ──queries──► coordinator's task
//!                                                      └────────────────────► node (Raft)
//! ```
//!
//! # Faults that it handles
//!
//! - *Admin requests that slow down the service.* The endpoint has a thread and a runtime of its
//!   own. It asks the coordinator's task through a short queue, between two rounds, for copies
//!   whose size does not depend on the number of sessions, waiters or locks; and it reads Raft's
//!   metrics. Many admin requests wait in that queue and delay only each other.
//! - *Clients that stall or flood.* Connections are bounded, each answers one request, its head is
//!   bounded in bytes and time, and so is the whole of it. Probes of health are answered all the
//!   same (`listener`).
//! - *A node that is stuck and reports that it is well.* Health is judged from answers that were
//!   given for this very request, never from earlier ones (`report`), and the conditions of "ready"
//!   are listed in one pure function (`health`).
//! - *Clients without permission.* One function decides what a request may read and change
//!   (`access`), which handlers call through an extractor (`authorized`). Another one keeps web
//!   pages out (`hosts`).
//!
//! Liveness asks one thing only: does the coordinator's task answer? Nothing about the cluster
//! makes it fail, because restarting a node would not mend that.
//!
//! Left out on purpose: anything that changes settings.

mod access;
mod api;
mod authorized;
mod blocking_age;
mod channel;
mod file_exchange;
mod health;
mod history;
mod hosts;
mod job_rows;
mod jobs;
mod listener;
mod locks;
mod metrics;
mod relay;
mod report;
mod responses;
mod retirement;
mod routes;
mod status;
mod top;

use std::convert::Infallible;
use std::net::TcpListener;
use std::sync::Arc;
use std::{io, thread};

use raft::Node;
use raft::node::Notices;
use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::sync::oneshot;

pub use crate::conditions::files::CERTIFICATE_EXPIRED;
pub use crate::history::{ContendedKey, Contention, KeyHistory, Moment, PastGrant};
pub use api::{
    BEARER_FIELD, LEADER_PREFIX, LOCKS_DEFAULT, LOCKS_MAX, ListedClient, ListedLock, ListedSticky,
    ListedTerms, ListedWaiter, Locks, MemberKind, MemberStatus, Mode, NodeRole, NodeStatus, Panel,
    SILENT_MS, Top, Transferred,
};
pub use job_rows::{JobFailure, JobSuccess, Jobs, ListedJob, ListedRun};
pub use listener::AdminPortLimits;

use crate::conditions::files::FileNotices;
use crate::config::Secret;
use crate::http::HttpMetrics;
use crate::reload::ReloadStatus;
use crate::sessions::ServerView;
use access::AccessPolicy;
use report::NodeView;
use top::Samples;

/// Settings of the endpoint, and the parts of the node that it shows.
pub struct Config {
    /// The bound port.
    pub listener: TcpListener,
    /// The connection limits of that port.
    pub port_limits: AdminPortLimits,
    /// The certificate, if it serves HTTPS.
    pub tls: Option<Reloadable<rustls::ServerConfig>>,
    /// The bearer tokens that are valid, if there are any.
    pub tokens: Reloadable<Vec<Secret>>,
    /// The host names that it answers to, besides `localhost`.
    pub hosts: Vec<String>,
    /// The state of the files with secrets and certificates.
    pub files: Reloadable<ReloadStatus>,
    /// The notices that the server sets, in both modes.
    pub notices: Arc<Notices>,
    /// The notices about certificates and identities files.
    pub(crate) file_notices: Arc<FileNotices>,
    /// The node; `None` in single mode.
    pub node: Option<Arc<Node>>,
    /// The server for clients.
    pub server: ServerView,
    /// The metrics of the HTTP API.
    pub http: Arc<HttpMetrics>,
    /// This node's client address.
    pub address: String,
}

/// Returns true if `/readyz` would report this server as ready. It needs no endpoint.
pub async fn is_ready(server: ServerView, node: Option<Arc<Node>>) -> bool {
    let view = NodeView {
        node,
        server,
        http: Arc::default(),
        address: String::new(),
        slots: listener::slots(AdminPortLimits::default()),
        files: ReloadStatus::default().into(),
        notices: Notices::of(&[]).into(),
        file_notices: Arc::default(),
    };
    health::is_ready(&health::readiness(&view.report().await))
}

/// The running endpoint; it ends when this is dropped.
pub struct Admin {
    _running: oneshot::Sender<()>,
    ended: oneshot::Receiver<Infallible>,
}

impl Admin {
    /// Starts the endpoint, in a thread of its own.
    pub fn start(config: Config) -> io::Result<Self> {
        config.listener.set_nonblocking(true)?;
        // With TLS, `channel` takes the exemption away from all clients beyond loopback.
        let loopback = config.tls.is_some() || config.listener.local_addr()?.ip().is_loopback();
        let relayed = config.node.as_ref().and_then(|node| node.relayed());
        let view = Arc::new(NodeView {
            node: config.node,
            server: config.server,
            http: config.http,
            address: config.address,
            slots: listener::slots(config.port_limits),
            files: config.files,
            notices: config.notices,
            file_notices: config.file_notices,
        });
        let samples = Arc::new(Samples::default());
        let slots = view.slots.clone();
        let access = AccessPolicy::new(config.tokens, view.server.identities().clone(), loopback);
        let routes = routes::router(
            access,
            config.hosts,
            Arc::clone(&view),
            Arc::clone(&samples),
        );
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let listener = {
            let _inside = runtime.enter();
            tokio::net::TcpListener::from_std(config.listener)?
        };
        let (running, stopped) = oneshot::channel();
        let (serving, ended) = oneshot::channel();
        let serve = async move {
            let _serving = serving;
            if let Some((requests, node)) = relayed.zip(view.node.clone()) {
                let of_peers = file_exchange::route(Arc::clone(&view.file_notices));
                tokio::spawn(boxed(relay::serve(
                    requests,
                    routes.clone().merge(of_peers),
                )));
                tokio::spawn(boxed(file_exchange::run(
                    node,
                    Arc::clone(&view.file_notices),
                )));
            }
            tokio::select! {
                () = listener::serve(listener, config.tls, slots, config.port_limits, routes) => {}
                never = samples.collect(&view) => match never {},
                // Resolves with an error when the `Admin` is dropped.
                _ = stopped => {}
            }
        };
        thread::Builder::new()
            .name("admin".into())
            .spawn(move || runtime.block_on(serve))?;
        Ok(Self {
            _running: running,
            ended,
        })
    }

    /// Waits until the endpoint fails, which only a defect in it brings about. Without the
    /// endpoint, probes of health get no answer, and an orchestrator would kill the process with no
    /// reason in the log.
    pub async fn failed(&mut self) {
        // Resolves with an error when the thread has ended.
        let _ = (&mut self.ended).await;
    }
}
