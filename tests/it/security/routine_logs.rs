//! Routine work on nodes from `init` is not logged as a fault.

use std::fs;
use std::io::Read as _;
use std::net::TcpListener;

use super::site::{Site, await_log};
use crate::harness::{SETTLE, eventually, gate};

#[test]
fn a_peer_that_stops_during_the_tls_handshake_causes_no_warning() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("");
    let peer = TcpListener::bind(site.peer(2)).expect("the port is reserved");
    peer.set_nonblocking(true).unwrap();
    let node = site.start(1);
    // The node logs what it waits for after the dial has failed.
    let failure = format!("the peer port at {}: TLS", site.peer(2));
    eventually(&failure, SETTLE, || {
        if let Ok((mut connection, _)) = peer.accept() {
            let _ = connection.read(&mut [0]);
        }
        node.log().contains(&failure).then_some(())
    });
    assert!(!node.log().contains("no handshake"), "{}", node.log());
}

#[test]
#[ignore = "heavy: it waits for ten election timeouts"]
fn a_replacement_by_the_book_blames_neither_the_old_voter_nor_the_handshake() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("");
    // A change of leader would start the wait anew, and TLS is slow on a busy machine.
    site.succeed("sed -i /CLUSTER_PEER_TLS/d ticketing-cluster/nodes/*/*.env");
    site.succeed("echo CLUSTER_ELECTION_TIMEOUT_MS=2000 | tee -a ticketing-cluster/nodes/*/*.env");
    let mut nodes = site.start_all();
    nodes[2].kill();
    fs::remove_dir_all(site.dir.path().join("data-3")).unwrap();
    nodes[2] = site.start(3);
    await_log(&nodes[2], "has been silent for 20s");
    await_log(&nodes[2], "runs without the data of voter");
    site.operate(1, &format!("members add {} --yes", site.host(3)));
    for log in nodes.iter().map(|node| node.log()) {
        let is_alarm = |line: &str| line.contains("WARN") && line.contains("has another id");
        assert!(!log.lines().any(is_alarm), "{log}");
        assert!(
            !log.contains("still responds") && !log.contains("older builds"),
            "{log}"
        );
    }
}
