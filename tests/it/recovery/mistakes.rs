//! The mistakes of a tired operator cause neither a second holder nor an outage.

use std::fs;
use std::io::{ErrorKind, Read};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::*;
use crate::faults::wiped::copy;
use crate::harness::Raw;
use crate::harness::process::Process;
use crate::harness::raw::Received;

const RESTORE: [&str; 6] = [
    "snapshot",
    "restore",
    "backup",
    "--quarantine",
    "0",
    "--yes",
];
const RECOVER: [&str; 4] = ["recover", "--quarantine", "0", "--yes"];

const RIVAL: &str = "another cluster has a leader";

/// Returns a cluster that has served and is stopped. Its backup is in the file `backup`.
fn stopped_cluster() -> Cluster {
    let mut cluster = start(&[]);
    grant(&mut cluster, "before");
    cluster.nodes.iter().for_each(await_ready);
    run_until_done(&cluster, &["snapshot", "save", "backup"]);
    kill_all(&mut cluster);
    cluster
}

fn begin_cluster(cluster: &Cluster, node: usize, command: &[&str]) {
    let ended = run_on(cluster, node, command);
    assert_eq!(ended.code, 0, "{ended:?}");
}

/// Returns true if this node itself grants `key`.
fn grants(node: &Server, key: &str) -> bool {
    let mut session = Raw::connect(&node.address);
    session.send(acquire(key, 0, 250, 1));
    let reply = session.receive_reply(SETTLE);
    matches!(reply, Received::Frame(Frame::Granted { .. }))
}

fn join_empty(cluster: &mut Cluster, node: usize) {
    if cluster.nodes[node].is_up() {
        cluster.nodes[node].kill();
    }
    cluster.nodes[node].wipe();
    cluster.nodes[node].start();
}

#[test]
fn a_backup_that_is_restored_on_every_node_grants_no_key_twice() {
    let mut cluster = stopped_cluster();
    cluster.nodes.iter().for_each(Server::wipe);
    (0..3).for_each(|node| begin_cluster(&cluster, node, &RESTORE));
    cluster.nodes.iter_mut().for_each(Server::spawn);
    let is_held_back = |node: &Server| !status(node)["notices"]["other_cluster"].is_null();
    eventually("each node serves or is held back", SETTLE, || {
        let has_decided = |node| is_held_back(node) || status(node)["ready"] == true;
        cluster.nodes.iter().all(has_decided).then_some(())
    });
    let granting = (0..3).filter(|node| grants(&cluster.nodes[*node], "once"));
    let granting: Vec<usize> = granting.collect();
    assert!(granting.len() <= 1, "{granting:?}");
    let shown = run(&cluster, &["status"]);
    assert_eq!(shown.code, 1, "{shown:?}");
    assert!(
        shown.output.contains("empty their data directories"),
        "{shown:?}"
    );

    // The way out that the notice names.
    let kept = granting.first().copied().unwrap_or(0);
    let others = [(kept + 1) % 3, (kept + 2) % 3];
    others.iter().for_each(|node| cluster.nodes[*node].kill());
    others
        .iter()
        .for_each(|node| join_empty(&mut cluster, *node));
    others.iter().for_each(|node| add(&cluster, *node));
    grant(&mut cluster, "after");
    run_until_done(&cluster, &["status"]);
}

#[test]
fn a_cluster_that_serves_continues_beside_a_node_that_is_recovered_later() {
    let mut cluster = stopped_cluster();
    (0..2).for_each(|node| begin_cluster(&cluster, node, &RECOVER));
    cluster.nodes[0].start();
    grant(&mut cluster, "first");
    cluster.nodes[1].start();
    await_not_ready(&cluster.nodes[1], RIVAL);

    // Both restart, and the later one is first.
    kill_all(&mut cluster);
    cluster.nodes[1].start();
    await_not_ready(&cluster.nodes[1], "another cluster had a leader");
    cluster.nodes[0].start();
    await_ready(&cluster.nodes[0]);
    assert!(grants(&cluster.nodes[0], "once"));
    assert!(!grants(&cluster.nodes[1], "once"));
}

#[test]
fn a_recovered_node_is_held_back_when_the_old_majority_returns_in_its_quarantine() {
    let mut cluster = stopped_cluster();
    begin_cluster(&cluster, 0, &["recover", "--yes"]);
    cluster.nodes[0].start();
    assert_eq!(cluster.ask(&acquire("k", 0, 1, 1)), Frame::busy(1, "k"));
    cluster.nodes[1..].iter_mut().for_each(Server::start);
    await_not_ready(&cluster.nodes[0], RIVAL);
    cluster.nodes[1..].iter().for_each(await_ready);
}

/// Accepts a connection, unless its handshake names the node `id`. A starting node also dials its
/// peers to confirm its data, and only the check for rivals is anonymous.
fn accept_anonymous(listener: &TcpListener, id: u64) -> Option<TcpStream> {
    let (mut stream, _) = listener.accept().ok()?;
    stream.set_nonblocking(false).expect("it is open");
    stream.set_read_timeout(Some(SETTLE)).expect("it is open");
    let mut hello = [0; 256];
    let length = stream.read(&mut hello).expect("the dialer speaks first");
    let is_id = |bytes: &[u8]| bytes == id.to_le_bytes();
    (!hello[..length].windows(8).any(is_id)).then_some(stream)
}

#[test]
fn the_quarantine_counts_from_the_end_of_the_first_check_for_rivals() {
    let mut cluster = stopped_cluster();
    begin_cluster(&cluster, 0, &["recover", "--quarantine", "2", "--yes"]);
    let id = inspect(&cluster, 0).json()["node_id"].clone();
    let id = u64::from_str_radix(id.as_str().unwrap(), 16).unwrap();
    // An old node that does not answer may still grant until the check gives up on it.
    let silent = TcpListener::bind(&cluster.nodes[1].peer_address).expect("its node is stopped");
    silent.set_nonblocking(true).expect("it is open");
    let mut last_seen_open = Instant::now();
    cluster.nodes[0].start();
    let mut check = eventually("the first check", SETTLE, || accept_anonymous(&silent, id));
    check.set_nonblocking(true).expect("it is open");
    eventually("the check gives up", SETTLE, || {
        let before = Instant::now();
        match check.read_to_end(&mut Vec::new()) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => last_seen_open = before,
            _ => return Some(()),
        }
        None
    });
    grant(&mut cluster, "after");
    assert!(last_seen_open.elapsed() >= Duration::from_secs(2));
}

#[test]
fn the_status_of_two_clusters_that_both_serve_is_a_failure() {
    let mut cluster = prepare(2, &[]);
    for node in &mut cluster.nodes {
        node.set_flag(
            "--cluster-peers",
            &format!("{}={}", node.address, node.peer_address),
        );
        node.start();
        await_ready(node);
    }
    let shown = run(&cluster, &["status"]);
    assert!(
        shown.code == 1 && shown.output.contains("different clusters"),
        "{shown:?}"
    );
}

#[test]
fn an_old_node_that_boots_after_a_recovery_neither_blocks_nor_stops_the_new_cluster() {
    let mut cluster = stopped_cluster();
    let old_id = inspect(&cluster, 0).json()["node_id"].clone();
    begin_cluster(&cluster, 0, &RECOVER);
    // The empty node meets the old one first.
    join_empty(&mut cluster, 1);
    cluster.nodes[2].start();
    await_log(&cluster.nodes[1], "has a leader");
    cluster.nodes[0].start();
    await_ready(&cluster.nodes[0]);
    assert_ne!(status(&cluster.nodes[0])["node_id"], old_id);
    add(&cluster, 1);
    join_empty(&mut cluster, 2);
    add(&cluster, 2);

    kill_all(&mut cluster);
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    grant(&mut cluster, "after");
}

#[test]
fn clones_of_idle_nodes_are_not_confirmed_and_the_originals_start_again() {
    let mut cluster = start(&[]);
    // A log that has grown begins a new incarnation within seconds, which no clone would have.
    let written = |node: &Server| {
        ["meta/record.0", "meta/record.1"].map(|file| fs::read(node.data_dir().join(file)).ok())
    };
    let mut seen = (Vec::new(), Instant::now());
    eventually("the nodes are idle", SETTLE, || {
        let now: Vec<_> = cluster.nodes.iter().map(written).collect();
        if now != seen.0 {
            seen = (now, Instant::now());
        }
        (seen.1.elapsed().as_secs() >= 4).then_some(())
    });
    let start_clone = |node: &Server| {
        let data = node.data_dir().with_extension("clone");
        copy(node.data_dir(), &data);
        let mut flags = node.flags().to_vec();
        let at = flags.iter().position(|flag| flag == "--data-dir");
        flags[at.expect("a node of a cluster") + 1] = data.display().to_string();
        // Another machine: it reaches the others, and their connections lead to the original.
        let mut command = binary();
        command.arg("serve").args(flags);
        command.args(["--bind", "127.0.0.2", "--admin-bind", "off"]);
        Process::spawn("clone", command, &data.with_extension("clone-log"))
    };
    let clones: Vec<Process> = cluster.nodes.iter().map(start_clone).collect();
    eventually("no clone is confirmed", SETTLE, || {
        cluster.nodes.iter_mut().for_each(Server::assert_running);
        let is_refused = |clone: &Process| clone.log().contains("do not reach this process");
        clones.iter().all(is_refused).then_some(())
    });
    drop(clones);

    kill_all(&mut cluster);
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    grant(&mut cluster, "after");
}

#[test]
fn a_learner_that_has_just_died_gets_no_vote() {
    let mut cluster = stopped_cluster();
    begin_cluster(&cluster, 0, &RECOVER);
    cluster.nodes[0].start();
    join_empty(&mut cluster, 1);
    eventually("the learner has the log", SETTLE, || {
        (!status(&cluster.nodes[1])["applied_index"].is_null()).then_some(())
    });
    grant(&mut cluster, "first");
    cluster.nodes[1].kill();
    let learner = &cluster.nodes[1].address;
    run(&cluster, &["members", "add", learner, "--yes"]).assert_refused(1, "has not responded");
    grant(&mut cluster, "after");
}

#[test]
fn a_verdict_is_shown_before_a_recovery_and_can_be_lifted() {
    let mut cluster = start(&[]);
    let (key, _) = grant(&mut cluster, "held");
    cluster.nodes.iter().for_each(await_ready);
    kill_all(&mut cluster);
    let data = cluster.nodes[0].data_dir().to_owned();
    let kept = data.with_extension("copy");
    copy(&data, &kept);
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    kill_all(&mut cluster);
    cluster.nodes[0].wipe();
    fs::rename(&kept, &data).expect("both are in one directory");
    cluster.nodes[1..].iter_mut().for_each(Server::start);
    cluster.nodes[0].spawn();
    assert_eq!(cluster.nodes[0].wait(SETTLE).code(), Some(1));
    kill_all(&mut cluster);

    assert_eq!(inspect(&cluster, 0).json()["verdicts"][0], "old copy");
    let plan = run_on(&cluster, 0, &["recover"]).output;
    assert!(plan.contains("found to be an old copy"), "{plan}");
    let data = data.display().to_string();
    run(&cluster, &["data", "lift-verdict", &data]).assert_refused(64, "--yes");
    assert_eq!(
        run(&cluster, &["data", "lift-verdict", &data, "--yes"]).code,
        0
    );
    assert_eq!(
        inspect(&cluster, 0).json()["verdicts"],
        serde_json::json!([])
    );
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    assert_held(&mut cluster, &key);
}
