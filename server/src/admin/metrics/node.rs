//! The metrics of a node of a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::lock_table::Summary;
use raft::node::{Member, Metrics, Overview};

use super::page::{Page, Unit};
use crate::admin::api::NodeRole;
use crate::admin::report::{NodeReport, RaftReport};
use crate::admin::status::{known_leader, role};

/// Every role with its name on the page.
const ROLES: [(NodeRole, &str); 6] = [
    (NodeRole::Leader, "leader"),
    (NodeRole::Follower, "follower"),
    (NodeRole::Candidate, "candidate"),
    (NodeRole::Learner, "learner"),
    (NodeRole::Starting, "starting"),
    (NodeRole::Stopped, "stopped"),
];

pub(super) fn add(page: &mut Page, raft: &RaftReport, active: bool) {
    let overview = &raft.overview;
    leadership(page, overview, active);
    members(page, overview);
    log(page, overview, &raft.metrics);
    peers(page, &raft.metrics);
    snapshots(page, overview, &raft.metrics);
}

/// Adds the metrics of the lock table, which both modes have.
pub(super) fn add_locks(page: &mut Page, table: &Summary) {
    page.gauge(
        "ticketing_active_keys",
        "Grants, as of the newest applied entry. A shared key counts once for each holder.",
        table.active_keys,
    );
    page.counter(
        "ticketing_tokens_granted_total",
        "The last token, as of the newest applied entry. It grows by one with each grant.",
        table.tokens_granted,
    );
}

fn leadership(page: &mut Page, overview: &Overview, active: bool) {
    page.gauge(
        "ticketing_has_leader",
        "1 if this node knows who leads now: itself while it may serve, or a leader that it hears.",
        known_leader(overview, active).is_some(),
    );
    let own = role(overview);
    page.labelled_gauge(
        "ticketing_role",
        "1 for what this node does in the cluster, 0 for the other roles.",
        "role",
        ROLES.map(|(role, name)| (name, role == own)),
    );
    page.gauge("ticketing_term", "The current term.", overview.term);
    page.counter(
        "ticketing_leader_changes_total",
        "How many times this node came to know another leader than before.",
        overview.leader_changes,
    );
}

/// Adds the metrics of the notices, some of which both modes have.
pub(super) fn add_notices(page: &mut Page, report: &NodeReport) {
    let (notices, of_files) = (report.notices.iter(), report.file_notices.iter());
    let notices = notices
        .map(|notice| (notice.topic.name(), &notice.text, notice.count))
        .chain(of_files.map(|(topic, notice)| (*topic, &notice.text, notice.count)));
    page.labelled_gauge(
        "ticketing_notice",
        "1 while the status has a notice of this topic.",
        "topic",
        notices
            .clone()
            .map(|(topic, text, _)| (topic, text.is_some())),
    );
    page.labelled_counter(
        "ticketing_notices_total",
        "How many times a notice of this topic began.",
        "topic",
        notices.map(|(topic, _, count)| (topic, count)),
    );
}

fn members(page: &mut Page, overview: &Overview) {
    let voters = overview.members.iter().filter(|member| member.voter);
    let voters = voters.count() as u64;
    page.labelled_gauge(
        "ticketing_members",
        "Members of the cluster, by kind.",
        "kind",
        [
            ("voter", voters),
            ("learner", overview.members.len() as u64 - voters),
        ],
    );
    let others = others(overview);
    page.labelled_gauge(
        "ticketing_peer_last_contact_seconds",
        "On the leader: how long ago this member answered.",
        "peer",
        others.iter().filter_map(|member| {
            let age = member.last_contact?.as_secs_f64();
            Some((member.peer.client.as_str(), age))
        }),
    );
    page.labelled_gauge(
        "ticketing_peer_lag_entries",
        "On the leader: entries of its log that this member is not known to have.",
        "peer",
        others
            .iter()
            .filter_map(|member| Some((member.peer.client.as_str(), member.lag_entries?))),
    );
}

/// Returns the other members, one for each address. While a node that lost its data is replaced,
/// two members have the same address, and Prometheus would refuse a page that has a series twice.
/// Of the two, this returns the one that answered last.
fn others(overview: &Overview) -> Vec<&Member> {
    let mut newest = BTreeMap::new();
    for member in &overview.members {
        if member.id == overview.node_id {
            continue;
        }
        let known: &mut &Member = newest.entry(&member.peer.client).or_insert(member);
        let age = |member: &Member| member.last_contact.unwrap_or(Duration::MAX);
        if age(member) < age(known) {
            *known = member;
        }
    }
    newest.into_values().collect()
}

fn log(page: &mut Page, overview: &Overview, metrics: &Metrics) {
    page.known_gauge(
        "ticketing_log_last_index",
        "Index of the newest entry in the log.",
        overview.last_log,
    );
    page.known_gauge(
        "ticketing_log_committed_index",
        "Index up to which the log is committed, as the leader says.",
        overview.committed,
    );
    page.known_gauge(
        "ticketing_log_applied_index",
        "Index of the newest applied entry.",
        overview.progress.last_applied.map(|id| id.index()),
    );
    page.known_gauge(
        "ticketing_log_purged_index",
        "Index of the newest entry that was purged behind a snapshot.",
        overview.purged,
    );
    page.counter(
        "ticketing_proposals_applied_total",
        "Log entries that this node proposed and that were committed and applied.",
        metrics.proposals_applied,
    );
    page.counter(
        "ticketing_proposals_failed_total",
        "Log entries that this node wanted to propose and that were refused or lost.",
        metrics.proposals_failed,
    );
    page.gauge(
        "ticketing_proposals_pending",
        "Log entries that this node proposed and whose fate is not known yet.",
        metrics.proposals_pending,
    );
    page.histogram(
        "ticketing_log_append_duration_seconds",
        "Making durable what was queued for the log: one write and one sync for all of it.",
        &metrics.log_appends,
        Unit::Nanos,
    );
    page.histogram(
        "ticketing_log_sync_duration_seconds",
        "The time that the disk took to write and sync each append.",
        &metrics.log_syncs,
        Unit::Nanos,
    );
    page.counter(
        "ticketing_log_written_bytes_total",
        "Bytes written to the log.",
        metrics.log_bytes,
    );
    page.gauge(
        "ticketing_disk_free_bytes",
        "What the file system of the data directory has left.",
        metrics.disk_space.free,
    );
    page.gauge(
        "ticketing_log_reserve_bytes",
        "What the log has set aside for a time without room on the disk.",
        metrics.disk_space.reserve,
    );
    page.gauge(
        "ticketing_log_reserve_missing_bytes",
        "What is missing from that, because it is in use or the disk has no room for it.",
        metrics.disk_space.reserve_missing,
    );
}

fn peers(page: &mut Page, metrics: &Metrics) {
    page.histogram(
        "ticketing_peer_round_trip_duration_seconds",
        "On the leader: from an append request (a heartbeat is one) to its answer, all peers.",
        &metrics.peer_round_trips,
        Unit::Nanos,
    );
    page.counter(
        "ticketing_state_mismatches_total",
        "Comparisons in which another node had a different lock table after the same entry.",
        metrics.state_mismatches,
    );
    page.labelled_counter(
        "ticketing_peer_dials_total",
        "Connections to peers that this node opened, with and without TLS.",
        "tls",
        [
            ("yes", metrics.peer_dials_with_tls),
            ("no", metrics.peer_dials_without_tls),
        ],
    );
    page.counter(
        "ticketing_peer_dials_failed_total",
        "Connections to peers that could not be made.",
        metrics.peer_dials_failed,
    );
    page.counter(
        "ticketing_peer_requests_failed_total",
        "Append streams, votes and snapshots to peers that ended with an error.",
        metrics.peer_calls_failed,
    );
}

fn snapshots(page: &mut Page, overview: &Overview, metrics: &Metrics) {
    page.known_gauge(
        "ticketing_snapshot_index",
        "Index of the newest entry in the newest snapshot.",
        overview.snapshot,
    );
    page.histogram(
        "ticketing_snapshot_build_duration_seconds",
        "Encoding and writing a snapshot of this node's own.",
        &metrics.snapshot_builds,
        Unit::Nanos,
    );
    page.counter(
        "ticketing_snapshots_received_total",
        "Snapshots that a leader sent and that were installed.",
        metrics.snapshots_received,
    );
    page.gauge(
        "ticketing_snapshot_size_bytes",
        "Size of the newest snapshot that this process wrote; 0 before the first.",
        metrics.snapshot_bytes,
    );
}
