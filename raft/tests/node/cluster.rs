//! Clusters of real nodes in this process: real storage in temporary directories, real connections
//! on loopback, each node on its own thread. A node is killed by dropping it.

#[path = "../support/config.rs"]
pub(crate) mod test_config;

use std::fmt;
use std::net::{SocketAddr, TcpListener};
use std::panic::Location;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use engine::lock_table::{Applied, Attempt, Batch, Command, Grant, Outcome, Stamp};
use engine::{Activation, Feed, LeaderEpoch};
use raft::Status;
use raft::node::{Bootstrap, Config, ELECTION_TIMEOUT_MS, Error, HEARTBEAT_MS, Node, Overview};
use raft::transport::PeerCredentials;
use raft::type_config::Peer;
use storage::{Options, Storage};
use support::clock::{Clock, MonotonicClock};
use tempfile::TempDir;
use testkit::ports::free_address;
use testkit::wait::until;
use tokio::sync::mpsc;
use wire::{Key, Lease};

use self::test_config::{SNAPSHOT_ENTRIES, config};
use crate::link::Link;

/// How long anything may take before a test gives up. Generous: the machine may be busy.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(80);

/// The settings that the nodes of a cluster have in common.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) heartbeat_ms: u64,
    pub(crate) election_timeout_ms: u64,
    pub(crate) snapshot_entries: u64,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) clock: FaultyClock,
}

/// The clock of the product, which panics in the monitor when it is told to. Other tasks read it,
/// too, and go on.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultyClock(Arc<AtomicBool>);

impl FaultyClock {
    pub(crate) fn panic_in_monitor(&self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Clock for FaultyClock {
    fn now(&self) -> u64 {
        let is_monitor = Location::caller().file().ends_with("monitor.rs");
        assert!(
            !(is_monitor && self.0.load(Ordering::SeqCst)),
            "a defect, on purpose"
        );
        MonotonicClock.now()
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            heartbeat_ms: HEARTBEAT_MS,
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            snapshot_entries: SNAPSHOT_ENTRIES,
            bootstrap: Bootstrap::Auto,
            clock: FaultyClock::default(),
        }
    }
}

impl Settings {
    /// For tests in which the leader must stay. A stall of a whole timeout rightly ends its term.
    pub(crate) fn steady() -> Self {
        Self {
            heartbeat_ms: 500,
            election_timeout_ms: 5_000,
            ..Self::default()
        }
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.election_timeout_ms)
    }
}

/// The host of a node: its addresses and its data, whether it runs or not.
pub(crate) struct Host {
    pub(crate) peer: Peer,
    /// Where the node listens: its address, or the far end of its link.
    listens: String,
    /// Between the others and this node, if the network is to be cut.
    pub(crate) link: Option<Link>,
    pub(crate) data: PathBuf,
    pub(crate) node: Option<Running>,
}

/// A running node with a tiny coordinator.
pub(crate) struct Running {
    pub(crate) node: Node,
    coordinator: Arc<Mutex<Coordinator>>,
}

/// The messages of the feed, in order.
#[derive(Debug, Default)]
struct Coordinator {
    activations: Vec<Activation>,
    applied: Vec<(LeaderEpoch, Applied)>,
    sequence: u64,
}

pub(crate) struct Cluster {
    pub(crate) hosts: Vec<Host>,
    pub(crate) settings: Settings,
    directory: TempDir,
}

impl Cluster {
    /// A cluster of `size` nodes; none is started.
    pub(crate) fn stopped(size: usize, settings: Settings) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let hosts = (0..size).map(|number| {
            let raft = free_address();
            Host {
                listens: raft.clone(),
                peer: Peer {
                    client: format!("client-{number}:5225"),
                    raft,
                },
                link: None,
                data: directory.path().join(format!("node-{number}")),
                node: None,
            }
        });
        Self {
            hosts: hosts.collect(),
            settings,
            directory,
        }
    }

    /// Starts a cluster, and waits until a node serves.
    pub(crate) async fn started(size: usize, settings: Settings) -> Self {
        let mut cluster = Self::stopped(size, settings);
        for number in 0..size {
            cluster.start(number).await;
        }
        cluster.until_serving().await;
        cluster
    }

    /// The same with a link before each node.
    pub(crate) async fn stopped_with_links(size: usize, settings: Settings) -> Self {
        let mut cluster = Self::stopped(size, settings);
        for host in &mut cluster.hosts {
            host.listens = free_address();
            let near = host.peer.raft.parse().unwrap();
            host.link = Some(Link::open(near, host.listens.parse().unwrap()).await);
        }
        cluster
    }

    /// The same with a link before each node.
    pub(crate) async fn started_with_links(size: usize, settings: Settings) -> Self {
        let mut cluster = Self::stopped_with_links(size, settings).await;
        for number in 0..size {
            cluster.start(number).await;
        }
        cluster.until_serving().await;
        cluster
    }

    /// Adds a host with the addresses of another one but out of reach: as if that address had
    /// moved. Returns its number.
    pub(crate) fn add_impostor(&mut self, of: usize) -> usize {
        let number = self.hosts.len();
        self.hosts.push(Host {
            peer: self.hosts[of].peer.clone(),
            listens: free_address(),
            link: None,
            data: self.directory.path().join(format!("node-{number}")),
            node: None,
        });
        number
    }

    pub(crate) fn link(&mut self, number: usize) -> &mut Link {
        self.hosts[number]
            .link
            .as_mut()
            .expect("started with links")
    }

    /// Where the node itself listens, behind its link.
    pub(crate) fn listens(&self, number: usize) -> SocketAddr {
        self.hosts[number].listens.parse().unwrap()
    }

    /// Cuts the network between two running nodes that have links, in both directions.
    pub(crate) fn separate(&self, one: usize, other: usize) {
        for (near, far) in [(one, other), (other, one)] {
            let id = self.node(far).overview().node_id;
            self.hosts[near].link.as_ref().unwrap().bar(id);
        }
    }

    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.hosts.iter().map(|host| host.peer.clone()).collect()
    }

    pub(crate) async fn start(&mut self, number: usize) {
        let peers = self.peers();
        let started = self.try_start(number, peers, self.settings.bootstrap).await;
        started.unwrap_or_else(|error| panic!("node {number}: {error}"));
    }

    pub(crate) async fn try_start(
        &mut self,
        number: usize,
        peers: Vec<Peer>,
        bootstrap: Bootstrap,
    ) -> Result<(), Error> {
        let host = &mut self.hosts[number];
        let listener = listen(&host.listens).await;
        let storage = open(host.data.clone()).await?;
        let (node, feed) = Node::start(Config {
            bootstrap,
            heartbeat_ms: self.settings.heartbeat_ms,
            election_timeout_ms: self.settings.election_timeout_ms,
            snapshot_entries: self.settings.snapshot_entries,
            clock: Arc::new(self.settings.clock.clone()),
            ..config(host.peer.clone(), peers, listener, storage)
        })
        .await?;
        let coordinator = Arc::default();
        tokio::spawn(receive(feed, Arc::clone(&coordinator)));
        host.node = Some(Running { node, coordinator });
        Ok(())
    }

    /// Kills a node: its sockets close, nothing is said or flushed.
    pub(crate) fn kill(&mut self, number: usize) -> Running {
        self.hosts[number].node.take().expect("it runs")
    }

    pub(crate) fn node(&self, number: usize) -> &Running {
        self.hosts[number].node.as_ref().expect("it runs")
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = (usize, &Running)> {
        let hosts = self.hosts.iter().enumerate();
        hosts.filter_map(|(number, host)| Some((number, host.node.as_ref()?)))
    }

    /// Moves a node's data away, as if its disk were lost; returns where it is now.
    pub(crate) fn lose_disk(&self, number: usize) -> PathBuf {
        let lost = self.directory.path().join(format!("lost-{number}"));
        std::fs::rename(&self.hosts[number].data, &lost).unwrap();
        lost
    }

    /// The node that serves at this moment, with its epoch.
    pub(crate) fn serving(&self) -> Option<(usize, LeaderEpoch)> {
        let serving = self
            .running()
            .filter_map(|(number, node)| Some((number, node.serving()?)));
        serving.max_by_key(|(number, _)| self.node(*number).status().term)
    }

    pub(crate) async fn until_serving(&self) -> (usize, LeaderEpoch) {
        self.until("a node serves", |cluster| cluster.serving())
            .await
    }

    /// Waits until `condition` gives something, and shows the nodes when it takes too long.
    pub(crate) async fn until<T>(&self, what: &str, condition: impl Fn(&Self) -> Option<T>) -> T {
        self.within(TEST_TIMEOUT, what, condition).await
    }

    pub(crate) async fn within<T>(
        &self,
        patience: Duration,
        what: &str,
        condition: impl Fn(&Self) -> Option<T>,
    ) -> T {
        let what = fmt::from_fn(|f| write!(f, "{what}\n{}", self.show()));
        until(what, patience, || condition(self)).await
    }

    /// Acquires `key`, which no other call asks for, on the node that serves, until it is granted.
    /// A batch whose epoch ended before its outcome was known may be applied after all: the key is
    /// then held by the grant that was asked for here.
    pub(crate) async fn acquire(&self, key: &str) -> Grant {
        let deadline = Instant::now() + TEST_TIMEOUT;
        let mut is_first = true;
        loop {
            let (number, epoch) = self.until_serving().await;
            let node = self.node(number);
            let sequence = node.propose(epoch, acquire_command(key));
            let applied = self.until("the batch is decided", |_| {
                node.outcome(sequence)
                    .map(Some)
                    .or(node.is_over(epoch).then_some(None))
            });
            match applied.await.map(|applied| applied.outcomes[0].clone()) {
                Some(Outcome::Acquired(Attempt::Granted(grant))) => return grant,
                Some(Outcome::Acquired(Attempt::Held(grant))) if !is_first => return grant,
                Some(other) => panic!("{key}: {other:?}\n{}", self.show()),
                None => assert!(
                    Instant::now() < deadline,
                    "no grant of {key}\n{}",
                    self.show()
                ),
            }
            is_first = false;
        }
    }

    /// Waits until all running nodes have applied the same log, and checks that it gave the same.
    pub(crate) async fn until_equal(&self) {
        let progress = |cluster: &Self| -> Vec<_> {
            cluster
                .running()
                .map(|(_, node)| node.node.overview().progress)
                .collect()
        };
        self.until("all nodes have applied the same entries", |cluster| {
            let all = progress(cluster);
            let same = |p: &raft::state_machine::Progress| {
                p.last_applied == all[0].last_applied && p.last_applied.is_some()
            };
            (all.iter().all(same) && all == progress(cluster)).then(|| {
                assert!(
                    all.iter().all(|p| *p == all[0]),
                    "diverged\n{}",
                    cluster.show()
                );
            })
        })
        .await;
    }

    pub(crate) fn show(&self) -> String {
        let lines = self.running().map(|(number, node)| {
            let coordinator = node.coordinator.lock().unwrap();
            let last = coordinator
                .activations
                .last()
                .map(|activation| activation.epoch);
            format!(
                "node {number}: {:#?}\n  {:?}\n  activated: {last:?}, applied: {}\n",
                node.node.overview(),
                node.status(),
                coordinator.applied.len(),
            )
        });
        lines.collect()
    }
}

impl Running {
    pub(crate) fn status(&self) -> Status {
        self.node.status().borrow().clone()
    }

    pub(crate) fn overview(&self) -> Overview {
        self.node.overview()
    }

    /// The epoch in which this node may serve now.
    pub(crate) fn serving(&self) -> Option<LeaderEpoch> {
        let last = self
            .activations()
            .last()
            .map(|activation| activation.epoch)?;
        (!self.is_over(last)).then_some(last)
    }

    pub(crate) fn is_over(&self, epoch: LeaderEpoch) -> bool {
        self.status().revoked >= epoch
    }

    pub(crate) fn activations(&self) -> Vec<Activation> {
        self.coordinator.lock().unwrap().activations.clone()
    }

    /// Proposes one command and returns the sequence of its batch.
    pub(crate) fn propose(&self, epoch: LeaderEpoch, command: Command) -> u64 {
        self.propose_batch(epoch, vec![command])
    }

    pub(crate) fn propose_batch(&self, epoch: LeaderEpoch, commands: Vec<Command>) -> u64 {
        let sequence = {
            let mut coordinator = self.coordinator.lock().unwrap();
            coordinator.sequence += 1;
            coordinator.sequence
        };
        let batch = Batch {
            origin: self.node.origin(),
            sequence,
            stamp: Stamp(0),
            commands,
        };
        self.node.propose(epoch, batch);
        sequence
    }

    /// The outcome of the batch with this sequence, once it was applied.
    pub(crate) fn outcome(&self, sequence: u64) -> Option<Applied> {
        let coordinator = self.coordinator.lock().unwrap();
        let own = coordinator.applied.iter().rev().map(|(_, applied)| applied);
        own.into_iter()
            .find(|a| a.origin == self.node.origin() && a.sequence == sequence)
            .cloned()
    }
}

pub(crate) fn acquire_command(key: &str) -> Command {
    let key: Key = key.parse().unwrap();
    Command::Acquire {
        key,
        lease: Lease::from_seconds(200).unwrap(),
    }
}

async fn receive(mut feed: mpsc::Receiver<Feed>, coordinator: Arc<Mutex<Coordinator>>) {
    while let Some(message) = feed.recv().await {
        let mut coordinator = coordinator.lock().unwrap();
        match message {
            Feed::Activated(activation) => coordinator.activations.push(activation),
            Feed::Applied { epoch, applied } => coordinator.applied.push((epoch, applied)),
            Feed::FormatVersion(_) => {}
        }
    }
}

/// Opens a data directory, once the process or node before has let go of it.
pub(crate) async fn open(data: PathBuf) -> Result<Storage, storage::Error> {
    let options = Options {
        segment_bytes: 1 << 20,
        ..Options::default()
    };
    let opened = tokio::task::spawn_blocking(move || Storage::open(&data, options));
    opened.await.unwrap()
}

/// Listens at `address`, as soon as the node that had it before has let it go.
async fn listen(address: &str) -> TcpListener {
    let what = format!("{address} is free");
    until(what, TEST_TIMEOUT, || TcpListener::bind(address).ok()).await
}
