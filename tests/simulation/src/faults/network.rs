//! Links that are cut or slow, and connections that break.

use std::collections::VecDeque;
use std::ops::Range;

use raft::node::ELECTION_TIMEOUT_MS;
use storage::Crash;
use support::machine::SimulatedMachine;

use super::fault::{Fault, between};
use crate::context::{HostId, enter};
use crate::network::address_of;
use crate::node::{CLIENT_PORT, PEER_PORT};
use crate::tokens;

/// How much longer packets take while all are late, in milliseconds.
const DELAY_MS: u64 = 25;

/// The same between distant sites, where an election may be over before its connection is made.
const FAR_MS: Range<u64> = 30..80;

/// Silent connections that a stranger keeps at each port, and how many it opens at once.
const STRANGERS_MAX: usize = 1500;
const STRANGERS_AT_ONCE: usize = 100;

/// The pause before it opens more, in milliseconds.
const FLOOD_PAUSE_MS: u64 = 500;

/// The shortest flood, in milliseconds: longer than a new client waits.
const FLOOD_MS_MIN: u64 = 6_000;

/// How long a deposed leader stays dead, in milliseconds: longer than a client may go unserved.
const DEAD_MS: u64 = 20_000;

/// How long no client gets a connection, in milliseconds: less than the longer leases.
const OUTAGE_MS: Range<u64> = 2_000..5_000;

/// How long a client's kernel misses a dropped connection, in milliseconds: longer than the client
/// may need to find it.
const UNNOTICED_MS: u64 = 15_000;

pub(super) async fn reset(mut fault: Fault) {
    let node = fault.aim();
    let links = between(&[node], 0..fault.network.hosts());
    fault.network.reset_connections(&links);
}

/// Refuses new connections from and to a node.
pub(super) async fn refuse(mut fault: Fault) {
    let node = fault.aim();
    refuse_links(&fault, &between(&[node], 0..fault.network.hosts())).await;
}

/// Resets all connections of clients and refuses new ones, while the cluster itself is well.
pub(super) async fn refuse_clients(mut fault: Fault) {
    let links = reset_clients(&fault);
    fault.duration_ms = fault.random.u64(OUTAGE_MS);
    refuse_links(&fault, &links).await;
}

/// Replaces the token of official clients, and makes them reconnect.
pub(super) async fn rotate_token(mut fault: Fault) {
    tokens::rotate(fault.random.u64(1..));
    reset_clients(&fault);
    fault.last().await;
}

/// Hits all initial members, resets their clients' connections, and returns those links.
fn reset_clients(fault: &Fault) -> Vec<(HostId, HostId)> {
    let clients = fault.cluster().nodes.len()..fault.network.hosts();
    let links = between(&fault.hit_all(), clients);
    fault.network.reset_connections(&links);
    links
}

/// Makes a node look dead to its peers, while its clients reach it.
pub(super) async fn reject_peers(mut fault: Fault) {
    let node = fault.aim();
    let links = between(&[node], 0..fault.cluster().nodes.len());
    fault.network.reset_connections(&links);
    refuse_links(&fault, &links).await;
}

/// Has a leader replaced unseen. Its clients connect to it anew and hear that it leads; then it
/// dies.
pub(super) async fn depose(fault: Fault) {
    let node = fault.cluster().leader.map_or(0, |leader| leader.0);
    fault.hit(&[node]);
    let nodes = fault.cluster().nodes.len();
    let peers = between(&[node], 0..nodes);
    fault.network.refuse(&peers, true);
    for links in [&peers, &between(&[node], nodes..fault.network.hosts())] {
        fault.network.reset_connections(links);
        fault.sleep(ELECTION_TIMEOUT_MS / 3).await;
    }
    fault.node(node).crash(Crash::Kill);
    fault.network.refuse(&peers, false);
    fault.keep_down(&[node], fault.sleep(DEAD_MS)).await;
}

async fn refuse_links(fault: &Fault, links: &[(HostId, HostId)]) {
    fault.network.refuse(links, true);
    fault.last().await;
    fault.network.refuse(links, false);
}

/// Has the connections of a node carry nothing, while new ones do.
pub(super) async fn half_open(mut fault: Fault) {
    let node = HostId(fault.aim());
    fault.network.silence_connections(node, true);
    fault.last().await;
    fault.network.silence_connections(node, false);
}

/// Has one client's connection to a node carry nothing for good, without a reset.
pub(super) async fn drop_connection(mut fault: Fault) {
    let node = address_of(HostId(fault.aim()), CLIENT_PORT);
    if let Some(connection) = fault.random.choice(fault.network.connections_to(node)) {
        fault.network.drop_connection(connection, UNNOTICED_MS);
        fault.sleep(UNNOTICED_MS).await;
    }
}

pub(super) async fn cut_one_way(mut fault: Fault) {
    let (node, is_outward) = (fault.aim(), fault.random.bool());
    let mut links = between(&[node], 0..fault.network.hosts());
    links.retain(|(from, _)| (from.0 == node) == is_outward);
    fault.cut(&links, fault.last()).await;
}

/// Cuts a node off from its peers, and in half of the cases from clients, too.
pub(super) async fn cut_off(mut fault: Fault) {
    let node = fault.aim();
    let hosts = if fault.random.bool() {
        fault.network.hosts()
    } else {
        fault.cluster().nodes.len()
    };
    fault.cut(&between(&[node], 0..hosts), fault.last()).await;
}

pub(super) async fn halve(mut fault: Fault) {
    let few = fault.random.choose_multiple(0..fault.size, fault.size / 2);
    fault.hit(&few);
    fault.cut(&between(&few, 0..fault.size), fault.last()).await;
}

/// Leaves a bare majority of followers that reach each other. The leader reaches some of them, too
/// few for a quorum, and the other nodes are down. The followers have to elect one of their own.
pub(super) async fn strand_leader(mut fault: Fault) {
    let majority = fault.size / 2 + 1;
    let leader = fault.cluster().leader;
    let Some(HostId(leader)) = leader.filter(|_| majority > 2) else {
        return;
    };
    let mut followers = fault.hit_all();
    followers.retain(|node| *node != leader);
    fault.random.shuffle(&mut followers);
    let (connected, down) = followers.split_at(majority);
    let unreached = &connected[fault.random.usize(1..majority - 1)..];
    down.iter()
        .for_each(|node| fault.node(*node).crash(Crash::Kill));
    let takeover = async {
        fault.expect_grant().await;
        fault.last().await;
    };
    let links = between(&[leader], unreached.iter().copied());
    fault.keep_down(down, fault.cut(&links, takeover)).await;
}

/// Cuts a third of the directions between nodes, which makes bridges and rings.
pub(super) async fn cut_at_random(mut fault: Fault) {
    fault.hit_all();
    let nodes = 0..fault.cluster().nodes.len();
    let mut links: Vec<_> = nodes.flat_map(|node| between(&[node], 0..node)).collect();
    links.retain(|_| fault.random.u8(..3) == 0);
    fault.cut(&links, fault.last()).await;
}

pub(super) async fn cut_clients_off(mut fault: Fault) {
    let node = fault.aim();
    let clients = fault.cluster().nodes.len()..fault.network.hosts();
    fault.cut(&between(&[node], clients), fault.last()).await;
}

pub(super) async fn delay(fault: Fault) {
    fault.hit_all();
    fault.network.set_delay(DELAY_MS);
    fault.last().await;
    fault.network.set_delay(0);
}

/// Kills all nodes. They have to elect a leader, although they are far apart and not connected.
pub(super) async fn elect_far_apart(mut fault: Fault) {
    fault.network.set_delay(fault.random.u64(FAR_MS));
    for node in fault.hit_all() {
        fault.node(node).crash(Crash::Kill);
    }
    fault.until_whole().await;
    fault.network.set_delay(0);
}

/// Has the last host open silent connections to both ports of a node.
pub(super) async fn flood(mut fault: Fault) {
    let node = HostId(fault.aim());
    let ports = [CLIENT_PORT, PEER_PORT].map(|port| address_of(node, port));
    let mut connections = VecDeque::new();
    for _ in 0..=fault.duration_ms.max(FLOOD_MS_MIN) / FLOOD_PAUSE_MS {
        enter(HostId(fault.network.hosts() - 1));
        for _ in 0..STRANGERS_AT_ONCE {
            connections.push_front(ports.map(|port| fault.network.connect(port)));
        }
        connections.truncate(STRANGERS_MAX);
        fault.sleep(FLOOD_PAUSE_MS).await;
    }
}
