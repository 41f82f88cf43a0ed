//! Finds everything that needs an operator's attention, for `status --check`.
//!
//! Handles: *a check that passes because it sees too little.* Only the leader knows whether every
//! member is in contact, so its status is required, whichever nodes were listed. Every notice
//! counts, including those of a newer server that this program does not know.
//!
//! Handles: *an alert for routine work.* Different builds and a pending switch of the format are
//! normal during an upgrade. The nodes raise a notice if one is left unfinished.

use raft::node::Topic;
use ticketing_server::admin::{MemberKind, Mode, NodeStatus};

use super::clocks::ClockSkew;
use super::report::{self, NodeAnswer};
use super::{inconsistencies, notices, silence};

/// Returns the lines about all problems, with the most urgent first.
pub(super) fn find(nodes: &[NodeAnswer]) -> Vec<String> {
    let known = Vec::from_iter(nodes.iter().filter_map(|node| node.status.as_ref()));
    // Its notice is the cause of the missing leader, and of every node that is not ready.
    let awaits_bootstrap = |node: &NodeStatus| node.notices.contains_key(Topic::Bootstrap.name());
    let mut lines = match report::leader(&known) {
        Some(leader) => [silence::lines(leader, &known), learners(leader)].concat(),
        None if known.iter().any(|node| awaits_bootstrap(node)) => Vec::new(),
        None => Vec::from_iter(no_leader(&known)),
    };
    for node in nodes {
        if let Some(error) = &node.error {
            lines.push(format!("no status from {}: {error}", node.admin));
        }
    }
    let unready = known
        .iter()
        .filter(|node| !node.ready && !awaits_bootstrap(node));
    lines.extend(unready.map(|NodeStatus { address, .. }| {
        format!("{address} is not ready: `ticketing health` on that node shows why")
    }));
    lines.extend(inconsistencies::find(&known));
    lines.extend(notices::lines(&known));
    lines.extend(report::clock_skew(nodes).iter().flat_map(ClockSkew::lines));
    lines
}

fn no_leader(known: &[&NodeStatus]) -> Option<String> {
    known.iter().find(|status| status.mode == Mode::Cluster)?;
    let line = match known.iter().find_map(|status| status.leader.as_ref()) {
        Some(leader) => format!("the leader {leader} does not respond, or does not serve"),
        None => "no leader is known: a majority of the nodes must run and reach each other".into(),
    };
    Some(line)
}

/// A learner is never ready, so it counts even if it was not listed.
fn learners(leader: &NodeStatus) -> Vec<String> {
    let members = leader.members.iter().flatten();
    let learners = members.filter(|member| member.kind == MemberKind::Learner);
    let advice = "has no vote: promote it with `ticketing members add`, or remove it";
    Vec::from_iter(learners.map(|member| format!("{} {advice}", member.address)))
}
