//! Notices about settings that do no harm until the node loses its data. Handles:
//!
//! - *A `CLUSTER_BOOTSTRAP=auto` that was left behind.* Empty nodes would start over unasked.
//! - *A `CLUSTER_PEERS` from before the cluster grew.* An empty node asks only the nodes in its
//!   list, so it could miss the cluster, and invite the bootstrap of a second one.

use raft::node::{Notices, Overview, Topic};

use crate::config::{AUTO_BOOTSTRAP, Cluster};

/// Updates `notices`.
pub(super) fn check(cluster: &Cluster, overview: &Overview, notices: &Notices) {
    let auto = cluster.starts_over.then(|| AUTO_BOOTSTRAP.to_owned());
    notices.set(Topic::AutoBootstrap, auto);
    let voters = overview.members.iter().filter(|member| member.voter);
    let voters = voters.map(|member| member.peer.client.as_str());
    let is_unlisted = |voter: &&str| cluster.peers.iter().all(|peer| peer.client != *voter);
    let unlisted = Vec::from_iter(voters.filter(is_unlisted)).join(", ");
    let text = (!unlisted.is_empty()).then(|| {
        format!(
            "CLUSTER_PEERS lacks {unlisted}, so after losing its data this node may not find its \
             cluster. List all voters there, and restart one node at a time"
        )
    });
    notices.set(Topic::PeerList, text);
}
