//! The nodes that answer at their admin endpoints, and which of them leads.
//!
//! Changes are asked of the leader, whichever nodes were named. Its admin address is known only if
//! it is among those that were given, as nodes tell each other client addresses alone.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::admin_client::AdminClient;
use crate::admin::NodeStatus;

/// How long a change waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two questions for the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A node that has answered.
pub(super) struct AnsweringNode {
    /// Its admin address.
    pub(super) admin: String,
    pub(super) status: NodeStatus,
}

/// All nodes that have answered, at least one: the newest leader first, the others in the order in
/// which they were given.
pub(super) struct AnsweringNodes(Vec<AnsweringNode>);

impl AnsweringNodes {
    /// Asks every node; an error says why none has answered.
    pub(super) async fn ask(client: &AdminClient) -> Result<Self, String> {
        let answers = client.ask_all::<NodeStatus>("/v1/status").await;
        let (mut nodes, mut errors) = (Vec::new(), Vec::new());
        for (admin, answer) in answers {
            match answer {
                Ok(status) => nodes.push(AnsweringNode { admin, status }),
                Err(error) => errors.push(format!("{admin}: {error}")),
            }
        }
        if nodes.is_empty() {
            return Err(format!("no node answers: {}", errors.join("; ")));
        }
        // A leader that was cut off may not have noticed yet.
        nodes.sort_by_key(|node| Reverse(node.status.active.then_some(node.status.term)));
        Ok(Self(nodes))
    }

    /// Returns the leader or, if none of them leads, the first one.
    pub(super) fn best(&self) -> &AnsweringNode {
        &self.0[0]
    }

    /// Returns the first one that is ready.
    pub(super) fn ready(&self) -> Option<&AnsweringNode> {
        self.0.iter().find(|node| node.status.ready)
    }

    /// Asks for the leader. While there is none, or it does not serve yet, asks again for a while:
    /// an election takes about a second.
    pub(super) async fn leader(client: &AdminClient) -> Result<AnsweringNode, String> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let mut nodes = Self::ask(client).await?;
            if nodes.best().status.active {
                return Ok(nodes.0.swap_remove(0));
            }
            if let Some(leader) = nodes.unlisted_leader() {
                return Err(format!(
                    "{leader} leads, and its admin endpoint is not among those that were asked: \
                     add it to --admin"
                ));
            }
            if Instant::now() >= deadline {
                return Err("no node leads: `ticketing status` shows which ones are there".into());
            }
            sleep(LEADER_CHECK_INTERVAL).await;
        }
    }

    /// Asks for a node whose locks are the cluster's: the leader, or else a node that hears it and
    /// has caught up. A node without a quorum may show an old state, or none after its start.
    pub(super) async fn up_to_date(client: &AdminClient) -> Result<AnsweringNode, String> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let mut nodes = Self::ask(client).await?.0.into_iter();
            if let Some(node) = nodes.find(|node| node.status.active || node.status.ready) {
                return Ok(node);
            }
            if Instant::now() >= deadline {
                let line = "it is not known which keys are held: no node that was asked has a \
                            quorum and is ready. `ticketing status` shows which ones are there";
                return Err(line.into());
            }
            sleep(LEADER_CHECK_INTERVAL).await;
        }
    }

    /// Returns the client address of the leader if that is none of these nodes.
    fn unlisted_leader(&self) -> Option<&str> {
        let named = self
            .0
            .iter()
            .find_map(|node| node.status.leader.as_deref())?;
        let is_listed = self.0.iter().any(|node| node.status.address == named);
        (!is_listed).then_some(named)
    }
}
