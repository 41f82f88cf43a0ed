//! The lines about builds that differ, and the notices of the nodes.

use std::collections::BTreeMap;

use raft::node::Topic;
use ticketing_server::admin::NodeStatus;

/// Returns a line for each build if there are several, the oldest version first.
pub(super) fn builds(known: &[&NodeStatus]) -> Vec<String> {
    let mut versions: BTreeMap<(Vec<u64>, String), Vec<&str>> = BTreeMap::new();
    for status in known {
        let build = match &status.commit {
            Some(commit) => format!("{} ({commit})", status.version),
            None => status.version.clone(),
        };
        // As text, 0.10.0 would come before 0.9.0.
        let numbers = status.version.split('.').flat_map(str::parse).collect();
        let nodes = versions.entry((numbers, build)).or_default();
        nodes.push(&status.address);
    }
    if versions.len() == 1 {
        versions.clear();
    }
    versions
        .iter()
        .map(|((_, build), nodes)| format!("version {build} runs on {}", nodes.join(", ")))
        .collect()
}

/// Returns a line for each topic of notices.
pub(super) fn lines(known: &[&NodeStatus]) -> Vec<String> {
    let mut topics: BTreeMap<_, (&str, Vec<&str>)> = BTreeMap::new();
    for status in known {
        for (topic, text) in &status.notices {
            // Each node has its own view of which peers it can reach.
            let view = (topic == Topic::Peers.name()).then_some(text);
            let (shown, nodes) = topics.entry((topic, view)).or_insert((text, Vec::new()));
            nodes.push(&status.address);
            // Each node counts times by itself, and those of the leader decide.
            if status.active {
                *shown = text;
            }
        }
    }
    let topics = topics.iter().map(|((topic, _), (text, nodes))| {
        format!("{topic} (seen by {}): {text}", nodes.join(", "))
    });
    topics.collect()
}
