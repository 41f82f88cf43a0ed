//! The lines about the protocol level, and about what keeps an upgraded cluster at level 1.

use crate::admin::{MemberStatus, NodeStatus, SILENT_MS};

/// The format version that level 2 needs.
const LEVEL_2_FORMAT: u8 = 2;

/// Returns the lines for the node that serves. Only it knows what every member can read.
pub(super) fn lines(serving: &NodeStatus) -> Vec<String> {
    // Older servers do not report a level.
    match serving.protocol_level.unwrap_or(1) {
        1 => {}
        level => return vec![format!("protocol level {level}")],
    }
    let members = serving.members.iter().flatten();
    let mut reasons: Vec<String> = members.filter_map(|m| obstacle(m, serving)).collect();
    if serving.members.is_none() {
        reasons.push(format!("{} runs an older version", serving.address));
    }
    if reasons.is_empty() {
        reasons = vec![
            "all members are upgraded, and a rollback is still possible. Level 2 starts".into(),
            "after CLUSTER_DOWNGRADE_MINUTES, counted anew at each change of leader".into(),
        ];
    }
    let heading = "protocol level 1: no renewals, labels, watches or shared locks yet".to_owned();
    let reasons = reasons.iter().map(|reason| format!("  {reason}"));
    [heading].into_iter().chain(reasons).collect()
}

/// Returns why `member` delays the format switch, if it does.
fn obstacle(member: &MemberStatus, leader: &NodeStatus) -> Option<String> {
    let is_leader = Some(&member.node_id) == leader.node_id.as_ref();
    let is_silent = !is_leader && member.last_contact_ms.is_none_or(|ms| ms > SILENT_MS);
    let is_old = |version| version < LEVEL_2_FORMAT;
    let reason = if is_silent {
        "does not answer: start it, or remove it from the cluster"
    } else if member.format_version_read.is_some_and(is_old) {
        "runs an older version: upgrade it"
    } else {
        return None;
    };
    Some(format!("{} {reason}", member.address))
}
