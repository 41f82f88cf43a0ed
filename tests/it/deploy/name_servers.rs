//! Peers that have names, and name servers that do not answer.

use std::net::UdpSocket;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::harness::own_machine::on_own_machine;
use crate::recovery::{await_ready, grant, prepare};

/// Each lookup waits for the first server for longer than a dial may take.
const RESOLV_CONF: &str = "nameserver 127.0.0.2\nnameserver 127.0.0.3\noptions timeout:2\n";

#[test]
#[ignore = "needs iproute2 and namespaces"]
fn silent_name_servers_stop_neither_a_start_nor_a_failover() {
    const TEST: &str =
        "deploy::name_servers::silent_name_servers_stop_neither_a_start_nor_a_failover";
    on_own_machine(TEST, || {
        let mut cluster = prepare(3, &[]);
        for (name, text) in [
            ("resolv.conf", RESOLV_CONF),
            ("nsswitch.conf", "hosts: files dns\n"),
        ] {
            let file = cluster.dir().join(name);
            std::fs::write(&file, text).expect("a temporary file");
            let mut mount = Command::new("mount");
            mount.arg("--bind").arg(file).arg(format!("/etc/{name}"));
            assert!(mount.status().expect("`mount` is installed").success());
        }
        let _silent = UdpSocket::bind("127.0.0.2:53").expect("the network is this test's own");
        let is_answering = start_name_server("127.0.0.3:53");

        let peers = cluster.nodes.iter().enumerate().map(|(index, node)| {
            let name = format!("node-{index}.test");
            let peer = node.peer_address.replace("127.0.0.1", &name);
            format!("{}={peer}", node.address)
        });
        let peers = peers.collect::<Vec<_>>().join(",");
        for node in &mut cluster.nodes {
            node.set_flag("--cluster-peers", &peers);
            node.set_variable("CLUSTER_PEER_BIND", "127.0.0.1");
            node.set_variable("CLUSTER_SECRET", "a secret that is long enough");
        }
        cluster.start_all();
        cluster.nodes.iter().for_each(await_ready);

        let leader = cluster.leader();
        cluster.nodes[leader].kill();
        grant(&mut cluster, "one-silent");
        cluster.nodes[leader].start();
        await_ready(&cluster.nodes[leader]);

        // The node that has just started knows the leader's address, since it is ready.
        is_answering.store(false, Ordering::Relaxed);
        let leader = cluster.leader();
        cluster.nodes[leader].kill();
        grant(&mut cluster, "both-silent");
    });
}

/// Starts a name server for which every name is 127.0.0.1 (RFC 1035, section 4.1). It answers while
/// the returned flag is set.
fn start_name_server(address: &str) -> Arc<AtomicBool> {
    const HEADER_BYTES: usize = 12;
    const TYPE_A: [u8; 2] = [0, 1];
    // The name of the question, type A, class IN, a lifetime of 0, and four bytes of address.
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1];

    let socket = UdpSocket::bind(address).expect("the network is this test's own");
    let is_answering = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_answering);
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            // A query ends with the type and class of its one question.
            let is_for_ipv4 = query[length - 4..length - 2] == TYPE_A;
            let mut answer = query[..length].to_vec();
            let records = u8::from(is_for_ipv4);
            answer[2..HEADER_BYTES].copy_from_slice(&[0x81, 0x80, 0, 1, 0, records, 0, 0, 0, 0]);
            if is_for_ipv4 {
                answer.extend(RECORD);
            }
            if flag.load(Ordering::Relaxed) {
                socket.send_to(&answer, from).expect("loopback takes it");
            }
        }
    });
    is_answering
}
