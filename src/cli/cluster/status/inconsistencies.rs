//! Contradictions between the answers of several nodes.

use std::collections::BTreeMap;

use ticketing_server::admin::{Mode, NodeStatus};

/// Returns lines about them.
pub(super) fn find(known: &[&NodeStatus]) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(single) = known.iter().find(|status| status.mode == Mode::Single)
        && (known.iter()).any(|s| s.node_id != single.node_id)
    {
        lines.push(format!(
            "{} is in single mode, and shares no locks with the other servers:",
            single.address
        ));
        lines.push(
            "  give clients only one of them, or make a cluster with `ticketing init`".into(),
        );
    }
    let ids: Vec<&str> = cluster_ids(known).into_iter().map(short).collect();
    if ids.len() > 1 {
        lines.push(format!(
            "these nodes belong to different clusters: {}",
            ids.join(", ")
        ));
    }
    let leaders = known.iter().filter(|s| s.active && s.mode == Mode::Cluster);
    let leaders: Vec<&str> = distinct(leaders.map(|status| status.address.as_str()));
    if leaders.len() > 1 && ids.len() <= 1 {
        // Asked one after the other, they may both have been right.
        lines.push(format!(
            "leadership moved meanwhile: {}",
            leaders.join(", ")
        ));
    }
    let hashes = known
        .iter()
        .map(|s| s.identities_hash.as_deref().unwrap_or("none"));
    // The nodes report this too, but only after a delay, and only within one cluster.
    let has_notice = known.iter().any(|s| s.notices.contains_key("identities"));
    if distinct(hashes.clone()).len() > 1 && !has_notice {
        lines.push("the identities files differ, so rights change with the leader:".to_owned());
        let nodes = known.iter().zip(hashes);
        lines.extend(nodes.map(|(status, hash)| format!("  {} has {hash}", status.address)));
    }
    let mut states: BTreeMap<(&str, u64), &NodeStatus> = BTreeMap::new();
    for status in known {
        let (Some(id), Some(index)) = (status.cluster_id.as_deref(), status.applied_index) else {
            continue;
        };
        let first = states.entry((id, index)).or_insert(status);
        if first.state_hash != status.state_hash {
            lines.push(format!(
                "{} and {} have DIVERGED at index {index}:",
                first.address, status.address
            ));
            lines.push(format!(
                "  their states are {} and {}; rebuild one",
                first.state_hash, status.state_hash
            ));
        }
    }
    lines
}

/// Returns the ids of the clusters that the nodes belong to, each once.
pub(super) fn cluster_ids<'a>(known: &[&'a NodeStatus]) -> Vec<&'a str> {
    distinct(known.iter().filter_map(|s| s.cluster_id.as_deref()))
}

/// Returns the beginning of a long id: enough to tell two clusters apart.
pub(super) fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

fn distinct<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut texts: Vec<&str> = texts.collect();
    texts.sort_unstable();
    texts.dedup();
    texts
}
