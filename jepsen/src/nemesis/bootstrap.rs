//! A cluster begins while much goes wrong.
//!
//! The node that bootstraps a cluster is the one with the smallest address, and here two nodes have
//! it, each on an empty disk. To which of the two the address leads changes all the time, for each
//! host by itself. Meanwhile links are cut and nodes killed. In the end the twin is gone for good,
//! like a pod that was made anew. Whatever the two have agreed on with the others, there must be
//! one cluster, which forgets nothing.

use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::network::{Host, Impairment, Link, SharedAddress};
use checker::Error;

/// How long it lasts, in election timeouts: less than it takes until a silent node is replaced.
const ELECTION_TIMEOUTS: u64 = 7;

/// The time between two events.
const PAUSE_MS: Range<u64> = 5..150;

/// How long a node or a link is away.
const AWAY_MS: Range<u64> = 20..600;

/// Starts all nodes and the twin of the first one. `number` is the fault's own. Returns how many
/// packets the twin has got.
pub(super) async fn bootstrap(
    cluster: &mut Cluster,
    number: u64,
    random: &mut fastrand::Rng,
) -> Result<u64, Error> {
    let count = cluster.nodes.len();
    let address = SharedAddress::create().await?;
    let mut hosts: Vec<Host> = (1..count).map(Host::Node).collect();
    hosts.push(Host::Clients);
    let mut twin = cluster.create_twin().await?;
    cluster.start_all()?;
    cluster.start_twin(&mut twin)?;

    let time = Duration::from_millis(ELECTION_TIMEOUTS * cluster.election_ms());
    let until = Instant::now() + time;
    while Instant::now() < until {
        let away = Duration::from_millis(random.u64(AWAY_MS));
        match random.u8(0..12) {
            // Without all others, neither of the two comes far.
            0..2 => {
                let to_twin = random.bool();
                for host in &hosts {
                    address.lead(*host, to_twin).await?;
                }
                sleep(away).await;
            }
            2 => {
                cluster.record_exits();
                let node = random.usize(0..count);
                cluster.nodes[node].kill().await;
                sleep(away).await;
                cluster.start_all()?;
            }
            3 => {
                let (a, b) = (random.usize(0..count), random.usize(0..count));
                let links = Link::both(Host::Node(a), Host::Node(b));
                let cut = Impairment::Drop.apply(number, &links).await?;
                sleep(away).await;
                cut.remove().await?;
            }
            _ => {
                let host = hosts[random.usize(0..hosts.len())];
                address.lead(host, random.bool()).await?;
            }
        }
        sleep(Duration::from_millis(random.u64(PAUSE_MS))).await;
    }

    let packets = address.packets_to_twin().await?;
    twin.kill().await;
    for host in hosts {
        address.lead(host, false).await?;
    }
    address.remove_twin().await?;
    cluster.start_all()?;
    Ok(packets)
}
