//! The answer of `GET /v1/top`, and the web page that shows it.
//!
//! The node lays out the tables as text (`panels`), so `ticketing top` and the page show the same
//! and compute nothing. Rates and latencies are differences to a sample that the endpoint took some
//! seconds ago (`samples`), so the first answer has them already.

mod panels;
mod samples;
pub(super) mod web_page;

use super::api::{MemberStatus, Mode, NodeStatus, SILENT_MS, Top};
use super::locks::locks;
use super::report::NodeView;
use super::status;
use samples::Sample;
pub(super) use samples::Samples;

/// Makes the answer. Returns `None` if the coordinator's task does not answer in time.
pub(super) async fn top(view: &NodeView, samples: &Samples) -> Option<Top> {
    let (report, keys, held) = tokio::join!(
        view.report(),
        view.key_usage(panels::KEYS_MAX),
        view.locks(String::new(), None, panels::KEYS_MAX)
    );
    // The other tables are worth showing when Raft does not answer.
    let held = held.map(|(listing, inspections)| locks(listing, &inspections).locks);
    let (keys, status) = (keys?, status::status(&report, true));
    let window = samples.window(Sample::of(&report)?);
    let changes = view.node.as_ref().map(|node| node.leader_history());
    Some(Top {
        heading: heading(&status),
        active: status.active,
        term: status.term,
        grants_per_second: samples.grants_per_second(),
        warnings: warnings(&status),
        panels: vec![
            panels::members(&status),
            panels::failovers(&changes.unwrap_or_default()),
            panels::rates(&window),
            panels::latencies(&window),
            panels::busiest_keys(&keys.recent, window.acquires()),
            panels::queues(&keys.longest_queues),
            panels::held_locks(&held.unwrap_or_default()),
        ],
    })
}

fn warnings(status: &NodeStatus) -> Vec<String> {
    let silence = |member: &MemberStatus| {
        let address = &member.address;
        match member.last_contact_ms {
            // Only a leader hears from the others.
            _ if !status.active || Some(&member.node_id) == status.node_id.as_ref() => None,
            None => Some(format!("{address} has not answered this leader")),
            Some(ms) => {
                let seconds = ms / 1000;
                (ms > SILENT_MS).then(|| format!("{address} has not answered for {seconds} s"))
            }
        }
    };
    let silent = status.members.iter().flatten().filter_map(silence);
    let notices = status.notices.iter();
    let notices = notices.map(|(topic, text)| format!("{topic}: {text}"));
    silent.chain(notices).collect()
}

fn heading(status: &NodeStatus) -> String {
    let NodeStatus {
        address,
        active_keys,
        waiters,
        connections,
        ..
    } = status;
    let load = format!("locks held {active_keys}, waiters {waiters}, connections {connections}");
    let term = status.term.unwrap_or_default();
    match (status.mode, &status.leader) {
        (Mode::Single, _) => format!("{address} in single mode: {load}"),
        _ if status.active => format!("{address} leads in term {term}: {load}"),
        (_, Some(leader)) => {
            format!("{address} follows {leader}, which has the rates, keys and queues")
        }
        (_, None) => format!("{address} knows no leader in term {term}"),
    }
}
