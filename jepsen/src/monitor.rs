//! Records who leads and what each node says of itself, all the time.
//!
//! The leader is the node that names itself in an `L`, which a node does only once it can serve. A
//! node's state comes from `/v1/status`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use serde::Deserialize;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use wire::{Decode, Reply, decode_reply};

use crate::admin;
use crate::cluster::{client_address, peer_address};
use crate::dial::authenticate;
use crate::network::{MONITOR_IP, connect_from};
use checker::history::{EventKind, NodeStatus, Recorder};

/// How often each node is asked whether it leads.
const PERIOD: Duration = Duration::from_millis(100);

/// How often each node is asked for its state.
const STATUS_PERIOD: Duration = Duration::from_millis(300);

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a timer is set to see if it fires in time.
const TIMER_PERIOD: Duration = Duration::from_millis(50);

/// How often a few bytes are written to the disk to see how long that takes.
const WRITE_PERIOD: Duration = Duration::from_millis(100);

/// How late a timer fires, or how long a write takes, where the machine counts as one that stood
/// still.
const STALL_MIN: Duration = Duration::from_millis(200);

/// How long a connected node may take to name the leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a node may take to attend to its peer port and its client port.
const PORTS_TIMEOUT: Duration = Duration::from_millis(1500);

/// A task that asks the nodes until it is dropped.
pub(crate) struct Monitor {
    task: JoinSet<()>,
    leader: watch::Receiver<Option<String>>,
}

impl Monitor {
    /// Starts to ask `nodes` nodes, whose disks are files in `dir`.
    pub(crate) fn start(
        nodes: usize,
        dir: &Path,
        tls: Option<Arc<ClientConfig>>,
        recorder: Arc<Recorder>,
    ) -> Self {
        let (sender, leader) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn(watch_timers(Arc::clone(&recorder)));
        task.spawn(watch_disk(dir.join("disk-probe"), Arc::clone(&recorder)));
        for node in 0..nodes {
            task.spawn(watch_status(node, Arc::clone(&recorder)));
            task.spawn(watch_ports(node, tls.clone(), Arc::clone(&recorder)));
        }
        task.spawn(watch_leader(nodes, tls, recorder, sender));
        Self { task, leader }
    }

    /// Returns the address of the node that leads now, kept up to date.
    pub(crate) fn leader(&self) -> watch::Receiver<Option<String>> {
        self.leader.clone()
    }

    /// Waits for a leader. Returns false if there was none in time.
    pub(crate) async fn has_leader_within(&self, time: Duration) -> bool {
        let mut leader = self.leader();
        let leads = timeout(time, leader.wait_for(Option::is_some)).await;
        leads.is_ok_and(|leader| leader.is_ok())
    }

    /// Ends the task.
    pub(crate) async fn stop(mut self) {
        self.task.shutdown().await;
    }
}

/// Records when timers of this process fire late. What clients saw then says little about how fast
/// the service was: the machine was busy with other things.
async fn watch_timers(recorder: Arc<Recorder>) {
    loop {
        let due = Instant::now() + TIMER_PERIOD;
        sleep_until(due).await;
        record_stall(&recorder, due.elapsed());
    }
}

/// Records when the disk of the machine, which all nodes have their disks on, takes long.
async fn watch_disk(path: PathBuf, recorder: Arc<Recorder>) {
    while let Ok(time) = write_time(&path).await {
        record_stall(&recorder, time);
        sleep(WRITE_PERIOD).await;
    }
}

/// Returns how long it takes until a byte is durable.
async fn write_time(path: &Path) -> io::Result<Duration> {
    let began = Instant::now();
    let mut file = File::create(path).await?;
    file.write_all(b"x").await?;
    file.sync_all().await?;
    Ok(began.elapsed())
}

fn record_stall(recorder: &Recorder, time: Duration) {
    if time >= STALL_MIN {
        let late = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        recorder.write(EventKind::Stalled { late });
    }
}

/// Records when a node that listens does not attend to its ports.
async fn watch_ports(node: usize, tls: Option<Arc<ClientConfig>>, recorder: Arc<Recorder>) {
    loop {
        sleep(STATUS_PERIOD).await;
        let Ok(peer) = connect_from(MONITOR_IP, &peer_address(node)).await else {
            continue;
        };
        let (node, since) = (client_address(node), recorder.now());
        if timeout(PORTS_TIMEOUT, visit_ports(peer, &node, tls.as_ref()))
            .await
            .is_err()
        {
            recorder.write(EventKind::Unresponsive { node, since });
        }
    }
}

/// Returns when the thread of Raft has closed `peer`, and a client at `address` got a challenge.
async fn visit_ports(mut peer: TcpStream, address: &str, tls: Option<&Arc<ClientConfig>>) {
    let _ = peer.shutdown().await.and(peer.read_u8().await);
    while let Ok(socket) = connect_from(MONITOR_IP, address).await
        && authenticate(tls, address, socket).await.is_err()
    {
        sleep(PERIOD).await;
    }
}

async fn watch_leader(
    nodes: usize,
    tls: Option<Arc<ClientConfig>>,
    recorder: Arc<Recorder>,
    leader: watch::Sender<Option<String>>,
) {
    loop {
        let mut now = None;
        for node in 0..nodes {
            let address = client_address(node);
            if names_itself(&address, tls.as_ref()).await {
                now = Some(address);
            }
        }
        let has_changed = leader.send_if_modified(|leader| {
            let has_changed = *leader != now;
            leader.clone_from(&now);
            has_changed
        });
        if has_changed {
            recorder.write(EventKind::Leader { node: now });
        }
        sleep(PERIOD).await;
    }
}

async fn watch_status(node: usize, recorder: Arc<Recorder>) {
    loop {
        sleep(STATUS_PERIOD).await;
        if let Some(status) = status(node).await {
            recorder.write(EventKind::Status(status));
        }
    }
}

/// Returns true if a node says that it leads.
async fn names_itself(address: &str, tls: Option<&Arc<ClientConfig>>) -> bool {
    let ask = async {
        let socket = connect_from(MONITOR_IP, address).await?;
        let mut connection = authenticate(tls, address, socket).await?;
        let mut received = Vec::new();
        let reply = timeout(LEADER_TIMEOUT, async {
            loop {
                if let Decode::Complete(reply, _) = decode_reply(&received) {
                    return Ok::<_, io::Error>(reply);
                }
                received.push(connection.read_u8().await?);
            }
        });
        reply.await.map_err(io::Error::from)?
    };
    match timeout(CONNECT_TIMEOUT, ask).await {
        Ok(Ok(Reply::Leader(leader))) => leader == address,
        _ => false,
    }
}

/// Returns a node's state now; `None` if the node does not answer.
pub(crate) async fn status(node: usize) -> Option<NodeStatus> {
    /// The part of `/v1/status` that is recorded.
    #[derive(Deserialize)]
    struct Body {
        role: String,
        leader: Option<String>,
        term: u64,
        applied_index: Option<u64>,
        snapshot_index: Option<u64>,
        state_hash: String,
        format_version_written: Option<u8>,
    }
    let body: Body = admin::get(node, "/v1/status").await?;
    Some(NodeStatus {
        cluster: String::new(),
        node: client_address(node),
        term: body.term,
        role: body.role,
        names_itself: body.leader == Some(client_address(node)),
        applied: body.applied_index?,
        snapshot: body.snapshot_index,
        state_hash: body.state_hash,
        format_version: body.format_version_written.unwrap_or(0),
    })
}

/// Returns true if the voters are the nodes as they are now. After the loss of a disk that takes
/// ten election timeouts and longer: until then the leader counts an id that has no node any more.
pub(crate) async fn do_all_vote(nodes: usize) -> bool {
    #[derive(Deserialize)]
    struct Body {
        node_id: Option<String>,
        active: bool,
        members: Option<Vec<Member>>,
    }
    #[derive(Deserialize)]
    struct Member {
        node_id: String,
        kind: String,
    }
    let (mut ids, mut members) = (BTreeSet::new(), Vec::new());
    for node in 0..nodes {
        let Some(body) = admin::get::<Body>(node, "/v1/status").await else {
            return false;
        };
        ids.extend(body.node_id);
        if body.active {
            members = body.members.unwrap_or_default();
        }
    }
    let is_there = |member: &Member| member.kind == "voter" && ids.contains(&member.node_id);
    members.len() == nodes && members.iter().all(is_there)
}
