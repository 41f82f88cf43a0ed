//! One run: starts a cluster, lets clients and faults at it, heals it, and records what became of
//! it.
//!
//! The order of the end matters. Clients stop first; then everything is
//! healed; and only then does the last client ask for every key that was used, so that the bound on
//! how long that may take is a lease from before.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::plan::Plan;
use crate::client_process::ClientProcess;
use crate::cluster::{Cluster, FileSystem, SNAPSHOT_ENTRIES, Settings};
use crate::credentials::{Certificate, TokenFiles};
use crate::dial::TcpDialer;
use crate::launch;
use crate::monitor::{Monitor, status};
use crate::nemesis::{ClientSide, Fault, Nemesis};
use crate::network::{CLIENTS_IP, Host, create_hosts};
use callers::{ClientSetup, Clients, Connector, acquire_every_key};
use checker::Error;
use checker::history::{EventKind, LAST_CLIENT, Recorder};

/// How long a new cluster may take to serve.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// How many nodes are added to a cluster and removed again.
const SPARES: usize = 2;

/// How long clients may take to come to the end of what they are doing: the longest wait and the
/// longest hold.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// How often nodes that have ended are restarted meanwhile.
const RESTART_PERIOD: Duration = Duration::from_secs(5);

/// How long nodes may take to come to one index in the end.
const EQUAL_INDEX_TIMEOUT: Duration = Duration::from_secs(20);

/// How often nodes are asked for their index then.
const PERIOD: Duration = Duration::from_millis(100);

/// The message of a node that has installed a snapshot.
const SNAPSHOT_INSTALLED: &str = "installed a snapshot from the leader";

/// The file in which the panics of [`Fault::Panic`] begin.
const FAILPOINT_SOURCE: &str = "support/src/lib.rs";

/// Does what `plan` says in `dir`. Returns the history's file.
pub(super) async fn run(
    plan: &Plan,
    dir: &Path,
    mut interrupted: watch::Receiver<bool>,
) -> Result<PathBuf, Error> {
    let recorder = Arc::new(launch::recorder(dir, plan.info.clone())?);
    let nodes = usize::from(plan.info.nodes);
    let certificate = certificate(plan, dir, nodes)?;
    let tls = certificate.as_ref().map(Certificate::client_config);
    let tls = tls.transpose()?;
    let pem = certificate.as_ref().map(|made| made.pem.clone());
    let certificate_file = certificate.as_ref().map(|made| made.file.clone());
    let tokens = TokenFiles::create(dir)?;
    let mut cluster = prepare(plan, dir, certificate, tokens.clone(), &recorder).await?;
    let nodes_and_spares = nodes + spares(plan);
    let monitor = Monitor::start(nodes_and_spares, dir, tls.clone(), Arc::clone(&recorder));
    let begins_under_faults = plan.faults.contains(&Fault::Bootstrap);
    if !begins_under_faults {
        cluster.start_all()?;
        wait_for_leader(&monitor).await?;
    }

    let (stop_clients, stop) = watch::channel(false);
    let dialer = TcpDialer {
        from: CLIENTS_IP,
        tls,
        pem,
        tokens,
    };
    let setup = ClientSetup {
        connector: Connector::new(Arc::clone(&recorder), Arc::new(dialer.clone())),
        nodes: cluster.addresses(),
        leader: monitor.leader(),
        stop,
    };
    let mut clients = Clients::new(setup.clone(), plan.info.seed, LAST_CLIENT);
    for workload in &plan.workloads {
        workload.start(&mut clients)?;
    }
    let client_side = ClientSide {
        process: ClientProcess::start(&mut clients, certificate_file.as_deref())?,
        setup: setup.clone(),
        dialer,
    };
    let (seed, leader) = (plan.info.seed ^ 1, monitor.leader());
    let mut nemesis = Nemesis::new(cluster, Arc::clone(&recorder), leader, client_side, seed);
    if begins_under_faults {
        // Clients are there already: if there are two clusters for a while, both grant.
        nemesis.bootstrap().await?;
        wait_for_leader(&monitor).await?;
    }
    tokio::select! {
        done = nemesis.run(&plan.faults, Instant::now() + plan.time) => done?,
        _ = interrupted.wait_for(|interrupted| *interrupted) => {
            return Err(Error("interrupted".into()));
        }
    }
    stop_clients.send_replace(true);
    let have_finished = tokio::select! {
        have_finished = clients.finish(FINISH_TIMEOUT) => have_finished,
        error = keep_running(&mut nemesis.cluster) => return Err(error),
    };
    if !have_finished {
        return Err(Error("a client is stuck, or failed".into()));
    }

    nemesis.cluster.start_all()?;
    recorder.write(EventKind::Healed);
    acquire_every_key(&setup).await?;
    wait_for_equal_indexes(nodes, &recorder).await;
    if plan.faults.contains(&Fault::Snapshots) {
        let entries = plan.info.setting(SNAPSHOT_ENTRIES).unwrap_or(u64::MAX);
        nemesis.record_snapshots(snapshots_taken(nodes, entries).await);
    }
    monitor.stop().await;
    if plan.is_machine_shared {
        // As if it had stood still all the time: nothing counts as quiet.
        let late = recorder.now();
        recorder.write(EventKind::Stalled { late });
    }
    record_logs(&nemesis.cluster, &recorder);
    let flushed = recorder.flush();
    flushed.map_err(|error| Error::of("writing the history", error))?;
    for node in &mut nemesis.cluster.nodes {
        node.kill().await;
        node.disk.unmount().await?;
    }
    Ok(dir.join(launch::HISTORY))
}

/// Restarts each node that ends, because a runner resends its finish until a leader answers.
async fn keep_running(cluster: &mut Cluster) -> Error {
    loop {
        if let Err(error) = cluster.start_all() {
            return error;
        }
        sleep(RESTART_PERIOD).await;
    }
}

async fn wait_for_leader(monitor: &Monitor) -> Result<(), Error> {
    let why = "no node came to lead; the nodes' logs say why";
    let leads = monitor.has_leader_within(START_TIMEOUT).await;
    leads.then_some(()).ok_or_else(|| Error(why.into()))
}

/// Returns how many nodes there are that are no members at first.
fn spares(plan: &Plan) -> usize {
    if plan.faults.contains(&Fault::Members) {
        SPARES
    } else {
        0
    }
}

fn certificate(plan: &Plan, dir: &Path, nodes: usize) -> Result<Option<Certificate>, Error> {
    let ips = (0..nodes + spares(plan))
        .map(|node| Host::Node(node).ip())
        .collect();
    let create = plan.info.tls.then(|| Certificate::create(dir, ips));
    create.transpose()
}

/// Makes hosts and disks.
async fn prepare(
    plan: &Plan,
    dir: &Path,
    certificate: Option<Certificate>,
    tokens: TokenFiles,
    recorder: &Arc<Recorder>,
) -> Result<Cluster, Error> {
    let has = |fault| plan.faults.contains(&fault);
    let settings = Settings {
        server: plan.server.clone(),
        variables: plan.info.settings.clone(),
        certificate,
        tokens,
        has_shifted_clocks: has(Fault::ClockJump) || has(Fault::ClockStrobe),
        file_system: FileSystem::default(),
        spares: spares(plan),
    };
    let nodes = plan.info.nodes.into();
    create_hosts(nodes + spares(plan)).await?;
    Cluster::prepare(nodes, dir, settings, Arc::clone(recorder)).await
}

/// Waits until all nodes have applied the same entries. The last statuses in the history are then
/// the ones to compare.
async fn wait_for_equal_indexes(nodes: usize, recorder: &Recorder) {
    let deadline = Instant::now() + EQUAL_INDEX_TIMEOUT;
    loop {
        let mut applied = BTreeSet::new();
        for node in 0..nodes {
            let status = status(node).await;
            applied.insert(status.as_ref().map(|status| status.applied));
            if let Some(status) = status {
                recorder.write(EventKind::Status(status));
            }
        }
        let are_equal = applied.len() == 1 && !applied.contains(&None);
        if are_equal || Instant::now() >= deadline {
            return;
        }
        sleep(PERIOD).await;
    }
}

/// Returns how many snapshots the nodes have taken, with so many log entries from one to the next.
async fn snapshots_taken(nodes: usize, entries: u64) -> u64 {
    let mut taken = 0;
    for node in 0..nodes {
        let index = status(node).await.and_then(|status| status.snapshot);
        taken += index.unwrap_or(0) / entries;
    }
    taken
}

/// Records what only the logs tell: panics, which count as the end of a node even where the process
/// lives on, and how many snapshots a node has installed in all its processes.
fn record_logs(cluster: &Cluster, recorder: &Recorder) {
    for node in &cluster.nodes {
        let log = node.read_log();
        let panics = log.lines().filter(|line| line.contains("panicked at"));
        for line in panics.filter(|line| !line.contains(FAILPOINT_SOURCE)) {
            recorder.write(EventKind::Died {
                node: node.address.clone(),
                how: line.to_owned(),
            });
        }
        recorder.write(EventKind::Installed {
            node: node.address.clone(),
            snapshots: log.matches(SNAPSHOT_INSTALLED).count() as u64,
        });
    }
}
