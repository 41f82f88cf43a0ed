//! A host with a disk, a clock and the settings of a server, which it starts and stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use checker::history::Damage;
use engine::lock_table::TokenFloor;
use fastrand::Rng;
use raft::Node;
use raft::node::{Overview, Role};
use raft::type_config::Peer;
use storage::{Crash, SimulatedDisk, Storage};
use support::format_version::VERSION_MAX;
use ticketing_server::config::{Config, PeerAddress, Setting, Source};

use crate::context::{HostId, ServerClock, enter, now_ms};
use crate::durable::PromiseCheck;
use crate::network::{Network, address_of};
use crate::server::{Machine, ServerProcess};
use crate::settings::Settings;
use crate::tokens;

pub(crate) const CLIENT_PORT: u16 = 5225;
pub(crate) const PEER_PORT: u16 = 6225;

/// Enough for all clients, and few enough for a stranger to take all.
pub(crate) const CONNECTIONS_MAX: usize = 256;

/// The time in which a node reads its whole data directory, in milliseconds.
pub(crate) const SCRUB_PERIOD_MS: u64 = 3_000;

/// Short, so that the switch to a newer format meets other faults.
const DOWNGRADE_PERIOD: Duration = Duration::from_secs(1);

/// Returns the addresses of the node on a host.
pub(crate) fn peer(host: HostId) -> Peer {
    Peer {
        client: address_of(host, CLIENT_PORT).to_string(),
        raft: address_of(host, PEER_PORT).to_string(),
    }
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
    /// True once the node has ended because it was removed.
    pub(crate) was_removed: bool,
    /// The cluster that its data belongs to.
    pub(crate) cluster_id: Option<u128>,
    /// True if it runs on a copy of the data and settings of another node. Its state is not judged.
    pub(crate) is_clone: bool,
    /// The token floor in its settings.
    pub(crate) token_floor: TokenFloor,
    /// The greatest format version that its build reads.
    pub(crate) version_read: u8,
    /// The same for the build before an update.
    pub(crate) older_version: u8,
    /// True if it had a newer build before, so that the cluster may have gone on without it.
    pub(crate) is_downgraded: bool,
    /// The first vote or acknowledgement that it sent before it was durable.
    pub(crate) broken_promise: Option<String>,
    promises: PromiseCheck,
    settings: Settings,
    network: Network,
    random: Rng,
    clock: Arc<ServerClock>,
    clock_slow_permille: u64,
    is_disk_full: bool,
    server: Option<ServerProcess>,
    /// True if the running server has set its data aside.
    is_rebuilt: bool,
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
            was_removed: false,
            cluster_id: None,
            is_clone: false,
            token_floor: TokenFloor::default(),
            older_version: settings.older_version,
            version_read: if id.0 < settings.nodes {
                settings.older_version
            } else {
                VERSION_MAX
            },
            is_downgraded: false,
            broken_promise: None,
            promises: PromiseCheck::default(),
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
            is_rebuilt: false,
        }
    }

    /// Returns its client address.
    pub(crate) fn address(&self) -> String {
        peer(self.id).client
    }

    pub(crate) fn is_running(&self) -> bool {
        self.server.is_some()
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
        let machine = Machine {
            network: self.network.clone(),
            clock: Arc::clone(&self.clock),
            disk: self.disk.clone(),
            empty_disk: SimulatedDisk::new(self.random.u64(..)),
            parts: Default::default(),
        };
        self.is_rebuilt = false;
        self.promises = PromiseCheck::default();
        self.server = Some(ServerProcess::start(self.id, self.config(), machine));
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

    /// Returns the server's configuration: these variables, and the defaults of all others.
    fn config(&self) -> Config {
        let variable = |setting: &Setting| {
            let value = match setting.env {
                "SOCKET_BIND" => address_of(self.id, CLIENT_PORT).ip().to_string(),
                "ALLOW_NO_AUTH" | "ALLOW_PLAIN_HTTP" => "true".to_owned(),
                "ADMIN_BIND" => "off".to_owned(),
                "HTTP_BIND" => address_of(self.id, callers::HTTP_PORT).to_string(),
                "DATA_DIR" => "/sim".to_owned(),
                "CLUSTER_SELF" | "CLUSTER_PEERS" => self.own.client.clone(),
                "CLUSTER_SECRET" => "the secret of the cluster".to_owned(),
                "CLUSTER_BOOTSTRAP" if !self.settings.awaits_bootstrap => "auto".to_owned(),
                "CLUSTER_REPLACE_AFTER" => "0".to_owned(),
                // Without a fault that did the damage, a rebuild would hide a defect of the store.
                "CLUSTER_REBUILD" if self.damage.is_none() => "never".to_owned(),
                "CLUSTER_SCRUB_SECONDS" => (SCRUB_PERIOD_MS / 1000).to_string(),
                "CLUSTER_TOKEN_FLOOR" => self.token_floor.token.to_string(),
                "CLUSTER_QUARANTINE_SECONDS" => self.token_floor.quarantine_seconds.to_string(),
                "SNAPSHOT_ENTRIES" => self.settings.snapshot_entries.to_string(),
                "MAX_WAITERS" => self.settings.waiters_per_key_max.to_string(),
                "MAX_CONNECTIONS" => CONNECTIONS_MAX.to_string(),
                _ => return None,
            };
            Some((Source::Environment, value))
        };
        let mut config = Config::resolve(&variable).expect("the settings are valid");
        config.identities = tokens::accepted();
        // No variable allows an even number of peers, or a period of less than a minute.
        let cluster = config.cluster.as_mut().expect("it has peers");
        let address = |Peer { client, raft }| PeerAddress { client, raft };
        cluster.peers = self.peers().into_iter().map(address).collect();
        cluster.downgrade_period = DOWNGRADE_PERIOD;
        config
    }

    /// Lets the server run for a millisecond. An error says why it has ended by itself.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        let Some(ServerProcess { process, .. }) = &mut self.server else {
            return Ok(());
        };
        if self.suspended > 0
            || now_ms() * self.clock_slow_permille % 1000 >= 1000 - self.clock_slow_permille
        {
            self.clock.lost_ms.fetch_add(1, Ordering::Relaxed);
            process.skip();
        } else if self.paused == 0 {
            process.step();
            self.follow_rebuild();
            self.check_promises();
            self.step_disk();
        }
        if self.disk.has_crashed() {
            self.crash(Crash::Kill);
        }
        let Some(server) = self.server.take_if(|server| server.process.has_ended()) else {
            return Ok(());
        };
        self.seen = None;
        if let Some(storage) = server.storage() {
            self.cluster_id = storage.cluster_id();
        }
        let result = server.into_result();
        if self.disk.has_crashed() {
            self.disk = self.disk.after(Crash::Kill);
        }
        result
    }

    /// Takes over the empty disk of a server that has just set its corrupt data aside.
    fn follow_rebuild(&mut self) {
        if let Some(ServerProcess { machine, .. }) = &self.server
            && machine.parts().has_set_data_aside
            && !self.is_rebuilt
        {
            self.disk = machine.empty_disk.clone();
            self.network.attach_disk(self.id, self.disk.clone());
            (self.damage, self.is_rebuilt) = (None, true);
            (self.is_disk_full, self.may_be_removed) = (false, false);
        }
    }

    /// Compares what the server has just sent with its disk.
    fn check_promises(&mut self) {
        for promise in self.network.take_promises() {
            // Nothing is sent after a crash at an operation on the disk.
            if !self.disk.has_crashed()
                && let Err(broken) = self.promises.check(promise, &self.disk)
            {
                self.broken_promise.get_or_insert(broken);
            }
        }
    }

    /// Lets the log write what waits, unless the disk is still busy.
    fn step_disk(&mut self) {
        let Some(server) = &mut self.server else {
            return;
        };
        let is_busy = now_ms() < server.disk_busy_until || self.network.disk_stall_ms() > 0;
        if !is_busy
            && !self.disk.has_crashed()
            && let Some(storage) = server.storage()
        {
            // Raft hears of it in the time of its runtime.
            let _runtime = server.process.enter();
            storage.step();
            if !self.disk.has_failed() {
                self.promises.note_written(&storage);
            }
            server.disk_busy_until = now_ms() + self.network.disk_ms();
        }
    }

    /// Returns true if the server's log has records that wait for the disk.
    pub(crate) fn has_unwritten(&self) -> bool {
        let storage = self.server.as_ref().and_then(ServerProcess::storage);
        storage.is_some_and(|storage| storage.reserve().has_unwritten())
    }

    /// Ends the server at once. What the next one finds depends on the kind of crash.
    pub(crate) fn crash(&mut self, crash: Crash) {
        if crash == Crash::PowerCut {
            self.network.switch_off(self.id);
        }
        // First of all: what ends now writes nothing to this disk any more.
        self.disk = self.disk.after(crash);
        self.server = None;
        self.seen = None;
    }

    /// Kills the server, and gives the host another disk, which has no damage.
    pub(crate) fn replace_disk(&mut self, disk: SimulatedDisk) {
        self.crash(Crash::Kill);
        self.disk = disk;
        (self.damage, self.cluster_id, self.was_removed) = (None, None, false);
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
        if let Some(server) = &self.server {
            server.terminate();
        }
    }

    /// Returns true if the server passed its last health check.
    pub(crate) fn is_ready(&self) -> bool {
        self.server.as_ref().is_some_and(ServerProcess::is_ready)
    }

    /// Calls the node inside its runtime, if it runs.
    pub(crate) fn with_node<T>(&self, call: impl FnOnce(&Arc<Node>) -> T) -> Option<T> {
        let server = self.server.as_ref()?;
        let _runtime = server.process.enter();
        let node = server.machine.parts().node.clone();
        node.as_ref().map(call)
    }

    /// Has the node transfer the lead, if it leads.
    pub(crate) fn transfer(&self) {
        self.with_node(|node| {
            let node = Arc::clone(node);
            tokio::spawn(async move { drop(node.transfer(None).await) });
        });
    }

    /// Returns the store of the running server.
    pub(crate) fn storage(&self) -> Option<Storage> {
        self.server.as_ref()?.storage()
    }

    /// Brings [`seen`](Self::seen) up to date.
    pub(crate) fn look(&mut self) {
        let seen = self.with_node(|node| node.overview());
        if let Some(seen) = &seen {
            self.cluster_id = seen.cluster_id;
        }
        self.seen = seen.filter(|_| !self.is_clone);
    }
}
