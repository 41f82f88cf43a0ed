//! The response of `GET /v1/top`, and the web page that shows it.
//!
//! The node lays out the tables as text (`panels`), so `ticketing top` and the page show the same
//! and compute nothing. Rates and latencies are differences to a sample that the endpoint took some
//! seconds ago (`samples`), so the first answer has them already.
//!
//! A reader with prefixes gets only its own keys, in every table and sentence. The totals of the
//! cluster are those that `/v1/status` and `/metrics` give it too.

mod panels;
mod samples;
pub(super) mod web_page;

use engine::identity::Identity;

use super::access::{may_read, readable_prefixes};
use super::api::{LOCKS_MAX, MemberStatus, Mode, NodeStatus, Panel, SILENT_MS, Top};
use super::job_rows::Jobs;
use super::locks::locks;
use super::report::{NodeReport, NodeView};
use super::{jobs, status};
use samples::Sample;
pub(super) use samples::Samples;

/// The number of the longest queues among which those of a reader with prefixes are sought.
const QUEUES_SEARCHED_MAX: usize = 1024;

/// Makes the answer for `reader`, with the jobs and locks under `prefix`. Returns `None` if the
/// coordinator's task does not answer in time.
pub(super) async fn top(
    view: &NodeView,
    samples: &Samples,
    prefix: &str,
    reader: Option<&Identity>,
) -> Option<Top> {
    let is_shown = |key: &str| may_read(reader, key);
    let sees_all = is_shown("");
    let queues_max = if sees_all {
        panels::KEYS_MAX
    } else {
        QUEUES_SEARCHED_MAX
    };
    let (report, keys) = tokio::join!(view.report(), view.key_usage(queues_max));
    let prefixes = readable_prefixes(reader, prefix);
    // The filter hides no warning.
    let (mut jobs, held) = tokio::join!(
        jobs::list(view, &report, ""),
        held_locks(view, &report, &prefixes)
    );
    let of_jobs = match &mut jobs {
        Ok(jobs) => {
            jobs.retain_keys(is_shown);
            jobs.warning()
        }
        Err(reason) => Some(reason.clone()),
    };
    let (keys, status) = (keys?, status::status(&report, sees_all));
    let window = samples.window(Sample::of(&report)?);
    let changes = view.node.as_ref().map(|node| node.leader_history());
    let of_cluster = warnings(&status);
    let healthy = status.active && of_cluster.is_empty();
    Some(Top {
        summary: summary(jobs.as_ref().ok(), status.mode, healthy),
        healthy,
        heading: heading(&status, report.table().records),
        active: status.active,
        term: status.term,
        grants_per_second: samples.grants_per_second(),
        warnings: of_jobs.into_iter().chain(of_cluster).collect(),
        jobs: jobs.ok().map(|jobs| panels::jobs(jobs, prefix)),
        panels: vec![
            panels::members(&status),
            panels::failovers(&changes.unwrap_or_default()),
            panels::rates(&window),
            panels::latencies(&window),
            panels::busiest_keys(&keys.recent, window.acquires(), is_shown),
            panels::queues(&keys.longest_queues, is_shown),
            held,
        ],
    })
}

async fn held_locks(view: &NodeView, report: &NodeReport, prefixes: &[&str]) -> Panel {
    // The lock table knows its total. The locks under a prefix must be listed to be counted.
    let table = report.table();
    let (count_max, total) = match prefixes {
        [""] => (panels::ROWS_MAX, Some(table.active_keys - table.records)),
        _ => (LOCKS_MAX, None),
    };
    let (mut rows, mut count, mut more) = (Vec::new(), 0, false);
    for prefix in prefixes {
        let rows_max = panels::ROWS_MAX - rows.len();
        // The other tables are worth showing when Raft does not answer.
        let Some((listing, inspections)) = view.held(prefix, count_max, rows_max).await else {
            return panels::held_locks(&[], total.unwrap_or(0));
        };
        (count, more) = (count + listing.locks.len(), listing.more);
        rows.extend(locks(listing, &inspections).locks);
        if more {
            break;
        }
    }
    Panel {
        more: more && total.is_none(),
        ..panels::held_locks(&rows, total.filter(|_| more).unwrap_or(count))
    }
}

/// Returns a sentence about the jobs, if they are known, and one about the cluster. A browser's tab
/// has room for only the first.
fn summary(listed: Option<&Jobs>, mode: Mode, is_healthy: bool) -> String {
    let of_jobs = listed.map_or("The state of the jobs is unknown.".to_owned(), |listed| {
        let troubled = listed.jobs.iter().filter(|job| job.needs_attention());
        match (troubled.count(), listed.jobs.len()) {
            (_, 0) => "No job is known.".to_owned(),
            (0, 1) => "The only job is fine.".to_owned(),
            (0, all) => format!("All {all} jobs are fine."),
            (1, _) => "1 job needs attention.".to_owned(),
            (troubled, _) => format!("{troubled} jobs need attention."),
        }
    });
    let service = match mode {
        Mode::Cluster => "cluster",
        Mode::Single => "server",
    };
    match is_healthy {
        true => format!("{of_jobs} The {service} is healthy."),
        false => format!("The {service} needs attention. {of_jobs}"),
    }
}

fn warnings(status: &NodeStatus) -> Vec<String> {
    let silence = |member: &MemberStatus| {
        let address = &member.address;
        match member.last_contact_ms {
            // Only a leader hears from the others.
            _ if !status.active || member.node_id == status.node_id => None,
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
