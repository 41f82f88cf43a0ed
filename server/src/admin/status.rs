//! The answer of `GET /v1/status`.
//!
//! Ids and hashes are text in hexadecimal: many readers of JSON keep numbers as floating point, and
//! would round them. Fields about the cluster are null in single mode.

use std::collections::BTreeMap;

use raft::node::{Overview, Role};
use serde::{Deserialize, Serialize};

use super::health;
use super::report::NodeReport;

/// A member is flagged when it has not answered the leader for this long, as by the alert
/// `TicketingPeerSilent`.
pub const SILENT_MS: u64 = 5_000;

/// A node as it sees itself and its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Version of the program.
    pub version: String,
    /// The mode: part of a cluster, or single.
    pub mode: Mode,
    /// The node's client address.
    pub address: String,
    /// The node's id: 16 hexadecimal digits.
    pub node_id: Option<String>,
    /// The cluster's id: 32 hexadecimal digits. Null before the node belongs to one.
    pub cluster_id: Option<String>,
    /// The format version in which the node writes; each member has the greatest one that it reads.
    pub format_version_written: Option<u8>,
    /// The level of the client protocol that the node offers; null if the coordinator does not
    /// answer. Older servers lack the field.
    pub protocol_level: Option<u8>,
    /// The node's role in the cluster.
    pub role: Option<NodeRole>,
    /// True if the node decides on requests: always in single mode, else as the leader that may
    /// serve.
    pub active: bool,
    /// True if the node is ready, as `/readyz` says.
    pub ready: bool,
    /// The conditions that an operator should know of, by topic.
    pub notices: BTreeMap<String, String>,
    /// The current term.
    pub term: Option<u64>,
    /// Client address of the leader, as far as this node knows now.
    pub leader: Option<String>,
    /// The members of the cluster, in order of id.
    pub members: Option<Vec<MemberStatus>>,
    /// Index of the newest applied log entry.
    pub applied_index: Option<u64>,
    /// Index of the newest entry in the log.
    pub last_log_index: Option<u64>,
    /// Index of the newest entry in the newest snapshot.
    pub snapshot_index: Option<u64>,
    /// Index of the newest entry that was purged from the log.
    pub purged_index: Option<u64>,
    /// Cluster time, in milliseconds.
    pub cluster_time_ms: u64,
    /// Number of grants: a shared key counts once for each holder.
    pub active_keys: u64,
    /// Number of acquires that queue on this node.
    pub waiters: u64,
    /// Number of grants that were ever made: the newest token.
    pub tokens_granted: u64,
    /// Open client connections of this node.
    pub connections: u64,
    /// The first 16 hexadecimal digits of the SHA-256 of the identities file; null without one.
    pub identities_hash: Option<String>,
    /// Hash of the state at `applied_index`: equal on all nodes that have applied the same entries.
    /// 16 hexadecimal digits.
    pub state_hash: String,
}

/// The mode of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Part of a cluster.
    Cluster,
    /// A server without others.
    Single,
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// Leads, or believes so.
    Leader,
    /// Follows a leader.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Receives the log and has no vote.
    Learner,
    /// Is no member yet, or does not know of it.
    Starting,
    /// Raft has stopped.
    Stopped,
}

/// A member of a cluster, as the node that was asked sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member's id: 16 hexadecimal digits.
    pub node_id: String,
    /// The member's client address.
    pub address: String,
    /// Voter or learner.
    pub kind: MemberKind,
    /// Time since it last answered, in milliseconds; only the leader knows.
    pub last_contact_ms: Option<u64>,
    /// Number of entries of the leader's log that it is not known to have; only the leader knows.
    pub lag_entries: Option<u64>,
    /// The greatest format version that it reads; null while the node that was asked does not know.
    pub format_version_read: Option<u8>,
}

/// The kind of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberKind {
    /// Has a vote.
    Voter,
    /// Only receives the log.
    Learner,
}

/// Makes the answer of a report.
pub(super) fn status(report: &NodeReport) -> NodeStatus {
    let overview = report.raft.as_ref().map(|raft| &raft.overview);
    let driver = report.driver.as_ref();
    let active = report.active();
    let table = report.table();
    let progress = overview.map(|overview| &overview.progress);
    let notices = report.raft.iter().flat_map(|raft| &raft.notices);
    NodeStatus {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        mode: overview.map_or(Mode::Single, |_| Mode::Cluster),
        address: report.address.clone(),
        node_id: overview.map(|overview| hex(overview.node_id)),
        cluster_id: overview
            .and_then(|overview| overview.cluster_id)
            .map(|id| format!("{id:032x}")),
        format_version_written: overview.map(|overview| overview.version_written),
        protocol_level: driver.map(|driver| driver.level as u8),
        role: overview.map(role),
        active,
        ready: health::is_ready(&health::readiness(report)),
        notices: notices
            .filter_map(|notice| Some((notice.topic.name().to_owned(), notice.text.clone()?)))
            .collect(),
        term: overview.map(|overview| overview.term),
        leader: overview.and_then(|overview| known_leader(overview, active)),
        members: overview.map(|overview| overview.members.iter().map(member).collect()),
        applied_index: progress.and_then(|p| p.last_applied.map(|id| id.index())),
        last_log_index: overview.and_then(|overview| overview.last_log),
        snapshot_index: overview.and_then(|overview| overview.snapshot),
        purged_index: overview.and_then(|overview| overview.purged),
        cluster_time_ms: table.now.0 / 1_000_000,
        active_keys: table.active_keys as u64,
        waiters: driver.map_or(0, |driver| driver.gauges.waiters as u64),
        tokens_granted: table.tokens_granted,
        connections: report.connections as u64,
        identities_hash: report.identities_hash.clone(),
        state_hash: hex(table.state_hash),
    }
}

/// Returns the client address of the leader, as far as this node knows. A node that leads and can't
/// serve does not name itself.
pub(super) fn known_leader(overview: &Overview, active: bool) -> Option<String> {
    let leader = overview.heard_leader.as_ref()?;
    (leader.id != overview.node_id || active).then(|| leader.client.clone())
}

fn hex(number: u64) -> String {
    format!("{number:016x}")
}

/// Returns the node's role.
pub(super) fn role(overview: &Overview) -> NodeRole {
    let is_member = overview
        .members
        .iter()
        .any(|member| member.id == overview.node_id);
    match overview.role {
        Role::Stopped => NodeRole::Stopped,
        _ if !is_member => NodeRole::Starting,
        Role::Learner => NodeRole::Learner,
        Role::Follower => NodeRole::Follower,
        Role::Candidate => NodeRole::Candidate,
        Role::Leader => NodeRole::Leader,
    }
}

fn member(member: &raft::node::Member) -> MemberStatus {
    MemberStatus {
        node_id: hex(member.id),
        address: member.peer.client.clone(),
        kind: if member.voter {
            MemberKind::Voter
        } else {
            MemberKind::Learner
        },
        last_contact_ms: member
            .last_contact
            .map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        lag_entries: member.lag_entries,
        format_version_read: member.version_read,
    }
}
