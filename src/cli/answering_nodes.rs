//! Finds the nodes whose admin endpoints respond, and which of them leads.
//!
//! Changes are asked of the leader, whichever nodes were named. If it is none of them, one of them
//! passes the requests on.

use std::cmp::Reverse;
use std::time::Duration;

use ticketing_server::admin::{LEADER_PREFIX, NodeStatus};
use tokio::time::{Instant, sleep};

use super::admin_client::AdminClient;
use super::error::CliError;

/// How long a change waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two questions for the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A node that has answered.
pub(super) struct AnsweringNode {
    /// Its admin address, or that of another node with [`LEADER_PREFIX`].
    pub(super) admin: String,
    pub(super) status: NodeStatus,
}

impl AnsweringNode {
    /// Returns the leader if this node is it or can pass requests to it, else this node.
    pub(super) async fn or_its_leader(self, client: &AdminClient) -> Self {
        if self.status.active {
            return self;
        }
        let leader = self.relayed_leader(client).await;
        leader.ok().flatten().unwrap_or(self)
    }

    /// Asks the leader through this node; `None` if it does not serve.
    async fn relayed_leader(&self, client: &AdminClient) -> Result<Option<Self>, CliError> {
        let admin = format!("{}{LEADER_PREFIX}", self.admin);
        match client.ask::<NodeStatus>(&admin, "/v1/status").await {
            Ok(status) => Ok(status.active.then_some(Self { admin, status })),
            Err(error) => Err(CliError::unavailable(error).context(&admin)),
        }
    }
}

/// All nodes that have answered, at least one: the newest leader first, the others in the order in
/// which they were given.
pub(super) struct AnsweringNodes(Vec<AnsweringNode>);

impl AnsweringNodes {
    /// Asks every node; an error says why none has answered.
    pub(super) async fn ask(client: &AdminClient) -> Result<Self, CliError> {
        let answers = client.ask_all::<NodeStatus>("/v1/status").await;
        let (mut nodes, mut errors) = (Vec::new(), Vec::new());
        for (admin, answer) in answers {
            match answer {
                Ok(status) => nodes.push(AnsweringNode { admin, status }),
                Err(error) => errors.push(format!("{admin}: {error}")),
            }
        }
        if nodes.is_empty() {
            errors.extend(client.default_hint());
            return Err(CliError::unavailable(format!(
                "no node responded: {}",
                errors.join("; ")
            )));
        }
        // A leader that was cut off may not have noticed yet.
        nodes.sort_by_key(|node| Reverse(node.status.active.then_some(node.status.term)));
        Ok(Self(nodes))
    }

    /// Returns the leader or, if none of them leads, the first one.
    pub(super) fn best(&self) -> &AnsweringNode {
        &self.0[0]
    }

    /// Asks for the leader. While there is none, or it does not serve yet, asks again for a while:
    /// an election takes about a second.
    pub(super) async fn leader(client: &AdminClient) -> Result<AnsweringNode, CliError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let mut nodes = Self::ask(client).await?;
            if nodes.best().status.active {
                return Ok(nodes.0.swap_remove(0));
            }
            let mut why = CliError::unavailable(
                "there is no leader: `ticketing status` shows which nodes are up",
            );
            if let Some(follower) = nodes.0.iter().find(|node| node.status.leader.is_some()) {
                match follower.relayed_leader(client).await {
                    Ok(Some(leader)) => return Ok(leader),
                    Ok(None) => {}
                    Err(error) => why = error,
                }
            }
            if Instant::now() >= deadline {
                return Err(why);
            }
            sleep(LEADER_CHECK_INTERVAL).await;
        }
    }

    /// Asks for a node whose locks are the cluster's: the leader, or else a node that hears it and
    /// has caught up. A node without a quorum may show an old state, or none after its start.
    pub(super) async fn up_to_date(client: &AdminClient) -> Result<AnsweringNode, CliError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let mut nodes = Self::ask(client).await?.0.into_iter();
            if let Some(node) = nodes.find(|node| node.status.active || node.status.ready) {
                return Ok(node);
            }
            if Instant::now() >= deadline {
                let line = "the cluster's state is unknown: none of the queried nodes has \
                            a quorum and is ready. `ticketing status` shows which nodes are up";
                return Err(CliError::unavailable(line));
            }
            sleep(LEADER_CHECK_INTERVAL).await;
        }
    }
}
