//! A tired operator begins a new cluster: with `snapshot restore`, `recover` or a token floor, on
//! too many nodes, in the wrong order, twice, or beside old nodes.
//!
//! The operator makes only mistakes that the nodes can detect. The quarantine and the time for
//! which the old cluster was down add up to the longest lease, an old majority never comes back
//! unseen, and a cluster that has granted is never replaced by another one from the same data. So
//! no grant is excused; [`LostState`] has the answers that are.

use checker::history::{EventKind, MS, S};
use engine::lock_table::TokenFloor;
use raft::backup::Backup;
use raft::node::ELECTION_TIMEOUT_MS;
use storage::Crash;

use super::fault::{Fault, between};
use super::operator::{self, TOKENS_AHEAD};
use super::process::{restart_each, stop};
use crate::cluster::Cluster;
use crate::lost_state::LostState;

/// The longest lease of all workloads.
const LEASE_SECONDS_MAX: u8 = 20;

/// The quarantines that operators choose.
const QUARANTINES_SECONDS: [u8; 4] = [0, 5, LEASE_SECONDS_MAX, LEASE_SECONDS_MAX];

/// The longest pause between two commands, in milliseconds. Each fault draws one of these: a
/// script, or a person.
const PAUSES_MS_MAX: [u64; 3] = [2, 300, 4_000];

/// The greatest number of aimless commands before an operator follows the manual.
const FUMBLES_MAX: usize = 6;

/// How long a whole cluster may take to grant beyond its quarantine, in milliseconds. A cluster
/// that has seen a rival waits for at least ten election timeouts.
const FIRST_GRANT_MS_MAX: u64 = 20 * ELECTION_TIMEOUT_MS;

/// The choices of the operator of one fault.
struct Plan {
    quarantine_seconds: u8,
    pause_ms_max: u64,
}

impl Plan {
    fn draw(fault: &mut Fault) -> Self {
        let random = &mut fault.random;
        Self {
            quarantine_seconds: QUARANTINES_SECONDS[random.usize(..QUARANTINES_SECONDS.len())],
            pause_ms_max: PAUSES_MS_MAX[random.usize(..PAUSES_MS_MAX.len())],
        }
    }
}

/// Restores a backup on one node, on several, or on all.
pub(super) async fn restore(mut fault: Fault) {
    let node = fault.random.usize(..fault.size);
    fault.hit_all();
    let backup = operator::save_backup(&fault, node).await;
    fault.last().await;
    replace_cluster(fault, Some(backup)).await;
}

/// Recovers one node, several, or all. One of them has missed the newest grants.
pub(super) async fn recover(fault: Fault) {
    fault.hit_all();
    replace_cluster(fault, None).await;
}

async fn replace_cluster(mut fault: Fault, backup: Option<Backup>) {
    let plan = Plan::draw(&mut fault);
    let mut nodes: Vec<usize> = (0..fault.size).collect();
    fault.random.shuffle(&mut nodes);
    let count = match fault.random.u8(..4) {
        0 => fault.size,
        1 => fault.random.usize(2..=fault.size),
        _ => 1,
    };
    let (new, others) = nodes.split_at(count);
    if backup.is_none() {
        fault
            .cut(&between(&new[..1], 0..fault.size), fault.last())
            .await;
    }
    let lost = lose_cluster(&mut fault, others, &plan).await;
    let mut floors = Vec::new();
    for node in new {
        let mut floor = 0;
        for _ in 0..fault.random.u8(1..=2) {
            floor =
                operator::begin_cluster(&fault, *node, backup.as_ref(), plan.quarantine_seconds);
        }
        floors.push((*node, floor));
    }
    start_all(&mut fault, &plan).await;
    let floor = keep_one_cluster(&mut fault, floors, &plan).await;
    fumble(&mut fault, &plan).await;
    finish(&fault, lost, floor, &plan).await;
}

/// Begins a new cluster on one node while all others still serve. The operator then gives up one of
/// the two clusters; the old one only node by node.
pub(super) async fn recover_beside_old_cluster(mut fault: Fault) {
    let plan = Plan::draw(&mut fault);
    let node = fault.random.usize(..fault.size);
    let mut others = fault.hit_all();
    others.retain(|other| *other != node);
    let old = cluster_id(&fault, node);
    let backup = operator::save_backup(&fault, node).await;
    let backup = Some(backup).filter(|_| fault.random.bool());
    fault.node(node).kept_down += 1;
    stop(&fault, node).await;
    fault.expect_grant().await;
    let floor = operator::begin_cluster(&fault, node, backup.as_ref(), plan.quarantine_seconds);
    let lost = begin_lost_state(&fault, 0);
    fault.node(node).kept_down -= 1;
    fault.last().await;
    if fault.random.bool() {
        fault.sleep(u64::from(plan.quarantine_seconds) * 1000).await;
    }
    if plan.quarantine_seconds < LEASE_SECONDS_MAX {
        // Leases of the old cluster would outlast the quarantine.
        let new = cluster_id(&fault, node);
        fault.cluster().abandoned.insert(new);
        operator::add_initial_members(&fault).await;
        operator::remove_other_members(&fault).await;
        return end_lost_state(&fault, lost);
    }
    fault.cluster().abandoned.insert(old);
    fault.random.shuffle(&mut others);
    for other in others {
        fault.node(other).wipe();
        fault.hesitate(plan.pause_ms_max).await;
    }
    let last_grant = fault.cluster().counters[&old].moved_at * MS;
    fault.cluster().lost_states[lost].quarantine_end =
        last_grant + u64::from(LEASE_SECONDS_MAX) * S;
    finish(&fault, lost, floor, &plan).await;
}

/// Sets a token floor: on a cluster that runs, or on empty nodes after the loss of the cluster.
/// There some nodes lack the setting at first.
pub(super) async fn set_token_floor(mut fault: Fault) {
    let plan = Plan::draw(&mut fault);
    let floor = TokenFloor {
        token: fault.cluster().greatest_token() + TOKENS_AHEAD,
        quarantine_seconds: plan.quarantine_seconds,
    };
    let token = floor.token;
    fault
        .cluster()
        .recorder
        .write(EventKind::TokenFloor { token });
    let set_everywhere = |fault: &Fault| {
        let hosts = &mut fault.cluster().nodes;
        hosts.iter_mut().for_each(|host| host.token_floor = floor);
    };
    if fault.random.bool() {
        let lost = begin_lost_state(&fault, plan.quarantine_seconds);
        set_everywhere(&fault);
        restart_each(&mut fault, |_, _| ()).await;
        return finish(&fault, lost, token, &plan).await;
    }
    let mut nodes = fault.hit_all();
    fault.random.shuffle(&mut nodes);
    let lost = lose_cluster(&mut fault, &nodes, &plan).await;
    for node in &nodes[..fault.random.usize(1..=nodes.len())] {
        fault.node(*node).token_floor = floor;
    }
    start_all(&mut fault, &plan).await;
    fault.last().await;
    set_everywhere(&fault);
    for node in nodes {
        fault.node(node).crash(Crash::Kill);
        fault.hesitate(plan.pause_ms_max).await;
    }
    finish(&fault, lost, token, &plan).await;
}

fn cluster_id(fault: &Fault, node: usize) -> u128 {
    fault.node(node).cluster_id.expect("it was a voter")
}

/// Cuts the power of all nodes and keeps them down, until the quarantine covers the rest of the
/// leases. Of `doomed` no majority keeps its data. Returns the number of the lost state.
async fn lose_cluster(fault: &mut Fault, doomed: &[usize], plan: &Plan) -> usize {
    let (old, lost) = (
        cluster_id(fault, 0),
        begin_lost_state(fault, LEASE_SECONDS_MAX),
    );
    fault.cluster().abandoned.insert(old);
    let now = fault.cluster().recorder.now();
    fault.cluster().lost_states[lost].renewals_end = now;
    for node in 0..fault.size {
        fault.node(node).crash(Crash::PowerCut);
        fault.node(node).kept_down += 1;
    }
    let survivors = fault.random.usize(..=fault.size / 2);
    for node in doomed.iter().skip(survivors) {
        fault.node(*node).wipe();
    }
    let down_seconds = LEASE_SECONDS_MAX - plan.quarantine_seconds;
    fault.sleep(u64::from(down_seconds) * 1000).await;
    lost
}

/// Starts the nodes in any order, also the old ones.
async fn start_all(fault: &mut Fault, plan: &Plan) {
    let mut nodes: Vec<usize> = (0..fault.size).collect();
    fault.random.shuffle(&mut nodes);
    for node in nodes {
        fault.node(node).kept_down -= 1;
        fault.hesitate(plan.pause_ms_max).await;
    }
}

/// Deletes new clusters that have granted nothing, until one is left. `floors` has the node and the
/// token floor of each. Returns the floor of the last one.
async fn keep_one_cluster(fault: &mut Fault, mut floors: Vec<(usize, u64)>, plan: &Plan) -> u64 {
    if floors.len() > 1 && fault.random.u8(..4) > 0 {
        fault.sleep(u64::from(plan.quarantine_seconds) * 1000).await;
        fault.last().await;
    }
    while floors.len() > 1 {
        let unused = floors.iter().position(|(node, floor)| {
            let table = fault.node(*node).with_node(|node| node.summary());
            table.is_none_or(|table| table.tokens_granted <= *floor)
        });
        let Some(unused) = unused else {
            fault.fail("several new clusters have granted").await;
            continue;
        };
        let (node, _) = floors.remove(unused);
        let id = cluster_id(fault, node);
        fault.cluster().abandoned.insert(id);
        fault.node(node).wipe();
        fault.hesitate(plan.pause_ms_max).await;
    }
    floors[0].1
}

/// Restarts nodes, deletes the data of single old ones, and promotes learners, in any order.
async fn fumble(fault: &mut Fault, plan: &Plan) {
    for _ in 0..fault.random.usize(..=FUMBLES_MAX) {
        fault.hesitate(plan.pause_ms_max).await;
        let node = fault.random.usize(..fault.size);
        let (leader, is_obsolete) = {
            let cluster = fault.cluster();
            let is_obsolete = operator::is_obsolete(&cluster, &cluster.nodes[node]);
            (operator::leader(&cluster), is_obsolete)
        };
        match (fault.random.u8(..3), leader, operator::node_id(fault, node)) {
            (0, ..) if is_obsolete => fault.node(node).wipe(),
            (1, Some(leader), Some(id)) => drop(operator::promote(fault, leader, id).await),
            _ => fault.node(node).crash(Crash::PowerCut),
        }
    }
}

/// Follows the manual until the cluster is whole and grants above `floor`, and waits until the
/// locks that it has inherited have expired.
async fn finish(fault: &Fault, lost: usize, floor: u64, plan: &Plan) {
    operator::add_initial_members(fault).await;
    operator::remove_other_members(fault).await;
    let table = |cluster: &Cluster| Some(cluster.nodes[0].seen.as_ref()?.progress.table);
    let now = table(&fault.cluster()).expect("it is a voter").now;
    let has_granted = |cluster: &Cluster| table(cluster).is_some_and(|t| t.tokens_granted > floor);
    let ms_max = u64::from(plan.quarantine_seconds) * 1000 + FIRST_GRANT_MS_MAX;
    fault.expect("the first grant", ms_max, has_granted).await;
    let expired = now.0 + u64::from(LEASE_SECONDS_MAX) * S;
    fault
        .until(|cluster| table(cluster).is_some_and(|t| t.active_keys == 0 || t.now.0 > expired))
        .await;
    end_lost_state(fault, lost);
}

/// Notes that the grants so far may be forgotten from now on, and that no new one may come for so
/// many seconds. Returns the number of that note.
fn begin_lost_state(fault: &Fault, quarantine_seconds: u8) -> usize {
    let mut cluster = fault.cluster();
    let now = cluster.recorder.now();
    let lost = LostState {
        time: now..u64::MAX,
        quarantine_end: now + u64::from(quarantine_seconds) * S,
        renewals_end: u64::MAX,
        // Above all that the old cluster may still grant, and below every floor.
        token_max: cluster.greatest_token() + TOKENS_AHEAD / 2,
    };
    cluster.lost_states.push(lost);
    cluster.lost_states.len() - 1
}

fn end_lost_state(fault: &Fault, lost: usize) {
    let mut cluster = fault.cluster();
    cluster.lost_states[lost].time.end = cluster.recorder.now();
}
