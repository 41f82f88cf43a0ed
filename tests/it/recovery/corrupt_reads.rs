//! A follower needs data that is corrupt on the leader, where the scrub has not found it yet.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use super::*;
use crate::harness::metrics::Page;

const LOG: &[&str] = &["wal/0000000000000001.log"];
const SNAPSHOTS: &[&str] = &["meta/snapshot.0", "meta/snapshot.1"];

/// Returns the offset of `key` in a file of the node.
fn find(node: &Server, file: &str, key: &str) -> Option<u64> {
    let mut start = vec![0; 512 << 10];
    let file = File::open(node.data_dir().join(file)).ok()?;
    file.read_exact_at(&mut start, 0).ok()?;
    let mut windows = start.windows(key.len());
    Some(windows.position(|bytes| bytes == key.as_bytes())? as u64)
}

/// Waits until the node has `key` in one of `files`, and changes it there.
fn corrupt(node: &Server, files: &[&str], key: &str) {
    let (file, offset) = eventually("the key is on the disk", SETTLE, || {
        let found = |file: &&str| Some((node.data_dir().join(file), find(node, file, key)?));
        files.iter().find_map(found)
    });
    let file = File::options().write(true).open(file).expect("it is there");
    file.write_all_at(b"X", offset).expect("it can be written");
}

/// Starts node 0, and checks that it catches up while the leader runs and repairs its file.
fn assert_catches_up(cluster: &mut Cluster, key: &str, token: u64) {
    cluster.nodes[0].start();
    eventually("the follower is ready", SETTLE, || {
        cluster.nodes.iter_mut().for_each(Server::assert_running);
        (status(&cluster.nodes[0])["ready"] == true).then_some(())
    });
    let is_repaired = |node: &Server| {
        Page::of(&node.admin).get("ticketing_notices_total{topic=\"damage\"}") > 0.0
            && status(node)["notices"]["damage"].is_null()
    };
    let repaired = eventually("the leader has repaired its file", SETTLE, || {
        (1..3).find(|index| is_repaired(&cluster.nodes[*index]))
    });
    let follower = cluster.nodes[0].address.clone();
    run_until_done(cluster, &["leader", "transfer", "--to", &follower, "--yes"]);
    assert_held(cluster, key);
    assert!(grant(cluster, "later").1 > token);

    // A start verifies all files.
    cluster.nodes[repaired].kill();
    cluster.nodes[repaired].start();
    await_ready(&cluster.nodes[repaired]);
}

/// Restarts nodes 1 and 2, so that their entries are on the disk only, and corrupts one there.
fn corrupt_the_others(cluster: &mut Cluster, key: &str) {
    kill_all(cluster);
    cluster.nodes[1..].iter_mut().for_each(Server::spawn);
    cluster.nodes[1..].iter().for_each(await_ready);
    // Afterwards both have applied the entry: a node that has not would have to stop.
    let (_, token) = grant(cluster, "applied");
    for node in &cluster.nodes[1..] {
        eventually("the entry is applied", SETTLE, || {
            let granted = Page::of(&node.admin).get("ticketing_tokens_granted_total");
            (granted >= token as f64).then_some(())
        });
        corrupt(node, LOG, key);
    }
}

#[test]
fn a_lagging_follower_catches_up_although_its_next_entry_is_corrupt() {
    let mut cluster = start_with_real_files(&[]);
    cluster.nodes.iter().for_each(await_ready);
    cluster.nodes[0].kill();
    let (key, token) = grant(&mut cluster, "held");
    corrupt_the_others(&mut cluster, &key);
    assert_catches_up(&mut cluster, &key, token);
}

#[test]
#[ignore = "heavy: waits for many election timeouts"]
fn a_follower_rebuilds_from_a_leader_with_a_corrupt_entry() {
    let mut cluster = start_with_real_files(DEFAULT_TIMERS);
    let (key, token) = grant(&mut cluster, "held");
    cluster.nodes.iter().for_each(await_ready);
    corrupt_the_others(&mut cluster, &key);
    let node = &mut cluster.nodes[0];
    fs::write(node.data_dir().join("wal/watermark"), "corrupt").expect("it can be written");
    node.set_variable("CLUSTER_REBUILD", "auto");
    assert_catches_up(&mut cluster, &key, token);
}

#[test]
#[ignore = "heavy: waits for many election timeouts"]
fn an_empty_follower_joins_a_leader_with_a_corrupt_snapshot() {
    let mut cluster =
        start_with_real_files(&[DEFAULT_TIMERS, &["--snapshot-entries", "100"]].concat());
    cluster.nodes.iter().for_each(await_ready);
    cluster.nodes[0].kill();
    cluster.nodes[0].wipe();
    let (key, token) = grant(&mut cluster, "held");
    let mut count = 0;
    eventually("both nodes have purged their logs", SETTLE, || {
        count += 1;
        cluster.ask(&acquire(format!("filler.{count}"), 0, 1, 1));
        let has_purged = |node: &Server| !status(node)["purged_index"].is_null();
        cluster.nodes[1..].iter().all(has_purged).then_some(())
    });
    for node in &cluster.nodes[1..] {
        corrupt(node, SNAPSHOTS, &key);
    }
    assert_catches_up(&mut cluster, &key, token);
}
