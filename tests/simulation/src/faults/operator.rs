//! The commands of an operator, and the routine that makes the initial members the voters again.

use std::sync::Arc;

use checker::history::EventKind;
use engine::lock_table::{LockTable, TokenFloor};
use raft::Node;
use raft::backup::Backup;
use raft::recovery::StoredState;
use storage::Crash;
use tokio::runtime::Builder;

use super::fault::Fault;
use crate::cluster::Cluster;
use crate::context::{HostId, enter};
use crate::node::{NodeHost, leads};
use crate::server::open_storage;

/// The pause before an operator retries, in milliseconds.
const RETRY_MS: u64 = 200;

/// The default of `--tokens-ahead`. No run grants as many.
pub(super) const TOKENS_AHEAD: u64 = 1_000_000;

/// Runs a command in a node's process. Returns `None` if the process does not run, or ends first.
async fn call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    fault: &Fault,
    node: usize,
    command: impl FnOnce(Arc<Node>) -> F,
) -> Option<T> {
    let task = fault
        .node(node)
        .with_node(|node| tokio::spawn(command(Arc::clone(node))));
    task?.await.ok()
}

/// `members add`. Returns true if the node has accepted it.
pub(super) async fn promote(fault: &Fault, at: usize, id: u64) -> bool {
    let answer = call(fault, at, |node| async move { node.promote(id).await }).await;
    tracing::info!(at, id = format!("{id:016x}"), ?answer, "members add");
    answer == Some(Ok(()))
}

/// `members remove`. Returns true if the node has accepted it.
pub(super) async fn remove(fault: &Fault, at: usize, id: u64) -> bool {
    let answer = call(fault, at, |node| async move { node.remove(id).await }).await;
    tracing::info!(at, id = format!("{id:016x}"), ?answer, "members remove");
    answer == Some(Ok(()))
}

/// `leader transfer` to a named node.
pub(super) async fn transfer(fault: &Fault, at: usize, id: u64) {
    let answer = call(
        fault,
        at,
        |node| async move { node.transfer(Some(id)).await },
    )
    .await;
    tracing::info!(at, id = format!("{id:016x}"), ?answer, "leader transfer");
}

/// `snapshot save`, through the bytes of its file.
pub(super) async fn save_backup(fault: &Fault, node: usize) -> Backup {
    loop {
        let saved = call(fault, node, |node| async move { node.backup(0).await }).await;
        if let Some(backup) = saved.flatten() {
            return Backup::decode(&backup.encode()).expect("it was just encoded");
        }
        fault.sleep(RETRY_MS).await;
    }
}

/// `snapshot restore` into an empty directory, or without a backup `recover`. The node is stopped.
/// Returns the token floor.
pub(super) fn begin_cluster(
    fault: &Fault,
    node: usize,
    backup: Option<&Backup>,
    quarantine_seconds: u8,
) -> u64 {
    let mut host = fault.node(node);
    if backup.is_some() {
        host.wipe();
    }
    enter(HostId(node));
    let storage = open_storage(&host.disk).expect("no fault has corrupted the data");
    let command = async {
        let mut state = StoredState::read(&storage).await?;
        if let Some(backup) = backup {
            state.table = LockTable::from(backup.image.clone());
            state.format_version = state.format_version.max(backup.version);
        }
        let token = state.table.tokens_granted() + TOKENS_AHEAD;
        state.table.raise(TokenFloor {
            token,
            quarantine_seconds,
        });
        let id = state.begin_cluster(&storage, host.own.clone()).await?;
        Ok::<_, std::io::Error>((id, token))
    };
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    let runtime = runtime.expect("a runtime without sockets needs nothing");
    let (id, token) = runtime.block_on(command).expect("the disk works");
    tracing::info!(
        id = format!("{id:032x}"),
        token,
        quarantine_seconds,
        "a cluster is begun"
    );
    host.cluster_id = Some(id);
    // The command has reported success, so nothing of it may be lost.
    host.crash(Crash::PowerCut);
    drop(host);
    let mut cluster = fault.cluster();
    cluster.recovered.insert(id);
    cluster.recorder.write(EventKind::TokenFloor { token });
    token
}

/// Returns true if the data of a host is of no more use: its cluster was given up, or has removed
/// it.
pub(super) fn is_obsolete(cluster: &Cluster, host: &NodeHost) -> bool {
    host.was_removed
        || host
            .cluster_id
            .is_some_and(|id| cluster.abandoned.contains(&id))
}

/// Returns the host that leads a cluster that was not given up.
pub(super) fn leader(cluster: &Cluster) -> Option<usize> {
    let hosts = cluster
        .nodes
        .iter()
        .filter(|host| !is_obsolete(cluster, host));
    let terms = hosts.filter_map(|host| {
        let seen = host.seen.as_ref().filter(|seen| leads(seen))?;
        Some((seen.term, host.id.0))
    });
    terms.max().map(|(_, node)| node)
}

/// Returns the ids of the members as a node has them, each with true for a voter.
pub(super) fn members(fault: &Fault, node: usize) -> Vec<(u64, bool)> {
    let host = fault.node(node);
    let members = host.seen.iter().flat_map(|seen| &seen.members);
    members.map(|member| (member.id, member.voter)).collect()
}

/// Returns the id of a running node.
pub(super) fn node_id(fault: &Fault, node: usize) -> Option<u64> {
    fault.node(node).seen.as_ref().map(|seen| seen.node_id)
}

/// Makes the nodes of all initial hosts voters of one cluster: deletes obsolete data, and promotes
/// the learners.
pub(super) async fn add_initial_members(fault: &Fault) {
    loop {
        for node in 0..fault.size {
            let mut cluster = fault.cluster();
            if is_obsolete(&cluster, &cluster.nodes[node]) {
                cluster.nodes[node].wipe();
            }
        }
        let at = leader(&fault.cluster());
        if let Some(at) = at {
            let (members, mut are_voters) = (members(fault, at), true);
            for node in 0..fault.size {
                let Some(id) = node_id(fault, node) else {
                    are_voters = false;
                    continue;
                };
                let knows_it = fault
                    .node(node)
                    .seen
                    .as_ref()
                    .is_some_and(|seen| seen.is_voter);
                are_voters &= knows_it && members.contains(&(id, true));
                if members.contains(&(id, false)) {
                    promote(fault, at, id).await;
                }
            }
            if are_voters {
                return;
            }
        }
        fault.sleep(RETRY_MS).await;
    }
}

/// Removes all members but the nodes of the initial hosts, which are voters.
pub(super) async fn remove_other_members(fault: &Fault) {
    loop {
        let at = leader(&fault.cluster());
        let initial: Option<Vec<u64>> = (0..fault.size).map(|node| node_id(fault, node)).collect();
        if let Some((at, initial)) = at.zip(initial) {
            let other = members(fault, at)
                .into_iter()
                .find(|(id, _)| !initial.contains(id));
            match other {
                Some((id, _)) => drop(remove(fault, at, id).await),
                None if fault.cluster().has_voters(fault.size) => return,
                None => {}
            }
        }
        fault.sleep(RETRY_MS).await;
    }
}
