//! The answer of `GET /v1/top`, and the web page that shows it.
//!
//! The node lays out the tables as text (`panels`), so `ticketing top` and the page show the same
//! and compute nothing. Rates and latencies are differences to a sample that the endpoint took some
//! seconds ago (`samples`), so the first answer has them already.

mod panels;
mod samples;
pub(super) mod web_page;

use super::api::{LOCKS_MAX, MemberStatus, Mode, NodeStatus, Panel, SILENT_MS, Top};
use super::locks::locks;
use super::report::{NodeReport, NodeView};
use super::{jobs, status};
use samples::Sample;
pub(super) use samples::Samples;

/// Makes the answer, with the jobs and locks under `prefix`. Returns `None` if the coordinator's
/// task does not answer in time.
pub(super) async fn top(view: &NodeView, samples: &Samples, prefix: &str) -> Option<Top> {
    let (report, keys) = tokio::join!(view.report(), view.key_usage(panels::KEYS_MAX));
    // The filter hides no warning.
    let (jobs, held) = tokio::join!(
        jobs::list(view, &report, ""),
        held_locks(view, &report, prefix)
    );
    let of_jobs = match &jobs {
        Ok(jobs) => jobs.warning(),
        Err(reason) => Some(reason.clone()),
    };
    let (keys, status) = (keys?, status::status(&report, true));
    let window = samples.window(Sample::of(&report)?);
    let changes = view.node.as_ref().map(|node| node.leader_history());
    Some(Top {
        heading: heading(&status, report.table().records),
        active: status.active,
        term: status.term,
        grants_per_second: samples.grants_per_second(),
        warnings: of_jobs.into_iter().chain(warnings(&status)).collect(),
        jobs: jobs.ok().map(|jobs| panels::jobs(&jobs, prefix)),
        panels: vec![
            panels::members(&status),
            panels::failovers(&changes.unwrap_or_default()),
            panels::rates(&window),
            panels::latencies(&window),
            panels::busiest_keys(&keys.recent, window.acquires()),
            panels::queues(&keys.longest_queues),
            held,
        ],
    })
}

async fn held_locks(view: &NodeView, report: &NodeReport, prefix: &str) -> Panel {
    // The lock table knows its total. The locks under a prefix must be listed to be counted.
    let table = report.table();
    let (count_max, total) = match prefix {
        "" => (panels::ROWS_MAX, Some(table.active_keys - table.records)),
        _ => (LOCKS_MAX, None),
    };
    // The other tables are worth showing when Raft does not answer.
    let Some((listing, inspections)) = view.held(prefix, count_max, panels::ROWS_MAX).await else {
        return panels::held_locks(&[], total.unwrap_or(0));
    };
    let count = total
        .filter(|_| listing.more)
        .unwrap_or(listing.locks.len());
    Panel {
        more: listing.more && total.is_none(),
        ..panels::held_locks(&locks(listing, &inspections).locks, count)
    }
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

fn heading(status: &NodeStatus, records: usize) -> String {
    let NodeStatus {
        address,
        active_keys,
        waiters,
        connections,
        ..
    } = status;
    let held = active_keys - records as u64;
    let load = format!("locks held {held}, waiters {waiters}, connections {connections}");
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
