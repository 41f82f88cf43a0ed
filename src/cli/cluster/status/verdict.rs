//! Decides which responses count for the exit code of `status`, and what they must show.

use ticketing_server::admin::{CERTIFICATE_EXPIRED, MemberStatus, NodeStatus, SILENT_MS};
use ticketing_server::config::ADMIN_PORT_OFFSET;

use super::inconsistencies;
use super::report::NodeAnswer;

/// Returns true if all nodes have answered, are ready, belong to one cluster, and know of no
/// expired certificate.
pub(super) fn are_healthy(nodes: &[NodeAnswer]) -> bool {
    let known = Vec::from_iter(statuses(nodes));
    let is_well =
        |node: &&NodeStatus| node.ready && !node.notices.contains_key(CERTIFICATE_EXPIRED);
    known.len() == nodes.len()
        && known.iter().all(is_well)
        && inconsistencies::cluster_ids(&known).len() <= 1
}

/// Drops the silent default addresses whose ports belong to no member. The defaults are those of
/// three nodes on one machine, and most machines have one.
pub(super) fn drop_unused_defaults(nodes: &mut Vec<NodeAnswer>) {
    if statuses(nodes).next().is_none() {
        return;
    }
    let port = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    let used = members(nodes).map(|member| port(&member.address)?.checked_add(ADMIN_PORT_OFFSET));
    let used = Vec::from_iter(used);
    nodes.retain(|node| node.status.is_some() || used.contains(&port(&node.admin)));
}

/// Returns a member that has neither answered, nor recently replied to the leader.
pub(super) fn missing_member(nodes: &[NodeAnswer]) -> Option<&str> {
    let leader = statuses(nodes)
        .filter(|node| node.active)
        .max_by_key(|node| node.term);
    let is_missing = |member: &&MemberStatus| {
        statuses(nodes).all(|node| node.address != member.address)
            && member.last_contact_ms.is_none_or(|ms| ms > SILENT_MS)
    };
    let members = leader.or(statuses(nodes).next())?.members.as_ref()?;
    Some(&members.iter().find(is_missing)?.address)
}

fn statuses(nodes: &[NodeAnswer]) -> impl Iterator<Item = &NodeStatus> {
    nodes.iter().filter_map(|node| node.status.as_ref())
}

fn members(nodes: &[NodeAnswer]) -> impl Iterator<Item = &MemberStatus> {
    statuses(nodes).flat_map(|node| node.members.iter().flatten())
}
