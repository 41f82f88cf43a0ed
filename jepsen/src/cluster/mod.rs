//! The nodes under test: each a process of the server's binary on a host, a disk and a clock of its
//! own.

mod clock;
mod disk;
mod last_word;
mod node;
mod process;
mod settings;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::network::Host;
use checker::Error;
use checker::history::{Damage, EventKind, Recorder};

pub(crate) use clock::can_shift_clocks;
pub(crate) use disk::{FileSystem, PowerSwitch};
pub(crate) use node::{Node, Version, next_version};
pub(crate) use process::Process;
pub(crate) use settings::{
    DOWNGRADE_MINUTES, DOWNGRADE_MINUTES_MAX, ELECTION_TIMEOUT, SNAPSHOT_ENTRIES,
    SNAPSHOT_ENTRIES_DEFAULT, SNAPSHOT_ENTRIES_OFTEN, Settings, admin_address, client_address,
    election_ms, peer_address,
};

/// The nodes of one run.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// Nodes that are members only for a while.
    spares: Vec<Node>,
    /// For data and logs.
    dir: PathBuf,
    settings: Settings,
    recorder: Arc<Recorder>,
}

impl Cluster {
    /// Makes everything but the processes, on hosts that are there. `dir` is for data and logs.
    pub(crate) async fn prepare(
        count: usize,
        dir: &Path,
        settings: Settings,
        recorder: Arc<Recorder>,
    ) -> Result<Self, Error> {
        let mut nodes = Vec::new();
        for index in 0..count + settings.spares {
            let name = format!("node-{}", index + 1);
            nodes.push(Node::prepare(Host::Node(index), dir, &name, &settings).await?);
        }
        Ok(Self {
            spares: nodes.split_off(count),
            nodes,
            dir: dir.to_owned(),
            settings,
            recorder,
        })
    }

    /// Returns the nodes' election timeout in milliseconds.
    pub(crate) fn election_ms(&self) -> u64 {
        election_ms(&self.settings.variables)
    }

    /// Returns the client addresses, in order.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address.clone()).collect()
    }

    /// Starts a node that does not run.
    pub(crate) fn start(&mut self, index: usize) -> Result<(), Error> {
        let members: Vec<Host> = (0..self.nodes.len()).map(Host::Node).collect();
        self.nodes[index].start(&self.settings, &members)
    }

    /// Adds the spare nodes, which do not run yet. The first start of a node after that names all
    /// of them as members.
    pub(crate) fn add_spares(&mut self) {
        self.nodes.append(&mut self.spares);
    }

    /// Takes the nodes from number `count` on away. They do not run any more.
    pub(crate) fn take_spares(&mut self, count: usize) {
        self.spares = self.nodes.split_off(count);
    }

    /// Makes another node with the address and the settings of the first one, on an empty disk.
    pub(crate) async fn create_twin(&self) -> Result<Node, Error> {
        Node::prepare(Host::Twin, &self.dir, "twin", &self.settings).await
    }

    /// Starts the node that [`Cluster::create_twin`] made.
    pub(crate) fn start_twin(&self, twin: &mut Node) -> Result<(), Error> {
        let members: Vec<Host> = (0..self.nodes.len()).map(Host::Node).collect();
        twin.start(&self.settings, &members)
    }

    /// Starts every node that does not run, and records those that ended by themselves.
    pub(crate) fn start_all(&mut self) -> Result<(), Error> {
        self.record_exits();
        for index in 0..self.nodes.len() {
            if !self.nodes[index].is_running() {
                self.start(index)?;
            }
        }
        Ok(())
    }

    /// Records the nodes that ended by themselves. Nothing that is done to a node excuses that:
    /// neither a full disk nor a peer, a client or a clock.
    pub(crate) fn record_exits(&mut self) {
        for node in &mut self.nodes {
            if let Some(how) = node.take_exit() {
                let node = node.address.clone();
                self.recorder.write(EventKind::Died { node, how });
            }
        }
    }

    /// Records that a node's data was damaged.
    pub(crate) fn record_damage(&self, index: usize, damage: Damage, place: String) {
        let node = self.nodes[index].address.clone();
        self.recorder.write(EventKind::Damaged {
            node,
            damage,
            place,
        });
    }

    /// Stops a node with SIGTERM, and records it if that was not in order. Returns false if the
    /// node did not run.
    pub(crate) async fn terminate(&mut self, index: usize) -> bool {
        let node = &mut self.nodes[index];
        let session = last_word::listen(&node.address, self.settings.certificate.as_ref()).await;
        let mut ended = node.terminate().await;
        if let (Ok(true), Some(session)) = (&ended, session)
            && last_word::is_missing(session).await
        {
            ended = Err("after SIGTERM, without a last word to a session".to_owned());
        }
        match ended {
            Ok(was_running) => was_running,
            Err(how) => {
                let node = node.address.clone();
                self.recorder.write(EventKind::Died { node, how });
                true
            }
        }
    }
}
