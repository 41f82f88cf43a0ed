//! A data directory that is copied while its server runs, as the snapshot of a volume is, and put
//! back later.

use std::fs;
use std::time::Duration;

use crate::harness::Cluster;

use super::wiped::copy;

/// How long a node may take to find out that its data is an old copy, and to end.
const FOUND_OUT: Duration = Duration::from_secs(30);

#[test]
fn a_snapshot_of_a_running_follower_is_refused_and_its_newest_data_is_taken() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let (copied, other) = (cluster.others(leader)[0], cluster.others(leader)[1]);
    let kept = cluster.dir().join("snapshot");
    cluster.nodes[copied].pause();
    copy(cluster.nodes[copied].data_dir(), &kept);
    cluster.nodes[copied].resume();

    // Without the other follower, the one that was copied acknowledges the grant.
    cluster.nodes[other].kill();
    let first = cluster.hold("held");
    cluster.nodes[other].start();
    cluster.settle();
    cluster.nodes[copied].kill();
    let data = cluster.nodes[copied].data_dir().to_owned();
    let newest = cluster.dir().join("newest");
    fs::rename(&data, &newest).expect("both are in one directory");
    fs::rename(&kept, &data).expect("both are in one directory");
    cluster.nodes[copied].spawn();

    let status = cluster.nodes[copied].wait(FOUND_OUT);
    let log = cluster.nodes[copied].log();
    assert!(!status.success() && log.contains("is an old copy"), "{log}");
    let next = cluster.hold("after");
    assert_eq!(next, first + 1);

    // As the line says, the newest directory is as good as before.
    fs::remove_dir_all(&data).expect("the node has ended");
    fs::rename(&newest, &data).expect("both are in one directory");
    cluster.nodes[copied].start();
    cluster.settle();
    cluster.nodes[other].kill();
    let last = cluster.hold("last");
    assert_eq!(last, next + 1);
}
