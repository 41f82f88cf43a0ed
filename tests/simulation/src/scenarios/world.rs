//! A cluster and its clients, which a scenario moves through virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use callers::Dialer as _;
use checker::history::{HistoryRecords, Recorder, RunInfo};
use client::Client;
use fastrand::Rng;

use crate::cluster::Cluster;
use crate::context::{HostId, moment, now_ms, set_now_ms};
use crate::inspect::LOOK_MS;
use crate::network::Network;
use crate::node::peer;
use crate::process::Process;
use crate::settings::Settings;

/// The limit for steps whose speed is not the subject.
pub(super) const PATIENCE_MS: u64 = 30_000;

/// The time that clients ask to have for their work.
pub(super) const BUDGET: Duration = Duration::from_millis(100);

/// The observations of the clients.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) holders: AtomicU64,
    pub(super) is_lost: AtomicBool,
    /// When the acquire that is in flight began.
    pub(super) acquire_began_ms: AtomicU64,
}

/// A cluster and the processes of its clients.
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) clients: Vec<Process<()>>,
    pub(super) client_host: HostId,
    pub(super) observed: Arc<Observed>,
    /// If set, every sync of a log takes so many milliseconds.
    pub(super) sync_ms: Option<u64>,
}

impl World {
    pub(super) fn new(settings: &Settings) -> Self {
        let mut random = Rng::with_seed(settings.seed);
        let network = Network::new(random.u64(..), settings.hosts(), settings.latency.clone());
        support::machine::simulate(Arc::new(network.clone()));
        let recorder = Recorder::new(moment, HistoryRecords::default(), RunInfo::default());
        Self {
            cluster: Cluster::new(settings, network, Arc::new(recorder), &mut random),
            clients: Vec::new(),
            client_host: HostId(settings.node_hosts()),
            observed: Arc::default(),
            sync_ms: None,
        }
    }

    pub(super) fn start_client<Work>(&mut self, work: fn(Client, Arc<Observed>) -> Work)
    where
        Work: Future<Output = ()> + Send + 'static,
    {
        let address = |node| peer(HostId(node)).client;
        let nodes: Vec<_> = (0..self.cluster.size).map(address).collect();
        let (network, observed) = (self.cluster.network.clone(), Arc::clone(&self.observed));
        self.clients
            .push(Process::start(self.client_host, async move {
                let client = network.official_client(&nodes);
                work(client.expect("the addresses are valid"), observed).await;
            }));
    }

    pub(super) fn leader(&self) -> usize {
        self.cluster.leader.expect("a calm cluster has a leader").0
    }

    pub(super) fn holders(&self) -> u64 {
        self.observed.holders.load(Relaxed)
    }

    pub(super) fn step(&mut self) {
        if let Some(ms) = self.sync_ms {
            // The stall of an idle disk moves along, so it ends that long after a write arrives.
            let hosts = self.cluster.nodes.iter();
            for host in hosts.filter(|host| !host.has_unwritten()) {
                self.cluster.network.stall_disk(host.id, ms);
            }
        }
        self.cluster.network.deliver();
        self.cluster.step();
        if now_ms().is_multiple_of(LOOK_MS) {
            self.cluster.look();
        }
        self.clients.iter_mut().for_each(Process::step);
        set_now_ms(now_ms() + 1);
    }

    /// Lets time pass. Returns the greatest age that an acquire of the loop reached in it.
    pub(super) fn pass(&mut self, ms: u64) -> u64 {
        let mut longest = 0;
        for _ in 0..ms {
            self.step();
            let began = self.observed.acquire_began_ms.load(Relaxed);
            longest = longest.max(now_ms().saturating_sub(began));
        }
        longest
    }

    /// Returns the time until `has_come`, and fails if that exceeds `ms_max`.
    pub(super) fn until(
        &mut self,
        what: &str,
        ms_max: u64,
        has_come: impl Fn(&Self) -> bool,
    ) -> Result<u64, String> {
        for ms in 0..=ms_max {
            if has_come(self) {
                return Ok(ms);
            }
            self.step();
        }
        Err(format!("{what} did not come within {ms_max} ms"))
    }
}
