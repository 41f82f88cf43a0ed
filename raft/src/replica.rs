//! A node of a cluster as the coordinator beside it uses it.

use std::future::pending;
use std::sync::Arc;

use engine::lock_table::{Batch, Census, JobListing, Listing, Summary};
use engine::{Consensus, Feed, LeaderEpoch, Leadership};
use tokio::sync::{mpsc, watch};

use crate::node::Node;
use crate::status::Status;

/// The side of a running [`Node`] on which batches go in and outcomes come out. It has one owner;
/// the node itself is shared.
pub struct Replica {
    node: Arc<Node>,
    /// This node's client address, as configured.
    own: String,
    feed: mpsc::Receiver<Feed>,
    /// A message that was taken out of `feed` to see that it is there.
    next: Option<Feed>,
    status: watch::Receiver<Status>,
    /// The node has ended, and the owner has been told so.
    ended: bool,
}

impl Replica {
    /// The owner's side of `node`, whose apply stream is `feed` and whose client address is `own`.
    pub fn new(node: Arc<Node>, own: String, feed: mpsc::Receiver<Feed>) -> Self {
        let mut status = node.status();
        status.mark_changed();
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
        // The owner calls this in each of its rounds.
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
        if self.feed.is_closed() && self.feed.is_empty() && self.next.is_none() {
            self.ended = true;
            return Some(engine::Status {
                revoked: LeaderEpoch(u64::MAX),
                ..engine::Status::default()
            });
        }
        let changed = self.status.has_changed().unwrap_or(false);
        changed.then(|| translate(&self.status.borrow_and_update(), &self.own))
    }

    async fn news(&mut self) {
        if self.next.is_some() {
            return;
        }
        tokio::select! {
            next = self.feed.recv(), if !self.ended => self.next = next,
            // The wait marks the value as seen, but the owner has not seen it yet.
            Ok(()) = self.status.changed(), if !self.ended => self.status.mark_changed(),
            () = self.node.pulse().wanted(), if !self.ended => {}
            else => pending().await,
        }
    }

    fn list(
        &self,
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

/// The status as it concerns clients of the node whose client address is `own`.
fn translate(status: &Status, own: &str) -> engine::Status {
    let leadership = match &status.leader {
        _ if status.leading => Leadership::Own,
        // An address that this node is about to lose, or has just lost, leads no client anywhere.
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
