//! Implements the engine's [`Consensus`] trait on a cluster [`Node`], for the server's driver.
//!
//! The driver reads two things from the node. The *feed* delivers the outcomes of applied batches,
//! in log order. The *status* names the leader, and the newest leader epoch that has ended. In the
//! other direction, the driver keeps up a *pulse*, from which the node can tell that the driver is
//! not stuck.

use std::future::pending;
use std::sync::Arc;

use engine::lock_table::{Batch, Census, JobListing, Listing, Summary};
use engine::{Consensus, Feed, LeaderEpoch, Leadership};
use tokio::sync::{mpsc, watch};

use crate::node::Node;
use crate::status::Status;

/// The driver's connection to a running [`Node`]: batches go in, and outcomes come out. The driver
/// is its only owner, whereas the node itself is shared.
pub struct Replica {
    node: Arc<Node>,
    /// This node's client address, as configured.
    own: String,
    feed: mpsc::Receiver<Feed>,
    /// A message that `news` received from `feed` while waiting, and that the driver has yet to
    /// take.
    next: Option<Feed>,
    status: watch::Receiver<Status>,
    /// True once the node has stopped, and the method `status` has told the driver so.
    ended: bool,
}

impl Replica {
    /// Connects to `node`. `own` is its client address, and `feed` delivers its applied entries.
    pub fn new(node: Arc<Node>, own: String, feed: mpsc::Receiver<Feed>) -> Self {
        let mut status = node.status();
        // Make the first call of `Consensus::status` return the current status, even if nothing
        // changes.
        status.mark_changed();
        // From now on, the node expects signs of life from the driver.
        node.pulse().attach();
        Self {
            node,
            own,
            feed,
            next: None,
            status,
            ended: false,
        }
    }
}

impl Consensus for Replica {
    fn propose(&mut self, epoch: LeaderEpoch, batch: Batch) {
        self.node.propose(epoch, batch);
    }

    fn expire(&mut self, now: u64) {
        // The driver calls this each time it wakes, so the call also serves as its sign of life.
        self.node.pulse().beat();
        self.node.expire(now);
    }

    fn feed(&mut self) -> Option<Feed> {
        let next = self.next.take();
        next.or_else(|| self.feed.try_recv().ok())
    }

    fn status(&mut self) -> Option<engine::Status> {
        if self.ended {
            return None;
        }
        // The node has stopped, and the driver has taken all its outcomes. Report that every
        // possible epoch has ended, so that no request keeps waiting for a commit.
        if self.feed.is_closed() && self.feed.is_empty() && self.next.is_none() {
            self.ended = true;
            return Some(engine::Status {
                revoked: LeaderEpoch(u64::MAX),
                ..engine::Status::default()
            });
        }
        // An error means that the sender is gone, so the status will not change again.
        let changed = self.status.has_changed().unwrap_or(false);
        changed.then(|| translate(&self.status.borrow_and_update(), &self.own))
    }

    async fn news(&mut self) {
        if self.next.is_some() {
            return;
        }
        tokio::select! {
            next = self.feed.recv(), if !self.ended => self.next = next,
            // `changed` marks the status as seen, but the driver has not read it yet. Mark it
            // again, or the method `status` would return nothing.
            Ok(()) = self.status.changed(), if !self.ended => self.status.mark_changed(),
            // Wake an idle driver when the node wants a sign of life.
            () = self.node.pulse().wanted(), if !self.ended => {}
            // The node has stopped, so there will never be more news.
            else => pending().await,
        }
    }

    fn list(
        &self,
        // `list`, `jobs` and `summary` ignore the driver's time, which only single mode needs. A
        // node reads its own clock.
        _now: u64,
        prefix: String,
        count_max: usize,
        with_records: bool,
    ) -> impl Future<Output = Option<Listing>> + Send + 'static {
        let node = Arc::clone(&self.node);
        async move { node.locks(prefix, count_max, with_records).await }
    }

    fn jobs(
        &self,
        _now: u64,
        prefix: String,
    ) -> impl Future<Output = Option<JobListing>> + Send + 'static {
        let node = Arc::clone(&self.node);
        async move { node.jobs(prefix).await }
    }

    fn census(&self) -> impl Future<Output = Option<Census>> + Send + 'static {
        let node = Arc::clone(&self.node);
        async move { node.census().await }
    }

    fn summary(&self, _now: u64) -> Summary {
        self.node.summary()
    }
}

/// Converts the node's status to the coordinator's. `own` is this node's client address.
fn translate(status: &Status, own: &str) -> engine::Status {
    let leadership = match &status.leader {
        _ if status.leading => Leadership::Own,
        // The leader has this node's address, but this node does not lead. That leader may be the
        // member that this node replaces. A redirect would only send clients back here.
        Some(leader) if leader.client == own => Leadership::Unknown,
        Some(leader) => Leadership::Other(leader.client.clone()),
        None => Leadership::Unknown,
    };
    engine::Status {
        leadership,
        revoked: status.revoked,
        disk_low: status.disk_low,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Leader;

    #[test]
    fn a_leader_is_named_unless_it_is_this_node_that_no_longer_leads() {
        let seen = |leading, client: &str| {
            let leader = Leader {
                id: 1,
                client: client.to_owned(),
            };
            let status = Status {
                leader: Some(leader),
                leading,
                ..Status::default()
            };
            translate(&status, "own:1").leadership
        };
        assert_eq!(seen(true, "own:1"), Leadership::Own);
        assert_eq!(seen(false, "own:1"), Leadership::Unknown);
        assert_eq!(seen(false, "b:1"), Leadership::Other("b:1".to_owned()));
        assert_eq!(
            translate(&Status::default(), "own:1"),
            engine::Status::default()
        );
    }
}
