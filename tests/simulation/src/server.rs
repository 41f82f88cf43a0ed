//! The process of a real server: [`ticketing_server::start::serve`] on a simulated machine.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft::Node;
use raft::type_config::TypeConfig;
use storage::{Options, SimulatedDisk, Storage};
use support::clock::Clock;
use support::net::BoundPort;
use ticketing_server::admin;
use ticketing_server::config::Config;
use ticketing_server::reload::ReloadStatus;
use ticketing_server::sessions::ServerView;
use ticketing_server::start::{Error, Host, serve};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::context::{HostId, ServerClock, now_ms};
use crate::network::Network;
use crate::process::Process;

/// Small segments, so that the log often goes on to the next one.
const SEGMENT_BYTES: u32 = 32 << 10;

/// More than any snapshot while a disk is full, as on a real node. The records of jobs add about
/// 32 KiB a minute, and faults begin in the first minute.
const SNAPSHOT_BYTES: u64 = 96 << 10;

/// The pause between two health checks.
const HEALTH_PAUSE: Duration = Duration::from_millis(500);

/// How long the answer "ready" counts, in milliseconds: the pause, and the time for the next
/// answer.
const READY_MS: u64 = 1_500;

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

/// The machine as one process of a server sees it.
pub(crate) struct Machine {
    pub(crate) network: Network,
    pub(crate) clock: Arc<ServerClock>,
    pub(crate) disk: SimulatedDisk,
    /// The disk that the server has once it has set its data aside.
    pub(crate) empty_disk: SimulatedDisk,
    pub(crate) parts: Mutex<Parts>,
}

/// The parts that the server has made so far.
#[derive(Default)]
pub(crate) struct Parts {
    pub(crate) has_set_data_aside: bool,
    pub(crate) storage: Option<Storage>,
    pub(crate) node: Option<Arc<Node>>,
    /// Until when its last health check counts as passed, in milliseconds.
    ready_until: Arc<AtomicU64>,
}

impl Machine {
    pub(crate) fn parts(&self) -> MutexGuard<'_, Parts> {
        self.parts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Host for Machine {
    async fn open_data(&self, _dir: &Path) -> Result<Storage, Error> {
        let mut parts = self.parts();
        let storage = open_storage(match parts.has_set_data_aside {
            true => &self.empty_disk,
            false => &self.disk,
        })?;
        parts.storage = Some(storage.clone());
        Ok(storage)
    }

    async fn cluster_of_data(&self, _dir: &Path) -> Result<Option<u128>, Error> {
        Ok(Storage::cluster_id_on(&self.disk))
    }

    async fn set_data_aside(&self, dir: &Path) -> Result<PathBuf, Error> {
        self.parts().has_set_data_aside = true;
        Ok(dir.to_owned())
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<BoundPort> {
        Ok(BoundPort::Simulated(self.network.listen(address)))
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock) as _
    }

    fn started(&self, server: &ServerView, node: Option<&Arc<Node>>) {
        let mut parts = self.parts();
        parts.node = node.cloned();
        let ready_until = Arc::clone(&parts.ready_until);
        tokio::spawn(check_health(server.clone(), node.cloned(), ready_until));
    }
}

/// Asks the server for its readiness again and again, as an orchestrator does.
async fn check_health(server: ServerView, node: Option<Arc<Node>>, ready_until: Arc<AtomicU64>) {
    loop {
        let is_ready = admin::is_ready(server.clone(), node.clone()).await;
        let until = if is_ready { now_ms() + READY_MS } else { 0 };
        ready_until.store(until, Ordering::Relaxed);
        sleep(HEALTH_PAUSE).await;
    }
}

/// The process of a server.
pub(crate) struct ServerProcess {
    // Dropped first: tasks let go of the storage.
    pub(crate) process: Process<Result<(), String>>,
    pub(crate) machine: Arc<Machine>,
    pub(crate) disk_busy_until: u64,
    stop: Arc<Notify>,
}

impl ServerProcess {
    pub(crate) fn start(host: HostId, config: Config, machine: Machine) -> Self {
        let (machine, stop) = (Arc::new(machine), Arc::new(Notify::new()));
        let (own_machine, own_stop) = (Arc::clone(&machine), Arc::clone(&stop));
        let main = async move {
            let signal = async {
                own_stop.notified().await;
                "SIGTERM"
            };
            let files = ReloadStatus::default().into();
            let served = serve(config, files, &*own_machine, signal).await;
            served.map_err(|error| error.to_string())
        };
        Self {
            process: Process::start(host, main),
            machine,
            disk_busy_until: 0,
            stop,
        }
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        self.stop.notify_one();
    }

    /// Returns true if it passed its last health check.
    pub(crate) fn is_ready(&self) -> bool {
        now_ms() < self.machine.parts().ready_until.load(Ordering::Relaxed)
    }

    /// Returns its store, once that is open.
    pub(crate) fn storage(&self) -> Option<Storage> {
        self.machine.parts().storage.clone()
    }

    /// Returns the result of a server that has ended by itself.
    pub(crate) fn into_result(self) -> Result<(), String> {
        // A store that is closed writes the rest of its queue.
        if let Some(storage) = self.storage() {
            storage.step();
        }
        let result = self.process.into_result();
        result.unwrap_or_else(|| Err("its main task panicked".to_owned()))
    }
}
