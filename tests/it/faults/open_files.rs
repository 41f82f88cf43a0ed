//! Crowds on every port of nodes that have a low limit on open files.
//!
//! `CROWD_LIMITS` lists the limits of the heavy test. With `4096`, the test itself needs about
//! 17,000 open files.

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::harness::holder::Holder;
use crate::harness::http::try_get;
use crate::harness::metrics::Page;
use crate::harness::ports::Ports;
use crate::harness::{Cluster, Ending, Raw, SETTLE, Server, acquire, eventually, gate};

const TOO_LOW: &str = "the limit on open files is too low";

/// The connections that a flood opens at once.
const BURST: usize = 150;

/// The newest connections that a flood keeps open on one port.
const KEPT: usize = 250;

/// A request that a follower relays to the leader, on another connection.
const RELAYED: &[u8] = b"GET /leader/v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n";

/// Reads a metric, or returns 0 if the node has no value for it yet. It retries, because a flooded
/// admin port may refuse the request.
fn metric(node: &Server, name: &str) -> usize {
    let answer = eventually("the metrics are served", SETTLE, || {
        try_get(&node.admin, "/metrics").filter(|answer| answer.status == 200)
    });
    let page = Page::read(&answer.body);
    page.series.get(name).map_or(0, |value| *value as usize)
}

/// Opens bursts of connections to each address until `ended`, and counts the `rounds`. Each
/// connection sends the bytes that come with its address, and reads nothing.
fn flood(targets: &[(String, &[u8])], rounds: &AtomicUsize, ended: &AtomicBool) {
    let mut open = VecDeque::new();
    while !ended.load(Ordering::Relaxed) {
        for (address, bytes) in targets {
            let address: SocketAddr = address.parse().expect("it is an address");
            let connect = |_| {
                let socket =
                    Socket::new(Domain::IPV4, Type::STREAM, None).expect("a descriptor is free");
                // Only a firewall helps against a flood from a member's own address.
                let source = SocketAddr::from(([127, 0, 0, 2], 0));
                socket.bind(&source.into()).ok()?;
                socket.set_linger(Some(Duration::ZERO)).ok()?;
                let connected = socket.connect_timeout(&address.into(), Duration::from_millis(100));
                connected.and_then(|()| (&socket).write_all(bytes)).ok()?;
                Some(socket)
            };
            open.extend((0..BURST).map_while(connect));
            open.drain(..open.len().saturating_sub(KEPT * targets.len()));
        }
        rounds.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Takes locks until every running node has made a new snapshot.
fn force_snapshots(cluster: &mut Cluster, holder: &Holder, keys: &mut impl Iterator<Item = u32>) {
    let index = |node: &Server| metric(node, "ticketing_snapshot_index");
    let running = cluster.nodes.iter_mut().filter(|node| node.is_up());
    for (before, node) in Vec::from_iter(running.map(|node| (index(node), node))) {
        eventually("a new snapshot", SETTLE, || {
            for key in keys.by_ref().take(5) {
                drop(holder.try_hold(&format!("k{key}")).expect("a grant"));
            }
            node.assert_running();
            (index(node) > before).then_some(())
        });
    }
}

/// Fills and floods all ports of a cluster. With more than one node, it also kills the leader.
fn survives_crowds(size: u16, limit: usize) {
    let flags = ["--snapshot-entries=16", "--max-connections=8192"];
    let mut cluster = Cluster::prepare(gate::shared(), size, &flags);
    let (mut ports, mut targets) = (Ports::reserve(size), Vec::new());
    for node in &mut cluster.nodes {
        let http = format!("127.0.0.1:{}", ports.next());
        node.set_variable("HTTP_BIND", &http);
        node.set_open_files(limit);
        let silent = [&node.address, &http, &node.admin, &node.peer_address];
        targets.extend(silent.map(|address| (address.clone(), &b""[..])));
        targets.push((node.admin.clone(), RELAYED));
    }
    cluster.start_all();
    let leader = cluster.settle();
    let holder = Holder::connect(&cluster.nodes);
    let held = holder.try_hold("held").expect("a grant");
    // A node with a waiter also admits spare connections.
    let mut waiter = cluster.session(leader);
    waiter.send(acquire("held", 250, 30, 1));

    let mut crowd = Vec::new();
    for node in &cluster.nodes {
        eventually("the holder has connected", SETTLE, || {
            (metric(node, "ticketing_connections") > 0).then_some(())
        });
        let sessions = (0..limit).map_while(|_| Raw::try_connect(&node.address, "").ok());
        crowd.extend(sessions);
    }
    let (rounds, ended) = (AtomicUsize::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _ending = Ending(&ended);
        scope.spawn(|| flood(&targets, &rounds, &ended));
        eventually("all ports are flooded", SETTLE, || {
            (rounds.load(Ordering::Relaxed) >= 2).then_some(())
        });
        for node in &cluster.nodes {
            assert!(!node.log().contains("Too many open files"));
            assert!(metric(node, "ticketing_connections_turned_away_total") > 0);
        }
        let mut keys = 0..;
        force_snapshots(&mut cluster, &holder, &mut keys);
        if size > 1 {
            cluster.nodes[leader].kill();
            force_snapshots(&mut cluster, &holder, &mut keys);
        }
        assert!(holder.renew(&held), "the holder keeps its lock");
    });

    drop(crowd);
    cluster.start_all();
    cluster.hold("latecomer");
    for node in &cluster.nodes {
        assert!(!node.log().contains("Too many open files"));
    }
}

#[test]
fn crowds_on_all_ports_leave_a_node_the_files_for_its_snapshots() {
    survives_crowds(1, 256);
}

#[test]
#[ignore = "heavy: floods a port"]
fn crowds_on_all_ports_stop_no_node_through_snapshots_and_a_failover() {
    let limits = std::env::var("CROWD_LIMITS").unwrap_or_else(|_| "256,1024".to_owned());
    for limit in limits.split(',') {
        survives_crowds(3, limit.parse().expect("a number"));
    }
}

#[test]
fn a_low_limit_is_logged_with_the_one_that_is_enough_and_lowers_the_metric() {
    let mut cluster = Cluster::prepare(gate::shared(), 1, &[]);
    let node = &mut cluster.nodes[0];
    let mut start_under = |limit| {
        let before = node.log().len();
        node.set_open_files(limit);
        node.start();
        let admitted = metric(node, "ticketing_connections_max");
        node.kill();
        (admitted, node.log()[before..].to_owned())
    };
    let (admitted, log) = start_under(1024);
    assert!((512..1024).contains(&admitted), "{admitted}");
    let warning = format!("{TOO_LOW}: with 1024, this node admits {admitted} client connections");
    assert!(log.contains(&warning), "{log}");
    let (_, advice) = log.split_once("Raise the hard limit to ").expect("advice");
    let needed: usize = advice.split(' ').next().unwrap().parse().unwrap();

    let (admitted, log) = start_under(needed - 1);
    assert_eq!(admitted, 1024);
    assert!(log.contains("admits fewer spare") && !log.contains(TOO_LOW));
    let (admitted, log) = start_under(needed);
    assert_eq!(admitted, 1024);
    assert!(!log.contains("open files"), "{log}");
}
