//! Mutual TLS between real nodes, by the steps of docs/operations/ROTATION.md, and the address for
//! peers.

use std::net::TcpStream;

use super::{NODE, await_line, check, reload};
use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::http::try_get;
use crate::harness::metrics::Page;
use crate::harness::{Cluster, Frame, SETTLE, Server, acquire, eventually, gate};

/// Gives a node these files from its next start on.
fn give(node: &mut Server, files: &TlsFiles, mode: &'static str) {
    for flag in files.for_peers(mode).chunks(2) {
        node.set_flag(flag[0], flag[1]);
    }
}

/// Restarts a node, which all must then let in: its connections are new.
fn restart(cluster: &mut Cluster, index: usize) {
    cluster.nodes[index].stop();
    cluster.start_all();
}

#[test]
fn tls_is_turned_on_node_after_node_and_then_the_secret_alone_is_not_enough() {
    let files = TlsFiles::new(&Authority::new());
    let mut cluster = Cluster::start_with(3, &files.for_peers("off"));
    cluster.ask(&acquire("held", 0, 250, 1));
    for mode in ["allow", "require"] {
        for index in 0..3 {
            give(&mut cluster.nodes[index], &files, mode);
            restart(&mut cluster, index);
        }
    }
    assert_eq!(
        cluster.ask(&acquire("held", 0, 1, 2)),
        Frame::wait_over(2, "held")
    );
    let node = &mut cluster.nodes[0];
    let page = Page::of(&node.admin);
    assert!(page.get("ticketing_peer_dials_total{tls=\"yes\"}") > 0.0);
    assert_eq!(page.get("ticketing_peer_dials_total{tls=\"no\"}"), 0.0);

    node.kill();
    give(node, &files, "off");
    node.start();
    await_line(node, "one of the nodes requires TLS");
    assert_eq!(node.names_leader(), None);
}

#[test]
fn the_authority_is_changed_while_two_nodes_never_restart() {
    let (old, new) = (Authority::new(), Authority::new());
    let (two, third) = (TlsFiles::new(&old), TlsFiles::new(&old));
    let mut cluster = Cluster::prepare(gate::shared(), 3, &two.for_peers("require"));
    give(&mut cluster.nodes[2], &third, "require");
    cluster.start_all();
    let steps: [&dyn Fn(&TlsFiles); 3] = [
        &|files| files.trust(&[&new, &old]),
        &|files| files.issue(&new, 4000),
        &|files| files.trust(&[&new]),
    ];
    for step in steps {
        step(&two);
        cluster.nodes[..2].iter().for_each(reload);
        // The third node is one step behind.
        restart(&mut cluster, 2);
        step(&third);
    }
    restart(&mut cluster, 2);

    cluster.nodes[2].kill();
    third.trust(&[&new, &old]);
    third.issue(&old, 4000);
    cluster.nodes[2].start();
    await_line(&cluster.nodes[0], "invalid peer certificate");
    assert_eq!(cluster.nodes[2].names_leader(), None);
}

#[test]
fn a_node_at_a_new_host_joins_only_when_the_members_list_it() {
    let authority = Authority::new();
    let (first, second) = (TlsFiles::new(&authority), TlsFiles::new(&authority));
    second.issue_for("127.0.0.2", &authority, 4000);
    let mut cluster = Cluster::prepare(gate::shared(), 3, &first.for_peers("require"));
    let [member, newcomer, absent] = &mut cluster.nodes[..] else {
        panic!("there are three");
    };
    let beside_clients = newcomer.peer_address.clone();
    newcomer.peer_address = beside_clients.replace("127.0.0.1", "127.0.0.2");
    let all = [&*member, newcomer, absent].map(|n| format!("{}={}", n.address, n.peer_address));
    member.set_flag("--cluster-peers", &all[0]);
    member.start();
    eventually("a cluster of one", SETTLE, || member.names_leader());

    give(newcomer, &second, "require");
    newcomer.set_flag("--cluster-peers", &all.join(","));
    newcomer.set_variable("CLUSTER_PEER_BIND", "127.0.0.2");
    newcomer.start();
    assert!(TcpStream::connect(beside_clients).is_err());
    await_line(newcomer, "certificate is not for its host");

    member.stop();
    member.set_flag("--cluster-peers", &all.join(","));
    member.start();
    eventually("the newcomer has the log", SETTLE, || {
        let status = try_get(&newcomer.admin, "/v1/status")?.json();
        status["applied_index"].as_u64().filter(|&index| index > 0)
    });
}

#[test]
fn settings_that_would_shut_a_node_out_or_leave_it_open_are_refused() {
    let authority = Authority::new();
    let files = TlsFiles::new(&authority);
    let flags = files.for_peers("require");
    let refused = |flags: &[&str], reason| {
        let line = check(&[&NODE, flags].concat()).unwrap_err();
        assert!(line.contains(reason), "{line}");
    };
    refused(
        &["--peer-bind", "0.0.0.0"],
        "beyond loopback needs a secret",
    );
    refused(&["--peer-bind", "127.0.0.1:6225"], "without a port");
    refused(&flags[2..], "it must be off, allow or require");
    refused(&flags[..6], "(CLUSTER_PEER_TLS_CA) is not set");
    files.issue_for("other.example", &authority, 4000);
    refused(&flags, "not valid for name");
    files.issue(&authority, 2000);
    refused(&flags, "expired");
    files.issue(&Authority::new(), 4000);
    refused(&flags, "invalid peer certificate");
}
