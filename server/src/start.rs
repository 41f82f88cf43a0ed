//! The composition root: the one module that names every part. It opens storage, starts the node of
//! the cluster and the server for clients, and stops all of them in order.
//!
//! [`serve`] is the one start and stop. [`run`] calls it on the operating system, and
//! `tests/simulation` on a [`Host`] of its own.
//!
//! # Order of start
//!
//! The data directory comes first: its lock waits for an earlier process that is still stopping, so
//! that process's ports are free afterwards. The peer port comes before the client port, so that a
//! node that clients can reach can always be reached by its peers, too. All ports are bound before
//! any client is served, so a port that is taken is an error of the start.
//!
//! # Order of stop
//!
//! 1. The server accepts no more clients and waits for the batches in flight.
//! 2. A leader transfers its lead, so that the cluster serves on while this process still runs.
//! 3. Sessions are told where to go, flushed and closed. HTTP requests are answered.
//! 4. The node stops and unlocks the data directory.
//!
//! A failure of the node skips all that: a disk that has failed may acknowledge what it has not
//! written, so the process ends at once. It also ends at once when a task panics without which it
//! would look alive and serve no client: the node's, the driver's, and those that accept clients or
//! answer probes. The panic of a session's task ends that session only.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use engine::SingleNode;
use engine::coordinator::Limits;
use raft::node::{SNAPSHOT_BYTES_MAX, others_serve};
use raft::transport::PeerPortLimits;
use raft::type_config::{Peer, TypeConfig};
use raft::{Node, Replica};
use rustix::process::{Resource, getrlimit};
use storage::{Options, Storage};
use support::clock::{Clock, MonotonicClock};
use support::net::BoundPort;
use support::reloadable::Reloadable;
use support::task::{BoxedTask, boxed};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

use crate::admin::{self, Admin};
use crate::config::{self, Config, PeerAddress};
use crate::history::History;
use crate::http::{self, Http};
use crate::open_files::PortLimits;
use crate::reload::{self, ReloadStatus};
use crate::sessions::{ClientPortLimits, Server, ServerConfig, ServerView};

/// Most acquires that are given to the lock table or to consensus and not answered yet, in all
/// connections together.
const ACQUIRES_IN_FLIGHT_MAX: usize = 4096;

/// The maximum number of connections that wait to be accepted on one port. A crowd that connects at
/// once overflows the default of 128, and a holder whose dial is dropped with them loses a second.
const BACKLOG_MAX: i32 = 4096;

/// How long a planned stop may take in all.
const STOP_TIMEOUT: Duration = Duration::from_millis(9_500);

/// Reasons why a server could not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The asynchronous runtime or its signals could not be set up.
    #[error("the runtime could not start: {0}")]
    Runtime(io::Error),
    /// An address cannot be listened on.
    #[error("cannot listen on {address} for {purpose}: {error}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Its users: clients, peers, the HTTP API or the admin endpoint.
        purpose: &'static str,
        /// The system's error.
        error: io::Error,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    /// The node of the cluster failed.
    #[error(transparent)]
    Node(#[from] raft::node::Error),
    /// The server for clients failed, which is a defect in it.
    #[error("the server for clients failed; the log says why")]
    Server,
    /// The admin endpoint failed, which is a defect in it.
    #[error("the admin endpoint failed; the log says why")]
    Admin,
}

/// The machine that a server runs on: its data directory, its ports and its clock.
pub trait Host {
    /// Opens the data directory and its log, each of which may find corruption.
    fn open_data(&self, dir: &Path) -> impl Future<Output = Result<Storage, Error>> + Send;

    /// Returns the cluster that corrupt data belongs to, if that much can be read.
    fn cluster_of_data(
        &self,
        dir: &Path,
    ) -> impl Future<Output = Result<Option<u128>, Error>> + Send;

    /// Moves corrupt data out of the way and returns its new place. The directory is empty then.
    fn set_data_aside(&self, dir: &Path) -> impl Future<Output = Result<PathBuf, Error>> + Send;

    /// Binds a port for clients or peers.
    fn bind(&self, address: SocketAddr) -> impl Future<Output = io::Result<BoundPort>> + Send;

    /// Returns the clock that leases are counted with.
    fn clock(&self) -> Arc<dyn Clock>;

    /// Returns the process's limit on open files, if it has one.
    fn open_files_max(&self) -> Option<u64> {
        None
    }

    /// Receives the parts of the server when its start is complete.
    fn started(&self, _server: &ServerView, _node: Option<&Arc<Node>>) {}
}

/// The operating system.
struct System;

impl Host for System {
    async fn open_data(&self, dir: &Path) -> Result<Storage, Error> {
        on_disk(dir, open).await
    }

    async fn cluster_of_data(&self, dir: &Path) -> Result<Option<u128>, Error> {
        on_disk(dir, |dir| Ok(Storage::cluster_id_in(dir))).await
    }

    async fn set_data_aside(&self, dir: &Path) -> Result<PathBuf, Error> {
        on_disk(dir, Storage::set_aside).await
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<BoundPort> {
        let listener = TcpListener::bind(address).await?.into_std()?;
        rustix::net::listen(&listener, BACKLOG_MAX).map_err(io::Error::from)?;
        Ok(listener.into())
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(MonotonicClock)
    }

    fn open_files_max(&self) -> Option<u64> {
        getrlimit(Resource::Nofile).current
    }
}

/// Runs a server until SIGTERM or SIGINT, or until it fails.
///
/// The box keeps the command line from compiling the server's generic code again.
pub fn run(config: Config) -> BoxedTask<Result<(), Error>> {
    boxed(run_until_signal(config))
}

async fn run_until_signal(mut config: Config) -> Result<(), Error> {
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let mut signals = StopSignals::new().map_err(Error::Runtime)?;
    let files = reload::start(std::mem::take(&mut config.watched)).map_err(Error::Runtime)?;
    serve(config, files, &System, signals.next()).await
}

/// Runs a server on `host` until it fails, or until `stop_signal` resolves with the signal's name.
/// `files` is the state of the files with secrets and certificates.
pub async fn serve(
    config: Config,
    files: Reloadable<ReloadStatus>,
    host: &impl Host,
    stop_signal: impl Future<Output = &'static str>,
) -> Result<(), Error> {
    let mut stop_signal = pin!(stop_signal);
    let history = config.history.clone();
    let history = history.map(|history| Arc::new(History::new(history.log_prefixes)));
    let limits = PortLimits::within(host.open_files_max(), &config);
    let mut is_new = false;
    let node = match &config.cluster {
        Some(cluster) => {
            let start = async {
                let storage = open_storage(cluster, host).await?;
                is_new = storage.cluster_id().is_none();
                start_node(cluster, limits.peer, storage, history.clone(), host).await
            };
            // Replaying a long log takes seconds, and a node may be given up at any step of it.
            tokio::select! {
                started = start => Some(started?),
                _ = &mut stop_signal => return Ok(()),
            }
        }
        None => None,
    };
    let address = SocketAddr::new(config.bind, config.port);
    let listener = host.bind(address).await.and_then(BoundPort::listen);
    let listener = listener.map_err(cannot_listen(address, "clients"))?;
    let http_port = bind_http(&config, host).await?;
    let admin_listener = match &config.admin {
        Some(admin) => {
            let listener = TcpListener::bind(admin.address).await;
            Some(listener.map_err(cannot_listen(admin.address, "the admin endpoint"))?)
        }
        None => None,
    };
    let clock = host.clock();
    let server_config = server_config(&config, limits.client, Arc::clone(&clock), history.clone());
    let (server, node) = match node {
        Some((node, replica)) => (Server::start(listener, server_config, replica), Some(node)),
        None => {
            let mut single = SingleNode::new(clock.now());
            single.start_tokens_above(config.single_token_floor);
            if let Some(history) = history {
                single.record_to(history);
            }
            (Server::start(listener, server_config, single), None)
        }
    };
    let mut server = server.map_err(Error::Runtime)?;
    let mut http = Http::start(http_port, &server, node.clone());
    let notices = Arc::new(crate::conditions::notices());
    let file_notices = Arc::default();
    let own = config.cluster.as_ref().map(|c| c.own.client.clone());
    let own = own.unwrap_or_else(|| server.local_addr().to_string());
    let mut admin = match admin_listener.zip(config.admin.clone()) {
        Some((listener, settings)) => Some(start_admin(admin::Config {
            listener: listener.into_std().map_err(Error::Runtime)?,
            port_limits: limits.admin,
            tls: config.tls.clone().filter(|_| settings.tls),
            tokens: settings.tokens,
            hosts: settings.hosts,
            files: files.clone(),
            notices: Arc::clone(&notices),
            file_notices: Arc::clone(&file_notices),
            node: node.clone(),
            server: server.view().clone(),
            http: http.metrics(),
            address: own.clone(),
        })?),
        None => None,
    };
    host.started(server.view(), node.as_ref());
    // The last line of a start: from here on nothing is missing.
    let mode = if node.is_some() { "cluster" } else { "single" };
    tracing::info!(address = %server.local_addr(), mode, "serving clients");
    let configured = node.clone().zip(config.cluster.as_ref());
    let view = server.view().clone();
    let of_node = crate::conditions::log(view.clone(), configured, notices);
    let of_files =
        crate::conditions::watch_files(own, is_new, view, node.clone(), files, file_notices);
    let conditions = async { tokio::join!(of_node, of_files) };
    tokio::select! {
        (never, _) = conditions => match never {},
        signal = stop_signal => tracing::info!(signal, "stopping"),
        error = failure(node.as_deref()) => return Err(error.into()),
        () = server.failed() => return Err(Error::Server),
        () = http.failed() => return Err(Error::Server),
        () = admin_failure(admin.as_mut()) => return Err(Error::Admin),
    }
    if timeout(STOP_TIMEOUT, stop(server, http, node))
        .await
        .is_err()
    {
        tracing::warn!("the stop took too long and was cut short");
    }
    Ok(())
}

async fn bind_http(config: &Config, host: &impl Host) -> Result<Option<http::Port>, Error> {
    let Some(config::Http { address, hosts }) = config.http.clone() else {
        return Ok(None);
    };
    let listener = host.bind(address).await.and_then(BoundPort::listen);
    let listener = listener.map_err(cannot_listen(address, "the HTTP API"))?;
    tracing::info!(%address, "serving the HTTP API");
    let tls = config.tls.clone();
    Ok(Some(http::Port {
        listener,
        tls,
        hosts,
    }))
}

async fn stop(server: Server, http: Http, node: Option<Arc<Node>>) {
    server.quiesce().await;
    if let Some(node) = &node
        && !node.hand_over().await
    {
        tracing::info!("no other node took over leadership in time");
    }
    drop(http);
    server.stop().await;
    if let Some(node) = node {
        node.shutdown().await;
    }
}

/// Waits until the node fails; never resolves in single mode.
async fn failure(node: Option<&Node>) -> raft::node::Error {
    match node {
        Some(node) => node.failed().await,
        None => std::future::pending().await,
    }
}

/// Waits until the admin endpoint fails; never resolves without one.
async fn admin_failure(admin: Option<&mut Admin>) {
    match admin {
        Some(admin) => admin.failed().await,
        None => std::future::pending().await,
    }
}

/// Opens the data directory. One that is damaged gives way to an empty one, if the settings allow
/// it and the other nodes have everything.
async fn open_storage(cluster: &config::Cluster, host: &impl Host) -> Result<Storage, Error> {
    let damage = match host.open_data(&cluster.data_dir).await {
        Err(Error::Storage(damage @ storage::Error::Corrupted { .. })) if cluster.rebuild => damage,
        opened => return opened,
    };
    let finding = damage.finding();
    tracing::warn!(
        finding,
        "the data is damaged: asking whether the other nodes serve"
    );
    let peers: Vec<_> = cluster.peers.iter().map(peer).collect();
    let election_timeout = Duration::from_millis(cluster.election_timeout_ms);
    let cluster_id = host.cluster_of_data(&cluster.data_dir).await?;
    if !others_serve(
        &peers,
        cluster_id,
        cluster.credentials.clone(),
        election_timeout,
    )
    .await
    {
        return Err(damage.into());
    }
    let aside = host.set_data_aside(&cluster.data_dir).await?;
    tracing::error!(
        finding, path = %aside.display(),
        "the damaged data is set aside: this node fetches everything from the others under a new id"
    );
    host.open_data(&cluster.data_dir).await
}

/// Opens a data directory and its log, each of which may find damage.
fn open(dir: &Path) -> Result<Storage, storage::Error> {
    let options = Options {
        snapshot_bytes: SNAPSHOT_BYTES_MAX,
        ..Options::default()
    };
    raft::migration::migrate(dir, &options)?;
    let storage = Storage::open(dir, options)?;
    storage.log_store::<TypeConfig>()?;
    Ok(storage)
}

/// Runs `work` on the data directory, in a thread that may block.
async fn on_disk<T: Send + 'static>(
    dir: &Path,
    work: fn(&Path) -> Result<T, storage::Error>,
) -> Result<T, Error> {
    let dir = dir.to_owned();
    let done = tokio::task::spawn_blocking(move || work(&dir)).await;
    Ok(done.map_err(|error| Error::Runtime(error.into()))??)
}

async fn start_node(
    cluster: &config::Cluster,
    port_limits: PeerPortLimits,
    storage: Storage,
    history: Option<Arc<History>>,
    host: &impl Host,
) -> Result<(Arc<Node>, Replica), Error> {
    let address = SocketAddr::new(cluster.bind, cluster.own.raft_port());
    let listener = host.bind(address).await;
    let listener = listener.map_err(cannot_listen(address, "peers"))?;
    let (node, feed) = Node::start(raft::node::Config {
        own: peer(&cluster.own),
        peers: cluster.peers.iter().map(peer).collect(),
        listener,
        port_limits,
        credentials: cluster.credentials.clone(),
        bootstrap: cluster.bootstrap,
        heartbeat_ms: cluster.heartbeat_ms,
        election_timeout_ms: cluster.election_timeout_ms,
        storage,
        snapshot_entries: cluster.snapshot_entries,
        downgrade_period: cluster.downgrade_period,
        token_floor: cluster.token_floor,
        replace_after: cluster.replace_after,
        scrub_period: cluster.scrub_period,
        clock: host.clock(),
        history: history.map(|history| history as _),
    })
    .await?;
    let node = Arc::new(node);
    let replica = Replica::new(Arc::clone(&node), cluster.own.client.clone(), feed);
    Ok((node, replica))
}

fn start_admin(config: admin::Config) -> Result<Admin, Error> {
    let address = config.listener.local_addr().map_err(Error::Runtime)?;
    let admin = Admin::start(config).map_err(Error::Runtime)?;
    tracing::info!(%address, "serving the admin endpoint");
    Ok(admin)
}

/// Returns a node's addresses as the membership has them.
pub fn peer(address: &PeerAddress) -> Peer {
    Peer {
        client: address.client.clone(),
        raft: address.raft.clone(),
    }
}

fn server_config(
    config: &Config,
    port_limits: ClientPortLimits,
    clock: Arc<dyn Clock>,
    history: Option<Arc<History>>,
) -> ServerConfig {
    ServerConfig {
        identities: config.identities.clone(),
        tls: config.tls.clone(),
        port_limits,
        own: config.cluster.as_ref().map(|c| c.own.client.clone()),
        limits: Limits {
            waiters_per_key_max: config.limits.waiters_per_key,
            waiters_max: config.limits.waiters,
            acquires_in_flight_max: ACQUIRES_IN_FLIGHT_MAX,
            allows_volatile_state: config.allows_volatile_state,
        },
        clock,
        history,
    }
}

fn cannot_listen(address: SocketAddr, purpose: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Listen {
        address,
        purpose,
        error,
    }
}

/// The signals that ask for a planned stop.
struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal. Returns its name.
    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;
    use crate::config::{Setting, Source};

    /// A machine on which the data directory opens, and the next step of a start never ends.
    struct SlowStart(Notify);

    impl Host for SlowStart {
        async fn open_data(&self, dir: &Path) -> Result<Storage, Error> {
            Ok(Storage::open(dir, Options::default())?)
        }

        async fn cluster_of_data(&self, dir: &Path) -> Result<Option<u128>, Error> {
            System.cluster_of_data(dir).await
        }

        async fn set_data_aside(&self, dir: &Path) -> Result<PathBuf, Error> {
            System.set_data_aside(dir).await
        }

        async fn bind(&self, _address: SocketAddr) -> io::Result<BoundPort> {
            self.0.notify_one();
            std::future::pending().await
        }

        fn clock(&self) -> Arc<dyn Clock> {
            System.clock()
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_crowd_can_connect_while_the_server_is_busy() {
        let port = System.bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let listener = port.listen().unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| std::net::TcpStream::connect_timeout(&address, STOP_TIMEOUT);
        (0..300)
            .map(connect)
            .collect::<io::Result<Vec<_>>>()
            .unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_signal_ends_a_server_whose_node_is_still_starting() {
        let dir = tempfile::tempdir().unwrap();
        let lookup = |setting: &Setting| {
            let value = match setting.flag {
                "cluster-peers" | "cluster-self" => "127.0.0.1:5225",
                "data-dir" => dir.path().to_str().unwrap(),
                _ => return None,
            };
            Some((Source::Flag, value.to_owned()))
        };
        let config = Config::resolve(&lookup).unwrap();
        let host = SlowStart(Notify::new());
        let signal = async {
            host.0.notified().await;
            "SIGTERM"
        };
        let served = serve(config, ReloadStatus::default().into(), &host, signal);
        timeout(STOP_TIMEOUT, served).await.unwrap().unwrap();
    }
}
