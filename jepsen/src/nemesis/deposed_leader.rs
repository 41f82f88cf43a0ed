//! A leader is replaced while it still answers clients, and then dies for long.
//!
//! Only its peers are refused, so they elect another one within milliseconds. The old leader does
//! not know that for an election timeout: it must not say that a key is held. Then its clients have
//! to connect anew, so its wrong announcement is the newest that they have when it dies.

use std::time::Duration;

use tokio::time::sleep;

use super::partition::around;
use super::process::kill;
use crate::cluster::{Cluster, client_address};
use crate::command::output;
use crate::network::{Host, Impairment};
use checker::Error;

/// Longer than the checkers let a client go unserved.
const DEAD_FOR: Duration = Duration::from_secs(20);

/// Returns the number of packets that were refused.
pub(super) async fn depose(
    cluster: &mut Cluster,
    number: u64,
    leader: &[usize],
) -> Result<u64, Error> {
    let step = Duration::from_millis(cluster.election_ms() / 3);
    let peers = around(cluster.nodes.len(), leader, false);
    let rejecting = Impairment::Reject.apply(number, &peers).await?;
    sleep(step).await;
    reset_clients(leader[0]).await?;
    sleep(step).await;
    kill(cluster, leader).await;
    let refused = rejecting.remove().await?;
    sleep(DEAD_FOR).await;
    Ok(refused)
}

/// Resets the connections of a node's clients, idle ones too, where the kernel can do so.
async fn reset_clients(node: usize) -> Result<(), Error> {
    let mut reset = Host::Node(node).command("ss");
    reset.args([
        "--kill",
        "--tcp",
        "state",
        "established",
        "src",
        &client_address(node),
    ]);
    output(&mut reset).await.map(drop)
}
