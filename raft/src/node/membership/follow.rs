//! The tasks with which each node reacts to membership changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use support::admission::ConnectionSlots;
use tokio::time::{sleep, timeout};

use super::change::finish_joint;
use crate::node::shared::context::NodeContext;

/// Longest time between two look-ups of the members' addresses.
const LOOK_UP_PERIOD_MAX: Duration = Duration::from_secs(30);

/// Shortest time between two look-ups, while the membership or the leader changes all the time.
const LOOK_UP_PERIOD_MIN: Duration = Duration::from_secs(1);

/// Finishes the change that an earlier leader began. Returns when Raft has stopped.
pub(crate) async fn follow_membership(context: Arc<NodeContext>) {
    let mut changes = context.role_changes.clone();
    loop {
        finish_joint(&context);
        if let Ok(Err(_)) = timeout(context.election_timeout, changes.changed()).await {
            return;
        }
    }
}

/// Tells the peer port where the members are, so that their connections come before those of
/// others ([`admission`](support::admission)). Returns when Raft has stopped.
///
/// A follower that has just started knows no address yet from which another follower authenticated,
/// and the first connection between the two may be the one that asks for a vote. So the names are
/// looked up beforehand, and again from time to time, because a member's address may change.
pub(crate) async fn look_up_members(context: Arc<NodeContext>, slots: ConnectionSlots) {
    let mut changes = context.role_changes.clone();
    loop {
        changes.mark_unchanged();
        let mut names: BTreeSet<String> = context.read_metrics(|metrics| {
            let members = metrics.membership_config.nodes();
            members.map(|(_, peer)| peer.raft.clone()).collect()
        });
        names.extend(context.peers.iter().map(|peer| peer.raft.clone()));
        for name in names {
            for host in context.dialer.ip_addresses(&name).await {
                slots.prefer(host);
            }
        }
        sleep(LOOK_UP_PERIOD_MIN).await;
        if let Ok(Err(_)) = timeout(LOOK_UP_PERIOD_MAX, changes.changed()).await {
            return;
        }
    }
}
