//! A follower whose large packets are dropped, as with a wrong MTU, gets heartbeats but no entries.

use std::process::Command;

use crate::harness::http::get;
use crate::harness::own_machine::on_own_machine;
use crate::harness::process::{binary, output};
use crate::harness::{Cluster, SETTLE, Server, acquire, eventually};
use crate::recovery::{await_ready, status};

fn nft(commands: &str) {
    let status = Command::new("nft").arg(commands).status();
    assert!(status.expect("nft is installed").success(), "{commands}");
}

/// Returns whether `status --check` passes with only this node listed, and its output.
fn check(node: &Server) -> (bool, String) {
    let mut command = binary();
    command.args(["status", "--check", "--admin", &node.admin]);
    let ended = output(command, SETTLE);
    let text = String::from_utf8_lossy(&ended.stdout).into_owned();
    (ended.status.success(), text)
}

#[test]
#[ignore = "needs namespaces and nft"]
fn a_follower_without_entries_is_not_ready() {
    let name = "faults::large_packets::a_follower_without_entries_is_not_ready";
    on_own_machine(name, || {
        let mut cluster = Cluster::start(3);
        let leader = cluster.settle();
        cluster.nodes.iter().for_each(await_ready);
        let stuck = cluster.others(leader)[0];
        let (_, port) = cluster.nodes[stuck].peer_address.split_once(':').unwrap();
        nft(&format!(
            "add table net; add chain net input {{ type filter hook input priority 0; }}; \
             add rule net input tcp dport {port} meta length > 1450 drop"
        ));
        // Requests that arrive together make one large entry.
        let mut session = cluster.leader_session();
        let burst = (0..100).flat_map(|owner| acquire(format!("{owner:0100}"), 0, 250, owner));
        session.send(Vec::from_iter(burst));

        let notice = format!("replication to {} makes no", cluster.nodes[stuck].address);
        for node in &cluster.nodes {
            eventually("the check names it", SETTLE, || {
                let (passes, text) = check(node);
                (!passes && text.contains(&notice)).then_some(())
            });
        }
        let health = get(&cluster.nodes[stuck].admin, "/readyz?verbose");
        assert!(health.body.contains("[-] caught_up"), "{health:?}");
        assert_eq!(status(&cluster.nodes[stuck])["ready"], false);
        for other in cluster.others(stuck) {
            await_ready(&cluster.nodes[other]);
        }
        cluster.hold("still-served");

        nft("delete table net");
        for node in &cluster.nodes {
            eventually("the check passes", SETTLE, || check(node).0.then_some(()));
        }
    });
}
