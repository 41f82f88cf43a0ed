//! The lines about the protocol level, and about what delays the next format version.

use support::format_version::{ORDERED_RUNS, VERSION_MAX};
use ticketing_server::admin::{MemberStatus, NodeStatus};

use super::silence::is_silent;

const ROLLBACK_WINDOW: [&str; 2] = [
    "all members are upgraded, and a rollback is still possible. The switch comes",
    "after CLUSTER_DOWNGRADE_MINUTES, counted anew at each change of leader",
];

/// Returns the lines for the node that serves. Only it knows what every member can read.
pub(super) fn lines(serving: &NodeStatus) -> Vec<String> {
    let level = format!("protocol level {}", serving.protocol_level.unwrap_or(1));
    let (Some(written), Some(members)) = (serving.format_version_written, &serving.members) else {
        return vec![level];
    };
    // A member may be newer than this program, or the reverse.
    let read = members.iter().flat_map(|member| member.format_version_read);
    let newer = read.chain([VERSION_MAX]).filter(|read| *read > written);
    let Some(next) = newer.min() else {
        return vec![level];
    };
    let obstacles = members.iter().flat_map(|it| obstacle(it, serving, next));
    let mut reasons = Vec::from_iter(obstacles);
    if reasons.is_empty() && written >= ORDERED_RUNS {
        reasons = ROLLBACK_WINDOW.map(str::to_owned).into();
    }
    let heading = format!("{level}, format version {written}: not switched to {next} yet");
    let reasons = reasons.iter().map(|reason| format!("  {reason}"));
    [heading].into_iter().chain(reasons).collect()
}

/// Returns why `member` delays the switch to `format`, if it does.
fn obstacle(member: &MemberStatus, leader: &NodeStatus, format: u8) -> Option<String> {
    let is_old = |version| version < format;
    let reason = if is_silent(member, leader) {
        "does not answer: start it, or remove it from the cluster"
    } else if member.format_version_read.is_some_and(is_old) {
        "runs an older version: upgrade it"
    } else {
        return None;
    };
    Some(format!("{} {reason}", member.address))
}
