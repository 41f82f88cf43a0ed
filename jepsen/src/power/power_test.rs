//! One cluster, which loses its power again and again.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::args::Moment;
use super::audit::audit;
use super::load::Load;
use super::moment;
use super::plan::{NODES, Setup};
use super::results::CutResult;
use crate::admin;
use crate::cluster::{Cluster, PowerSwitch, SNAPSHOT_ENTRIES, Settings};
use crate::command::{run, words};
use crate::credentials::TokenFiles;
use crate::launch;
use checker::Error;
use checker::history::RunInfo;

/// How long all nodes may take to be ready after a power cut. A node that lost its disk before it
/// was replaced has to wait for ten election timeouts first.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long other nodes are given to refuse to start as well, after one did.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long clients may take to hold all keys.
const TABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long one client may wait for a free key from nodes that are ready.
const SERVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often nodes are asked that are to get ready.
const PERIOD: Duration = Duration::from_millis(20);

/// A cluster and its clients.
pub(super) struct PowerTest {
    setup: Setup,
    cluster: Cluster,
    load: Load,
    dir: PathBuf,
    random: fastrand::Rng,
}

impl PowerTest {
    /// Makes the disks. `dir` is for them and for logs.
    pub(super) async fn prepare(
        setup: Setup,
        server: &Path,
        dir: PathBuf,
        random: fastrand::Rng,
    ) -> Result<Self, Error> {
        let failed = |error| Error::of(format!("making {}", dir.display()), error);
        fs::create_dir_all(&dir).map_err(failed)?;
        let recorder = Arc::new(launch::recorder(&dir, RunInfo::default())?);
        let entries = setup.snapshots.entries().to_string();
        let settings = Settings {
            server: server.to_owned(),
            variables: [(SNAPSHOT_ENTRIES.to_owned(), entries)].into(),
            certificate: None,
            tokens: TokenFiles::create(&dir)?,
            has_shifted_clocks: false,
            file_system: setup.file_system,
            spares: 0,
        };
        let cluster = Cluster::prepare(NODES, &dir, settings, Arc::clone(&recorder)).await?;
        let load = Load::new(cluster.addresses(), recorder, setup.table.keys());
        Ok(Self {
            setup,
            cluster,
            load,
            dir,
            random,
        })
    }

    /// Starts the cluster for the first time without cutting its power.
    pub(super) async fn start_cluster(&mut self) -> Result<(), Error> {
        match self.start().await? {
            result if result.is_clean() => Ok(()),
            result => Err(Error(format!("a new cluster does not serve: {result:?}"))),
        }
    }

    /// Waits for the moment, cuts the power, gives it back and checks what is there. The second
    /// value is how long after the moment the power went; `None` if the moment did not come, and it
    /// went at a random one.
    pub(super) async fn cut(
        &mut self,
        moment: Moment,
    ) -> Result<(CutResult, Option<Duration>), Error> {
        let clients = self.load.start(&mut self.random);
        if moment == Moment::FirstStart {
            for node in 0..NODES {
                self.cluster.start(node)?;
            }
        } else if !self.load.fill(TABLE_TIMEOUT).await {
            return Err(Error(
                "clients can't get the keys that they are to hold".into(),
            ));
        }
        let switch = PowerSwitch::new(self.cluster.nodes.iter().map(|node| &node.disk)).await?;
        let delay = moment::reach(moment, self.setup, &mut self.cluster, &mut self.random).await?;
        sleep(delay.unwrap_or_default()).await;
        for node in &self.cluster.nodes {
            node.disk.write_some(&mut self.random)?;
        }
        let ended = self.take_exits();
        self.load.expected().close();
        switch.cut().await?;
        drop(clients);
        self.kill().await;
        for node in &mut self.cluster.nodes {
            node.disk.restore().await?;
            node.disk.make_room()?;
        }
        let mut result = self.start().await?;
        // While there was power, and perhaps no room.
        result.refused.extend(ended);
        Ok((result, delay))
    }

    /// Returns the nodes that ended by themselves since this was last called, and the last line of
    /// their logs.
    fn take_exits(&mut self) -> Vec<String> {
        let mut ended = Vec::new();
        for node in &mut self.cluster.nodes {
            if let Some(how) = node.take_exit() {
                let log = node.read_log();
                let last = log.lines().last().unwrap_or_default();
                ended.push(format!("{}: {how}: {last}", node.address));
            }
        }
        ended
    }

    /// Starts all nodes and checks how that goes and what they have.
    async fn start(&mut self) -> Result<CutResult, Error> {
        let began = Instant::now();
        let mut deadline = began + READY_TIMEOUT;
        let mut result = CutResult::default();
        for node in 0..NODES {
            self.cluster.start(node)?;
        }
        self.load.expected().reopen();
        while !admin::are_ready(NODES).await {
            let ended = self.take_exits();
            if !ended.is_empty() {
                result.refused.extend(ended);
                deadline = deadline.min(Instant::now() + REFUSAL_TIMEOUT);
            }
            if Instant::now() >= deadline || result.refused.len() == NODES {
                result.is_unavailable = result.refused.is_empty();
                break;
            }
            sleep(PERIOD).await;
        }
        result.recovery_time = began.elapsed();
        // Two nodes can still show what is lost.
        let nodes = &self.cluster.nodes;
        let running: Vec<usize> = (0..NODES)
            .filter(|node| nodes[*node].is_running())
            .collect();
        if !result.is_unavailable && running.len() * 2 > NODES {
            result.is_unavailable = !audit(&running, &self.load).await
                || !self.load.is_served_within(SERVE_TIMEOUT).await;
            result.keys = self.load.expected().len();
        }
        (result.lost, result.losses) = self.load.expected().take_losses();
        Ok(result)
    }

    async fn kill(&mut self) {
        for node in &mut self.cluster.nodes {
            node.kill().await;
        }
    }

    /// Ends the nodes. What is on their disks is copied beside the logs if it is to be `kept`; else
    /// everything is deleted.
    pub(super) async fn end(mut self, kept: bool) -> Result<(), Error> {
        self.kill().await;
        for (index, node) in self.cluster.nodes.iter().enumerate() {
            if kept {
                let copy = self.dir.join(format!("data-{}", index + 1));
                let mut command = words("cp -a --sparse=always");
                run(command.arg(node.disk.data_dir()).arg(copy)).await?;
            }
            node.disk.unmount().await?;
        }
        if !kept {
            // What can't be deleted does no harm.
            let _ = fs::remove_dir_all(&self.dir);
        }
        Ok(())
    }
}
