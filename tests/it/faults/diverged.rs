//! A node whose lock table differs from the others', although all checksums are right.

use std::path::Path;

use storage::{Options, Storage};

use crate::harness::metrics::Page;
use crate::harness::{Cluster, Frame, SETTLE, acquire, eventually};

/// Renames the key "victim" in the snapshot of a node that does not run.
fn forge_snapshot(data_dir: &Path) {
    let storage = Storage::open(data_dir, Options::default()).expect("it is not in use");
    let stored = storage.snapshots().load().expect("it is readable");
    let stored = stored.expect("there is a snapshot");
    let mut table = stored.data[..stored.data.len() - size_of::<u32>()].to_vec();
    let key = table.windows(6).position(|bytes| bytes == b"victim");
    table[key.expect("the key is held")] = b'w';
    table.extend(crc32fast::hash(&table).to_le_bytes());
    storage
        .snapshots()
        .save(&stored.meta, &table)
        .expect("it is writable");
}

#[test]
fn the_node_that_differs_stops_for_good_and_the_others_report_it() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "64"]);
    cluster.ask(&acquire("victim", 0, 250, 1));
    eventually("a snapshot", SETTLE, || {
        cluster.ask(&acquire("other", 0, 1, 2));
        let page = Page::of(&cluster.nodes[0].admin);
        page.series.get("ticketing_snapshot_index").copied()
    });
    cluster.nodes[0].stop();
    forge_snapshot(cluster.nodes[0].data_dir());

    let node = &mut cluster.nodes[0];
    for found_by_comparing in [true, false] {
        let before = node.log().len();
        node.spawn();
        assert_eq!(node.wait(SETTLE).code(), Some(1));
        let said = node.log().split_off(before);
        assert!(said.contains("ticketing: this node has diverged"), "{said}");
        assert_eq!(said.contains("another node has"), found_by_comparing);
    }
    for other in &cluster.nodes[1..] {
        assert!(Page::of(&other.admin).get("ticketing_state_mismatches_total") > 0.0);
    }
    let asked = cluster.ask(&acquire("victim", 0, 1, 3));
    assert_eq!(asked, Frame::wait_over(3, "victim"));
}
