//! A host with a disk and the process of a real server: node, driver and sessions, put together as
//! `ticketing::node` does it, on a simulated machine.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use checker::history::NodeStatus;
use engine::coordinator::Limits;
use raft::node::{Bootstrap, Config, ELECTION_TIMEOUT_MS, HEARTBEAT_MS, Role};
use raft::transport::PeerCredentials;
use raft::type_config::Peer;
use raft::{Node, Replica};
use storage::{Crash, Options, SimulatedDisk, Storage};
use support::net::{BoundPort, TcpListener};
use ticketing::identities::Identities;
use ticketing::server::{Server, ServerConfig};
use tokio::sync::watch;
use wire::AuthToken;

use crate::context::{HostId, ServerClock, enter, now_ms};
use crate::network::{Network, address_of};
use crate::process::Process;

const CLIENT_PORT: u16 = 5225;
const PEER_PORT: u16 = 6225;

/// Small segments, so that the log often goes on to the next one.
const SEGMENT_BYTES: u32 = 64 << 10;

/// More operations than any run has.
const OPERATIONS_NEVER: u64 = 1 << 60;

/// An update is never due.
const DOWNGRADE_PERIOD: Duration = Duration::from_secs(1 << 30);

/// The same limits as those of a server without settings.
const LIMITS: Limits = Limits {
    waiters_per_key_max: 2048,
    waiters_max: 16_384,
    acquires_in_flight_max: 4096,
};

/// Returns the addresses of the node on a host.
pub(crate) fn peer(host: HostId) -> Peer {
    Peer {
        client: address_of(host, CLIENT_PORT).to_string(),
        raft: address_of(host, PEER_PORT).to_string(),
    }
}

/// A host that a node lives on.
pub(crate) struct NodeHost {
    pub(crate) id: HostId,
    network: Network,
    disk: SimulatedDisk,
    members: Vec<Peer>,
    snapshot_entries: u64,
    server: Option<ServerProcess>,
    /// The process gets no time before this moment.
    pub(crate) paused_until: u64,
}

/// The process of a server.
struct ServerProcess {
    // Dropped first: tasks let go of the storage.
    process: Process<Result<(), String>>,
    storage: Storage,
    node: Arc<OnceLock<Arc<Node>>>,
    stop: watch::Sender<bool>,
    disk_busy_until: u64,
}

impl NodeHost {
    pub(crate) fn new(
        id: HostId,
        network: Network,
        disk: SimulatedDisk,
        members: Vec<Peer>,
        snapshot_entries: u64,
    ) -> Self {
        Self {
            id,
            network,
            disk,
            members,
            snapshot_entries,
            server: None,
            paused_until: 0,
        }
    }

    /// Returns its client address.
    pub(crate) fn address(&self) -> String {
        peer(self.id).client
    }

    pub(crate) fn is_running(&self) -> bool {
        self.server.is_some()
    }

    /// Starts the server. An error says why it does not start.
    pub(crate) fn start(&mut self) -> Result<(), String> {
        enter(self.id);
        self.network.switch_on(self.id);
        self.network.attach_disk(self.id, self.disk.clone());
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            ..Options::default()
        };
        let storage =
            Storage::open_simulated(&self.disk, &options).map_err(|error| error.to_string())?;
        let own = peer(self.id);
        let clock = Arc::new(ServerClock {
            offset: (self.id.0 as u64 + 1) * 1_000_000_000_000,
        });
        let listen = |port| self.network.listen(address_of(self.id, port));
        let config = Config {
            own: own.clone(),
            peers: self.members.clone(),
            listener: BoundPort::Simulated(listen(PEER_PORT)),
            credentials: PeerCredentials::of_secrets(&["secret"]),
            bootstrap: Bootstrap::Auto,
            heartbeat_ms: HEARTBEAT_MS,
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            storage: storage.clone(),
            snapshot_entries: self.snapshot_entries,
            downgrade_period: DOWNGRADE_PERIOD,
            token_floor: Default::default(),
            replace_after: Duration::ZERO,
            scrub_period: Duration::from_secs(10),
            clock: Arc::clone(&clock) as _,
        };
        let server = ServerConfig {
            identities: Identities::unnamed([AuthToken::default()]).into(),
            tls: None,
            connections_max: 1024,
            own: Some(own.client),
            limits: LIMITS,
            clock,
        };
        let port = TcpListener::Simulated(listen(CLIENT_PORT));
        let (stop, stopped) = watch::channel(false);
        let node = Arc::<OnceLock<Arc<Node>>>::default();
        let main = serve(config, port, server, Arc::clone(&node), stopped);
        self.server = Some(ServerProcess {
            process: Process::start(self.id, main),
            storage,
            node,
            stop,
            disk_busy_until: 0,
        });
        Ok(())
    }

    /// Lets the server run for a millisecond. Returns the result if it has ended by itself, or
    /// after it was asked to.
    pub(crate) fn step(&mut self) -> Option<Result<(), String>> {
        let server = self.server.as_mut()?;
        if now_ms() < self.paused_until {
            return None;
        }
        server.process.step();
        if now_ms() >= server.disk_busy_until && !self.disk.has_crashed() {
            // Raft hears of it in the time of its runtime.
            let runtime = server.process.enter();
            server.storage.step();
            drop(runtime);
            server.disk_busy_until = now_ms() + self.network.disk_ms();
        }
        if self.disk.has_crashed() {
            self.crash(Crash::Kill);
            return None;
        }
        if !server.process.has_ended() {
            return None;
        }
        let server = self.server.take()?;
        server.storage.step();
        let result = server.process.into_result();
        Some(result.unwrap_or_else(|| Err("its main task panicked".to_owned())))
    }

    /// Returns true while a server runs that was asked to end.
    pub(crate) fn is_stopping(&self) -> bool {
        let server = self.server.as_ref();
        server.is_some_and(|server| *server.stop.borrow())
    }

    /// Ends the server at once. What the next one finds depends on the kind of crash.
    pub(crate) fn crash(&mut self, crash: Crash) {
        if crash == Crash::PowerCut {
            self.network.switch_off(self.id);
        }
        // First of all: what ends now writes nothing to this disk any more.
        self.disk = self.disk.after(crash);
        self.server = None;
        self.paused_until = 0;
    }

    /// Has the server crash at one of its next operations on the disk.
    pub(crate) fn crash_at_write(&self, operations: u64, crash: Crash) {
        self.disk.crash_after(operations, crash);
    }

    /// Calls off a crash that has not happened.
    pub(crate) fn call_off_crash(&self) {
        self.disk.crash_after(OPERATIONS_NEVER, Crash::Kill);
    }

    /// Asks the server to end in order.
    pub(crate) fn terminate(&self) {
        if let Some(server) = &self.server {
            server.stop.send_replace(true);
        }
    }

    /// Has the node transfer the lead, if it leads.
    pub(crate) fn transfer(&self) {
        if let Some(server) = &self.server
            && let Some(node) = server.node.get().cloned()
        {
            let _runtime = server.process.enter();
            tokio::spawn(async move { drop(node.transfer(None).await) });
        }
    }

    /// Returns the state of the node, and true if it believes that it serves.
    pub(crate) fn status(&self) -> Option<(NodeStatus, bool)> {
        let server = self.server.as_ref()?;
        let node = server.node.get()?;
        let _runtime = server.process.enter();
        let overview = node.overview();
        let leads = overview
            .heard_leader
            .is_some_and(|leader| leader.id == overview.node_id && overview.role == Role::Leader);
        let status = NodeStatus {
            node: self.address(),
            term: overview.term,
            role: format!("{:?}", overview.role).to_lowercase(),
            applied: overview.progress.last_applied?.index(),
            snapshot: overview.snapshot,
            state_hash: format!("{:016x}", overview.progress.table.state_hash),
        };
        Some((status, leads))
    }
}

/// Runs a server until it is asked to stop, or fails.
async fn serve(
    config: Config,
    port: TcpListener,
    server: ServerConfig,
    running: Arc<OnceLock<Arc<Node>>>,
    mut stop: watch::Receiver<bool>,
) -> Result<(), String> {
    let own = config.own.client.clone();
    let (node, feed) = Node::start(config)
        .await
        .map_err(|error| error.to_string())?;
    let node = Arc::new(node);
    let replica = Replica::new(Arc::clone(&node), own, feed);
    let server = Server::start(port, server, replica);
    let mut server = server.map_err(|error| error.to_string())?;
    // It is set once.
    let _ = running.set(Arc::clone(&node));
    let stopped = async {
        // An error means that the host is gone, and with it this task.
        let _ = stop.wait_for(|stop| *stop).await;
    };
    tokio::select! {
        () = stopped => {}
        error = node.failed() => return Err(error.to_string()),
        () = server.failed() => return Err("the server for clients failed".to_owned()),
    }
    server.quiesce().await;
    node.hand_over().await;
    server.stop().await;
    node.shutdown().await;
    Ok(())
}
