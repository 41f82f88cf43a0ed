//! Decides whether a node that finds corrupt data at startup may discard it, and rebuild from its
//! peers.
//!
//! Such a node does not know what it has acknowledged or whom it has voted for, so it must not take
//! part under its old id again. With an empty directory it has a new id, and joins like a node that
//! lost its disk ([`membership`](crate::node::membership)). Handles:
//!
//! - *Damage on a majority*, or a defect that calls all data damaged. Empty nodes could then
//!   bootstrap a new cluster and grant tokens again. So a node gives its data up only on the word
//!   of a leader with a quorum: that leader has every committed entry.
//! - *A quorum that this node was a part of*, just before it restarted. The age of that quorum
//!   proves nothing: a leader that was suspended with its clock takes an old one for new. So the
//!   leader asks the voters after the question, and a majority must answer. A node that asks
//!   answers nothing, so the nodes that give their data up are never needed for a quorum.
//!   (openraft's ReadIndex is no such proof: it can count an answer from before the question.)
//! - *A leader of another cluster*, such as one that was restored at the same addresses. It has
//!   none of this node's entries. So the node asks under its cluster id, and the handshake refuses
//!   all others. If that id is lost too, it counts as a node of the cluster that most of
//!   `CLUSTER_PEERS` belong to.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::node::membership::presence::present_members;
use crate::node::peers::contact::{RaftMetrics, check_quorum};
use crate::node::peers::control::{Answer, Request};
use crate::node::peers::{quorum, survey};
use crate::node::shared::context::NodeContext;
use crate::transport::{Dialer, PeerCredentials};
use crate::type_config::Peer;

/// The election timeouts for which the peers are asked. They may be starting, too.
const ELECTION_TIMEOUTS_MAX: u32 = 9;

const ASK_PAUSE: Duration = Duration::from_millis(200);

/// Returns true if one of `peers` leads this node's cluster, with a quorum that this node is no
/// part of. `cluster` is `None` if its id can't be read. Call it before the node starts. It takes
/// up to nine election timeouts.
pub async fn others_serve(
    peers: &[Peer],
    cluster: Option<u128>,
    credentials: PeerCredentials,
    election_timeout: Duration,
) -> bool {
    let until_one_leads = async {
        let cluster = match cluster {
            Some(cluster) => cluster,
            None => cluster_of_most(peers, credentials.clone()).await,
        };
        let dialer = survey::anonymous(Some(cluster), credentials);
        while !join_all(peers.iter().map(|peer| leads(&dialer, peer)))
            .await
            .contains(&true)
        {
            sleep(ASK_PAUSE).await;
        }
    };
    timeout(election_timeout * ELECTION_TIMEOUTS_MAX, until_one_leads)
        .await
        .is_ok()
}

/// Waits until a majority of `peers` belongs to one cluster, and returns its id.
async fn cluster_of_most(peers: &[Peer], credentials: PeerCredentials) -> u128 {
    let dialer = survey::anonymous(None, credentials);
    loop {
        let seen = survey::clusters(&dialer, peers.iter().collect()).await;
        let nodes_of = |cluster| seen.iter().filter(|one| one.cluster == cluster).count();
        let has_most = |one: &&survey::Sighting<'_>| 2 * nodes_of(one.cluster) > peers.len();
        if let Some(one) = seen.iter().find(has_most) {
            return one.cluster;
        }
        sleep(ASK_PAUSE).await;
    }
}

async fn leads(dialer: &Dialer, peer: &Peer) -> bool {
    survey::ask(dialer, &peer.raft, &Request::ProveQuorum).await == Some(Answer::QuorumProved)
}

/// Answers a damaged node.
pub(crate) async fn answer(context: &NodeContext) -> Answer {
    let present = present_members(context, None).await;
    let has_quorum = |metrics: &RaftMetrics| {
        check_quorum(metrics, context.election_timeout).is_some()
            && quorum::is_majority(metrics.membership_config.get_joint_config(), &present)
    };
    match context.read_metrics(has_quorum) {
        true => Answer::QuorumProved,
        false => Answer::Refused("this node does not lead a quorum".into()),
    }
}
