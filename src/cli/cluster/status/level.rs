//! The lines about the protocol level, and about what delays the next format version.

use crate::admin::{MemberStatus, NodeStatus, SILENT_MS};

/// Returns the lines for the node that serves. Only it knows what every member can read.
pub(super) fn lines(serving: &NodeStatus) -> Vec<String> {
    // Older servers do not report a level.
    let level = serving.protocol_level.unwrap_or(1);
    // What the next format version adds, and its number.
    let (missing, format) = match level {
        1 => ("renewals, labels, watches or shared locks", 2),
        2 => ("sticky locks or `once`", 3),
        _ if serving.format_version_written == Some(3) => {
            ("job states, slots or urgent waiters", 4)
        }
        _ => return vec![format!("protocol level {level}")],
    };
    let members = serving.members.iter().flatten();
    let obstacles = members.filter_map(|member| obstacle(member, serving, format));
    let mut reasons: Vec<String> = obstacles.collect();
    if serving.members.is_none() {
        reasons.push(format!("{} runs an older version", serving.address));
    }
    if reasons.is_empty() {
        reasons = vec![
            "all members are upgraded, and a rollback is still possible. The next format".into(),
            "starts after CLUSTER_DOWNGRADE_MINUTES, counted anew at each change of leader".into(),
        ];
    }
    let heading = format!("protocol level {level}: no {missing} yet");
    let reasons = reasons.iter().map(|reason| format!("  {reason}"));
    [heading].into_iter().chain(reasons).collect()
}

/// Returns why `member` delays the switch to `format`, if it does.
fn obstacle(member: &MemberStatus, leader: &NodeStatus, format: u8) -> Option<String> {
    let is_leader = Some(&member.node_id) == leader.node_id.as_ref();
    let is_silent = !is_leader && member.last_contact_ms.is_none_or(|ms| ms > SILENT_MS);
    let is_old = |version| version < format;
    let reason = if is_silent {
        "does not answer: start it, or remove it from the cluster"
    } else if member.format_version_read.is_some_and(is_old) {
        "runs an older version: upgrade it"
    } else {
        return None;
    };
    Some(format!("{} {reason}", member.address))
}
