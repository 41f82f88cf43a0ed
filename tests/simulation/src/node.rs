//! A host with a disk and the process of a real server: node, driver and sessions, put together as
//! `ticketing::node` does it, on a simulated machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use checker::history::Damage;
use engine::coordinator::Limits;
use fastrand::Rng;
use raft::node::{
    Bootstrap, Config, ELECTION_TIMEOUT_MS, HEARTBEAT_MS, Overview, Role, others_serve,
};
use raft::transport::PeerCredentials;
use raft::type_config::{Peer, TypeConfig};
use raft::{Node, Replica};
use storage::{Crash, Options, SimulatedDisk, Storage};
use support::format_version::{VERSION_MAX, VERSION_MIN};
use support::net::{BoundPort, TcpListener};
use ticketing::identities::Identities;
use ticketing::server::{Server, ServerConfig};
use tokio::sync::watch;
use wire::AuthToken;

use crate::context::{HostId, ServerClock, enter, now_ms};
use crate::network::{Network, address_of};
use crate::process::Process;
use crate::settings::Settings;

pub(crate) const CLIENT_PORT: u16 = 5225;
pub(crate) const PEER_PORT: u16 = 6225;

/// Small segments, so that the log often goes on to the next one.
const SEGMENT_BYTES: u32 = 32 << 10;

/// More than the snapshot of any workload.
const SNAPSHOT_BYTES: u64 = 16 << 10;

/// Enough for all clients, and few enough for a stranger to take all.
const CONNECTIONS_MAX: usize = 256;

/// The time in which a node reads its whole data directory, in milliseconds.
pub(crate) const SCRUB_PERIOD_MS: u64 = 3_000;

/// Short, so that the switch to a newer format meets other faults.
const DOWNGRADE_PERIOD: Duration = Duration::from_secs(1);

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

/// Opens the data directory on a disk and its log, each of which may find damage.
pub(crate) fn open_storage(disk: &SimulatedDisk) -> Result<Storage, storage::Error> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        snapshot_bytes: SNAPSHOT_BYTES,
        ..Options::default()
    };
    let storage = Storage::open_simulated(disk, &options)?;
    storage.log_store::<TypeConfig>()?;
    Ok(storage)
}

/// Returns true if a node names itself as the leader.
pub(crate) fn leads(seen: &Overview) -> bool {
    let leader = seen.heard_leader.as_ref();
    seen.role == Role::Leader && leader.is_some_and(|leader| leader.id == seen.node_id)
}

/// A host that a node lives on.
pub(crate) struct NodeHost {
    pub(crate) id: HostId,
    /// The addresses that the node is started with.
    pub(crate) own: Peer,
    pub(crate) disk: SimulatedDisk,
    /// The state that the running server showed at the last look.
    pub(crate) seen: Option<Overview>,
    /// How many faults keep the server from being started.
    pub(crate) kept_down: u32,
    /// How many faults keep its process from running.
    pub(crate) paused: u32,
    /// How many faults keep its process and its clock from running.
    pub(crate) suspended: u32,
    /// The server is not started before this time, in milliseconds.
    pub(crate) restart_at: u64,
    /// Damage for which the node may refuse its data.
    pub(crate) damage: Option<Damage>,
    /// True once an operator has asked to remove the node, which ends it.
    pub(crate) may_be_removed: bool,
    /// The greatest format version that its build reads.
    pub(crate) version_read: u8,
    /// True if it had a newer build before, so that the cluster may have gone on without it.
    pub(crate) is_downgraded: bool,
    settings: Settings,
    network: Network,
    random: Rng,
    clock: Arc<ServerClock>,
    clock_slow_permille: u64,
    is_disk_full: bool,
    server: Option<ServerProcess>,
    /// The process of a server that has found damage, while it asks whether the others serve.
    asking: Option<Process<Result<(), String>>>,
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
    pub(crate) fn new(id: HostId, settings: &Settings, network: Network, mut random: Rng) -> Self {
        Self {
            id,
            own: peer(id),
            disk: SimulatedDisk::new(random.u64(..)),
            seen: None,
            // A spare host waits for the fault that uses it.
            kept_down: u32::from(id.0 >= settings.nodes),
            paused: 0,
            suspended: 0,
            restart_at: 0,
            damage: None,
            may_be_removed: false,
            version_read: if id.0 < settings.nodes {
                VERSION_MIN
            } else {
                VERSION_MAX
            },
            is_downgraded: false,
            settings: settings.clone(),
            network,
            clock: Arc::new(ServerClock {
                offset: (id.0 as u64 + 1) * 1_000_000_000_000,
                lost_ms: AtomicU64::new(0),
            }),
            clock_slow_permille: random.u64(..=settings.clock_slow_permille_max),
            random,
            is_disk_full: false,
            server: None,
            asking: None,
        }
    }

    /// Returns its client address.
    pub(crate) fn address(&self) -> String {
        peer(self.id).client
    }

    pub(crate) fn is_running(&self) -> bool {
        self.server.is_some() || self.asking.is_some()
    }

    /// Gives the stopped server the build that reads up to this format version.
    pub(crate) fn install(&mut self, version: u8) {
        tracing::info!(node = self.id.0, version, "gets a build");
        if version != self.version_read {
            self.is_downgraded = version < self.version_read;
        }
        self.version_read = version;
    }

    /// Starts the server. An error says why it does not start.
    pub(crate) fn start(&mut self) -> Result<(), String> {
        enter(self.id);
        self.network.switch_on(self.id);
        self.network.attach_disk(self.id, self.disk.clone());
        tracing::info!("starts");
        self.disk.set_full(self.is_disk_full);
        match open_storage(&self.disk) {
            Ok(storage) => self.start_on(storage),
            // Without a fault that did the damage, a rebuild would hide a defect of the store.
            Err(damage @ storage::Error::Corrupted { .. }) if self.damage.is_some() => {
                self.asking = Some(Process::start(self.id, ask(self.peers(), damage)));
            }
            Err(error) => return Err(error.to_string()),
        }
        self.step()
    }

    /// Returns the nodes that the server's settings name: on a spare host, all that there may be.
    fn peers(&self) -> Vec<Peer> {
        let first = |count| (0..count).map(HostId).map(peer).collect::<Vec<_>>();
        let initial = first(self.settings.nodes);
        if initial.contains(&self.own) {
            initial
        } else {
            first(self.settings.node_hosts())
        }
    }

    fn start_on(&mut self, storage: Storage) {
        let (own, clock) = (self.own.clone(), Arc::clone(&self.clock));
        let listen = |port| self.network.listen(address_of(self.id, port));
        let config = Config {
            own: own.clone(),
            peers: self.peers(),
            listener: BoundPort::Simulated(listen(PEER_PORT)),
            credentials: credentials(),
            bootstrap: Bootstrap::Auto,
            heartbeat_ms: HEARTBEAT_MS,
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            storage: storage.clone(),
            snapshot_entries: self.settings.snapshot_entries,
            downgrade_period: DOWNGRADE_PERIOD,
            token_floor: Default::default(),
            replace_after: Duration::ZERO,
            scrub_period: Duration::from_millis(SCRUB_PERIOD_MS),
            clock: Arc::clone(&clock) as _,
        };
        let server = ServerConfig {
            identities: Identities::unnamed([AuthToken::default()]).into(),
            tls: None,
            connections_max: CONNECTIONS_MAX,
            own: Some(own.client),
            limits: Limits {
                waiters_per_key_max: self.settings.waiters_per_key_max,
                ..LIMITS
            },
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
    }

    /// Lets the server run for a millisecond. An error says why it has ended by itself.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        let serving = self.server.as_mut().map(|server| &mut server.process);
        let Some(process) = serving.or(self.asking.as_mut()) else {
            return Ok(());
        };
        if self.suspended > 0
            || now_ms() * self.clock_slow_permille % 1000 >= 1000 - self.clock_slow_permille
        {
            self.clock.lost_ms.fetch_add(1, Ordering::Relaxed);
            process.skip();
        } else if self.paused == 0 {
            process.step();
            self.step_disk();
        }
        if self.disk.has_crashed() {
            self.crash(Crash::Kill);
        }
        if let Some(asked) = self.asking.take_if(|asking| asking.has_ended()) {
            result_of(asked)?;
            self.wipe();
        }
        let Some(server) = self.server.take_if(|server| server.process.has_ended()) else {
            return Ok(());
        };
        self.seen = None;
        server.storage.step();
        let result = result_of(server.process);
        drop(server.storage);
        if self.disk.has_crashed() {
            self.disk = self.disk.after(Crash::Kill);
        }
        result
    }

    /// Lets the log write what waits, unless the disk is still busy.
    fn step_disk(&mut self) {
        let Some(server) = &mut self.server else {
            return;
        };
        let is_busy = now_ms() < server.disk_busy_until || self.network.disk_stall_ms() > 0;
        if !is_busy && !self.disk.has_crashed() {
            // Raft hears of it in the time of its runtime.
            let _runtime = server.process.enter();
            server.storage.step();
            server.disk_busy_until = now_ms() + self.network.disk_ms();
        }
    }

    /// Ends the server at once. What the next one finds depends on the kind of crash.
    pub(crate) fn crash(&mut self, crash: Crash) {
        if crash == Crash::PowerCut {
            self.network.switch_off(self.id);
        }
        // First of all: what ends now writes nothing to this disk any more.
        self.disk = self.disk.after(crash);
        self.server = None;
        self.asking = None;
        self.seen = None;
    }

    /// Kills the server, and gives the host another disk, which has no damage.
    pub(crate) fn replace_disk(&mut self, disk: SimulatedDisk) {
        self.crash(Crash::Kill);
        self.disk = disk;
        self.damage = None;
        (self.is_disk_full, self.may_be_removed) = (false, false);
    }

    /// Kills the server, and gives the host an empty disk.
    pub(crate) fn wipe(&mut self) {
        tracing::info!(node = self.id.0, "gets an empty disk");
        let disk = SimulatedDisk::new(self.random.u64(..));
        self.replace_disk(disk);
    }

    /// Takes all room on the disk, also for the servers that start later, or gives it back.
    pub(crate) fn set_disk_full(&mut self, is_full: bool) {
        self.is_disk_full = is_full;
        self.disk.set_full(is_full);
    }

    /// Asks the server to end in order.
    pub(crate) fn terminate(&mut self) {
        self.asking = None;
        if let Some(server) = &self.server {
            server.stop.send_replace(true);
        }
    }

    /// Calls the node inside its runtime, if it runs.
    pub(crate) fn with_node<T>(&self, call: impl FnOnce(&Arc<Node>) -> T) -> Option<T> {
        let server = self.server.as_ref()?;
        let _runtime = server.process.enter();
        server.node.get().map(call)
    }

    /// Has the node transfer the lead, if it leads.
    pub(crate) fn transfer(&self) {
        self.with_node(|node| {
            let node = Arc::clone(node);
            tokio::spawn(async move { drop(node.transfer(None).await) });
        });
    }

    /// Returns the store of the running server.
    pub(crate) fn storage(&self) -> Option<&Storage> {
        self.server.as_ref().map(|server| &server.storage)
    }

    /// Brings [`seen`](Self::seen) up to date.
    pub(crate) fn look(&mut self) {
        self.seen = self.with_node(|node| node.overview());
    }
}

fn credentials() -> PeerCredentials {
    PeerCredentials::of_secrets(&["secret"])
}

fn result_of(ended: Process<Result<(), String>>) -> Result<(), String> {
    let result = ended.into_result();
    result.unwrap_or_else(|| Err("its main task panicked".to_owned()))
}

/// Succeeds if a server with this damage may give its data up.
async fn ask(peers: Vec<Peer>, damage: storage::Error) -> Result<(), String> {
    let election_timeout = Duration::from_millis(ELECTION_TIMEOUT_MS);
    let may_rebuild = others_serve(&peers, credentials(), election_timeout).await;
    may_rebuild.then_some(()).ok_or_else(|| damage.to_string())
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
