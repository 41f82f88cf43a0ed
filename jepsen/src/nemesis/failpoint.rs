//! A task of a node panics. The node has to end then: one that went on could lead and serve no
//! client.
//!
//! The server has no failpoints. `jepsen/failpoints.patch` puts them into the build of the next
//! version: each panics when it can remove the file with its name.

use std::fs;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::disk::count_ended;
use super::update::restart_with;
use crate::admin;
use crate::cluster::{Cluster, Version};
use checker::Error;
use checker::history::Damage;

/// One in each kind of task: the node's own, openraft's, the front end's, and the log's thread.
const FAILPOINTS: [&str; 6] = [
    "proposer",
    "monitor",
    "apply",
    "replication",
    "driver",
    "wal",
];

/// How long a node may take to come to a failpoint.
const REACH_TIMEOUT: Duration = Duration::from_secs(20);

const PERIOD: Duration = Duration::from_millis(200);

/// Has `node` lead and panic. Returns 1 if it came to its failpoint.
pub(super) async fn panic(
    cluster: &mut Cluster,
    node: usize,
    random: &mut fastrand::Rng,
) -> Result<u64, Error> {
    restart_with(cluster, &[node], Version::Next, random).await?;
    let deadline = Instant::now() + REACH_TIMEOUT;
    while !admin::make_leader(node, cluster.nodes.len()).await && Instant::now() < deadline {
        sleep(PERIOD).await;
    }
    let name = FAILPOINTS[random.usize(..FAILPOINTS.len())];
    let file = cluster.nodes[node].failpoints().with_extension(name);
    fs::write(&file, "").map_err(|error| Error::of("setting a failpoint", error))?;
    let deadline = Instant::now() + REACH_TIMEOUT;
    while file.exists() && Instant::now() < deadline {
        sleep(PERIOD).await;
    }
    let is_reached = fs::remove_file(&file).is_err();
    if is_reached {
        cluster.record_damage(node, Damage::Panic, name.to_owned());
        count_ended(cluster, &[node]).await;
    }
    cluster.nodes[node].kill().await;
    cluster.nodes[node].set_version(Version::Own);
    Ok(is_reached.into())
}
