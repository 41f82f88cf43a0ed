//! Builds the response of `GET /v1/status`.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

use raft::node::{Overview, Role};

use super::api::{MemberKind, MemberStatus, Mode, NodeRole, NodeStatus};
use super::health;
use super::report::NodeReport;

/// Makes the answer of a report. Its notices name keys only if the reader `may_list` all keys.
pub(super) fn status(report: &NodeReport, may_list: bool) -> NodeStatus {
    let overview = report.raft.as_ref().map(|raft| &raft.overview);
    let driver = report.driver.as_ref();
    let active = report.active();
    let table = report.table();
    let progress = overview.map(|overview| &overview.progress);
    let notices = report.notices.iter().filter_map(|notice| {
        let keys = if may_list { notice.keys.as_str() } else { "" };
        Some((notice.topic.name().to_owned(), notice.text.clone()? + keys))
    });
    let of_files = report.file_notices.iter();
    let of_files =
        of_files.filter_map(|(topic, notice)| Some(((*topic).to_owned(), notice.text.clone()?)));
    NodeStatus {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: Some(env!("TICKETING_COMMIT").to_owned()).filter(|commit| !commit.is_empty()),
        mode: overview.map_or(Mode::Single, |_| Mode::Cluster),
        address: report.address.clone(),
        node_id: hex(overview.map_or_else(single_id, |overview| overview.node_id)),
        cluster_id: overview
            .and_then(|overview| overview.cluster_id)
            .map(|id| format!("{id:032x}")),
        format_version_written: overview.map(|overview| overview.version_written),
        protocol_level: driver.map(|driver| driver.level as u8),
        role: overview.map(role),
        active,
        ready: health::is_ready(&health::readiness(report)),
        notices: notices.chain(of_files).collect(),
        term: overview.map(|overview| overview.term),
        leader: overview.and_then(|overview| known_leader(overview, active)),
        members: overview.map(|overview| overview.members.iter().map(member).collect()),
        applied_index: progress.and_then(|p| p.last_applied.map(|id| id.index())),
        last_log_index: overview.and_then(|overview| overview.last_log),
        snapshot_index: overview.and_then(|overview| overview.snapshot),
        purged_index: overview.and_then(|overview| overview.purged),
        cluster_time_ms: table.now.0 / 1_000_000,
        now_unix_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
        active_keys: table.active_keys as u64,
        records: table.records as u64,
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

/// Returns a random id that lasts as long as this process, like the locks of a single server. Its
/// address would not do, because it may be `0.0.0.0:5225` on every host.
fn single_id() -> u64 {
    static ID: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()));
    *ID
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
        peer_address: member.peer.raft.clone(),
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
