//! The lines about members that the leader cannot reach.

use ticketing_server::admin::{MemberStatus, NodeStatus, SILENT_MS};

/// Returns the lines for each such member: where it is missed, and the remedy.
pub(super) fn lines(leader: &NodeStatus, known: &[&NodeStatus]) -> Vec<String> {
    let members = leader.members.iter().flatten();
    let silent = members.filter(|member| is_silent(member, leader));
    Vec::from_iter(silent.flat_map(|member| describe(member, leader, known)))
}

/// Returns true if `member` has not replied to `leader` recently.
pub(super) fn is_silent(member: &MemberStatus, leader: &NodeStatus) -> bool {
    member.node_id != leader.node_id && member.last_contact_ms.is_none_or(|ms| ms > SILENT_MS)
}

fn describe(member: &MemberStatus, leader: &NodeStatus, known: &[&NodeStatus]) -> Vec<String> {
    let (address, id) = (&member.address, &member.node_id);
    let running = known.iter().find(|node| node.address == *address);
    let has_its_address =
        |other: &MemberStatus| other.address == *address && !is_silent(other, leader);
    if running.is_some_and(|node| node.node_id != *id)
        || leader.members.iter().flatten().any(has_its_address)
    {
        return vec![
            format!("the leader cannot reach the member {id}:"),
            format!("  {address} now runs without that member's data"),
        ];
    }
    let peer = &member.peer_address;
    let remedy = match running {
        Some(_) => "the node is running, so open that port in the firewall, or see its log",
        None => "start the node, or if it is running, open that port in the firewall",
    };
    vec![
        format!("the leader cannot reach {address} at its peer address {peer}:"),
        format!("  {remedy}"),
        "  if it is far away, raise CLUSTER_HEARTBEAT_MS to twice the round trip".to_owned(),
    ]
}
