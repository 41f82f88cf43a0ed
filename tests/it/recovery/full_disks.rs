//! Nodes on a real file system that is full. The gate's part `loop_mounts` runs these tests.

use std::fs;
use std::process::Command;

use super::*;
use crate::harness::holder::Holder;
use crate::harness::loop_disk::{self, LoopDisk};
use crate::harness::metrics::Page;
use crate::harness::release;

/// Starts a cluster whose first node is on its own disk, and waits for that node's reserve.
fn start_on_xfs(size: u16, flags: &[&str]) -> (Cluster, LoopDisk) {
    let mut cluster = prepare(size, flags).with_real_files();
    let disk = LoopDisk::new(cluster.nodes[0].data_dir());
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    eventually("a whole reserve", SETTLE, || {
        let page = Page::of(&cluster.nodes[0].admin);
        (page.get("ticketing_log_reserve_missing_bytes") == 0.0).then_some(())
    });
    (cluster, disk)
}

/// Copies the node's files within its file system, so that they share their blocks. Returns their
/// size in bytes, rounded down to a MiB.
fn copy(node: &Server) -> u64 {
    let copy = node.data_dir().join("copy");
    fs::create_dir(&copy).expect("there is room");
    loop_disk::run(
        Command::new("cp")
            .args(["-a", "--reflink=always", "wal", "meta", "copy"])
            .current_dir(node.data_dir()),
    );
    let folders = ["wal", "meta"].map(|name| fs::read_dir(copy.join(name)).expect("it is copied"));
    let sizes = folders.into_iter().flatten().map(|file| {
        let found = file.and_then(|file| file.metadata());
        found.expect("it is readable").len()
    });
    sizes.sum::<u64>() >> 20 << 20
}

/// Has the only node write snapshots and more than a segment of log, restart, renew and grant.
fn assert_serves(cluster: &mut Cluster) {
    let (key, token) = grant(cluster, "held");
    let holder = Holder::connect(&cluster.nodes);
    let ticket = holder.try_hold("renewed").expect("the key is free");
    let releases = release("k".repeat(128), 0).repeat(200);
    let third_segment = cluster.nodes[0].data_dir().join("wal/0000000000000003.log");
    eventually("the second segment is in use", 2 * SETTLE, || {
        cluster.ask(&releases);
        assert!(holder.renew(&ticket));
        third_segment.exists().then_some(())
    });
    kill_all(cluster);
    cluster.start_all();
    assert_held(cluster, &key);
    assert!(holder.renew(&ticket));
    assert!(grant(cluster, "later").1 > token);
}

#[test]
#[ignore = "needs root and xfsprogs"]
fn a_copy_of_a_stopped_node_on_xfs_leaves_it_its_reserve() {
    let (mut cluster, disk) = start_on_xfs(1, &["--snapshot-entries", "50"]);
    cluster.nodes[0].stop();
    copy(&cluster.nodes[0]);
    cluster.start_all();
    disk.fill();
    assert_serves(&mut cluster);
}

#[test]
#[ignore = "needs root and xfsprogs"]
fn a_copy_of_a_running_node_on_xfs_leaves_it_its_reserve() {
    let (mut cluster, disk) = start_on_xfs(1, &["--snapshot-entries", "50"]);
    let free_bytes = disk.free_bytes();
    let copied_bytes = copy(&cluster.nodes[0]);
    assert!(copied_bytes < free_bytes, "the disk has room for the copy");
    eventually("the node has its own blocks", SETTLE, || {
        (disk.free_bytes() <= free_bytes - copied_bytes).then_some(())
    });
    disk.fill();
    assert_serves(&mut cluster);
}

#[test]
#[ignore = "needs root and xfsprogs"]
fn a_node_rebuilds_on_xfs_without_free_space() {
    let (mut cluster, disk) = start_on_xfs(
        3,
        &[DEFAULT_TIMERS, &["--cluster-rebuild", "auto"]].concat(),
    );
    let (key, _) = grant(&mut cluster, "held");
    let node = &mut cluster.nodes[0];
    node.kill();
    fs::write(node.data_dir().join("wal/watermark"), "corrupt").expect("there is room");
    disk.fill();
    cluster.settle();

    let node = &mut cluster.nodes[0];
    node.start();
    await_ready(node);
    node.logs(&["deleted the data that was set aside"]);
    let rebuilt = node.address.clone();
    run_until_done(&cluster, &["leader", "transfer", "--to", &rebuilt, "--yes"]);
    assert_held(&mut cluster, &key);
}
