//! The tables of `/v1/top`, as text.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::LeaderChange;
use support::metrics::Histogram;
use wire::Key;

use super::samples::{Sample, Window};
use crate::admin::api::{ListedLock, MemberKind, NodeStatus, Panel};
use crate::admin::job_rows::{Jobs, ListedJob, UNKNOWN, age};
use crate::admin::locks::keep_within;
use crate::admin::relay::BODY_BYTES_MAX;

/// Most rows of a table of keys.
pub(super) const KEYS_MAX: usize = 10;

/// The maximum number of jobs, and of held locks.
pub(super) const ROWS_MAX: usize = 20;

/// The maximum size of each of those two tables, so that a follower can relay the response.
const ROWS_BYTES_MAX: usize = BODY_BYTES_MAX / 4;

fn panel<const N: usize>(
    title: &str,
    columns: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Panel {
    Panel {
        title: title.to_owned(),
        columns: columns.map(str::to_owned).into(),
        rows: rows.into_iter().map(Vec::from).collect(),
        left_out: 0,
        more: false,
    }
}

/// Cuts `panel` to [`ROWS_BYTES_MAX`], and notes how many of `total` rows it lacks.
fn bounded(mut panel: Panel, total: usize) -> Panel {
    let mut room = ROWS_BYTES_MAX;
    keep_within(&mut panel.rows, &mut room);
    panel.left_out = total.saturating_sub(panel.rows.len());
    panel
}

/// Drops those of the `optional` columns that have no value. A narrow terminal drops columns from
/// the right, so an empty one must not take their room.
fn without_empty(mut panel: Panel, optional: &[&str]) -> Panel {
    for index in (0..panel.columns.len()).rev() {
        let is_optional = optional.contains(&panel.columns[index].as_str());
        if is_optional && panel.rows.iter().all(|cells| cells[index] == UNKNOWN) {
            for cells in panel.rows.iter_mut().chain([&mut panel.columns]) {
                cells.remove(index);
            }
        }
    }
    panel
}

pub(super) fn jobs(mut listed: Jobs, prefix: &str) -> Panel {
    listed.retain_keys(|key| key.starts_with(prefix));
    listed.sort_problems_first();
    let first = listed.jobs.iter().take(ROWS_MAX);
    let rows = first.map(|job| job.cells(listed.now_unix_ms));
    let jobs = panel("Jobs", ListedJob::COLUMNS, rows);
    bounded(without_empty(jobs, &["reason"]), listed.jobs.len())
}

pub(super) fn members(status: &NodeStatus) -> Panel {
    let rows = status.members.iter().flatten().map(|member| {
        let leads = status.leader.as_ref() == Some(&member.address);
        let role = match member.kind {
            MemberKind::Voter if leads => "leader",
            MemberKind::Voter => "voter",
            MemberKind::Learner => "learner",
        };
        let contact = member.last_contact_ms.filter(|_| !leads);
        [
            member.address.clone(),
            role.to_owned(),
            member
                .lag_entries
                .map_or(UNKNOWN.into(), |lag| lag.to_string()),
            contact.map_or(UNKNOWN.into(), |ms| age(Duration::from_millis(ms))),
        ]
    });
    panel("Members", ["node", "role", "lag", "contact"], rows)
}

pub(super) fn failovers(changes: &[LeaderChange]) -> Panel {
    // The first leader that a process hears of may have led for long.
    let rows = changes.iter().filter_map(|change| {
        Some([
            change.to.clone(),
            change.from.clone()?,
            change.term.to_string(),
            age(change.at.elapsed()),
        ])
    });
    panel("Last failovers", ["to", "from", "term", "ago"], rows)
}

pub(super) fn rates(Window { start, end }: &Window) -> Panel {
    let row = |name: &str, counter: fn(&Sample) -> u64| {
        [
            name.to_owned(),
            format!("{:.1}", end.rate(start, counter)),
            counter(end).to_string(),
        ]
    };
    let rows = [
        row("granted", |sample| sample.replies.granted),
        row("released", |sample| sample.replies.released),
        row("wait over", |sample| sample.replies.timed_out),
        row("busy", |sample| sample.replies.busy),
        row("expired", |sample| sample.coordinator.expired),
        row("renewed", |sample| sample.coordinator.renewed),
    ];
    panel("Rates", ["outcome", "per second", "total"], rows)
}

pub(super) fn latencies(Window { start, end }: &Window) -> Panel {
    let row = |name: &str, start, end| {
        let [p50, p90, p99] = [50, 90, 99].map(|percent| percentile(start, end, percent));
        [name.to_owned(), p50, p90, p99]
    };
    let mut rows = vec![
        row("wait", &start.coordinator.waits, &end.coordinator.waits),
        row("hold", &start.coordinator.holds, &end.coordinator.holds),
    ];
    if let (Some(start), Some(end)) = (&start.raft, &end.raft) {
        rows.push(row("disk sync", &start.log_syncs, &end.log_syncs));
        rows.push(row(
            "replication",
            &start.peer_round_trips,
            &end.peer_round_trips,
        ));
    }
    panel("Latencies", ["of", "p50", "p90", "p99"], rows)
}

/// Counts the first `acquires` of `recent`: the others are older than the window. The shares are
/// among the keys that are shown.
pub(super) fn busiest_keys(
    recent: &[Key],
    acquires: usize,
    is_shown: impl Fn(&str) -> bool,
) -> Panel {
    let in_window = recent.iter().take(acquires);
    let sample = Vec::from_iter(in_window.filter(|key| is_shown(key.as_str())));
    let mut counts = BTreeMap::<&Key, u32>::new();
    for key in &sample {
        *counts.entry(key).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    let rows = counts.into_iter().take(KEYS_MAX).map(|(key, count)| {
        let percent = 100.0 * f64::from(count) / sample.len() as f64;
        [key.to_string(), format!("{percent:.1}%")]
    });
    panel("Busiest keys", ["key", "of acquires"], rows)
}

pub(super) fn queues(longest: &[(Key, usize)], is_shown: impl Fn(&str) -> bool) -> Panel {
    let rows = longest
        .iter()
        .filter(|(key, _)| is_shown(key.as_str()))
        .take(KEYS_MAX)
        .map(|(key, waiters)| [key.to_string(), waiters.to_string()]);
    panel("Longest queues", ["key", "waiters"], rows)
}

pub(super) fn held_locks(locks: &[ListedLock], total: usize) -> Panel {
    let rows = locks.iter().map(|lock| {
        let label = Some(&lock.terms.label).filter(|label| !label.is_empty());
        let left = match lock.is_endless() {
            true => "forever".to_owned(),
            false => age(Duration::from_millis(lock.remaining_ms)),
        };
        let next = lock.queue.first().map(|waiter| {
            let urgency = if waiter.urgent { " (urgent)" } else { "" };
            match waiter.terms.label.as_str() {
                "" => format!("{}{urgency}", waiter.client),
                label => format!("{label}{urgency}"),
            }
        });
        [
            lock.key.clone(),
            lock.token.to_string(),
            left,
            age(Duration::from_millis(lock.held_ms)),
            lock.waiters.to_string(),
            lock.name().unwrap_or(UNKNOWN).to_owned(),
            label.cloned().unwrap_or(UNKNOWN.into()),
            lock.identity.clone().unwrap_or(UNKNOWN.into()),
            lock.mode(),
            lock.permit_slot()
                .map_or(UNKNOWN.into(), |slot| slot.to_string()),
            next.unwrap_or(UNKNOWN.into()),
        ]
    });
    let columns = [
        "key",
        "token",
        "left",
        "held",
        "waiters",
        "name",
        "label",
        "identity",
        "mode",
        "slot",
        "next waiter",
    ];
    let held = panel("Held locks", columns, rows);
    bounded(without_empty(held, &["name", "slot", "next waiter"]), total)
}

/// Returns the bucket's bound for a percentile of the nanoseconds that `end` has and `start` not.
fn percentile(start: &Histogram, end: &Histogram, percent: u64) -> String {
    let rank = (end.count().saturating_sub(start.count()) * percent).div_ceil(100);
    if rank == 0 {
        return UNKNOWN.to_owned();
    }
    let mut bound = Duration::ZERO;
    for ((nanos, count), (_, before)) in end.cumulative().zip(start.cumulative()) {
        bound = Duration::from_nanos(nanos);
        if count >= before + rank {
            return format!("≤{bound:?}");
        }
    }
    format!(">{bound:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_of_the_window_alone() {
        let mut start = Histogram::new(&[1_000_000, 2_500_000]);
        (0..100).for_each(|_| start.observe(1));
        assert_eq!(percentile(&start, &start, 50), "-");
        let mut end = start.clone();
        for nanos in [1, 2_000_000, 2_000_000, 9_000_000] {
            end.observe(nanos);
        }
        let found = [25, 50, 99].map(|percent| percentile(&start, &end, percent));
        assert_eq!(found, ["≤1ms", "≤2.5ms", ">2.5ms"]);
    }

    #[test]
    fn the_busiest_keys_are_of_the_window_alone() {
        let recent = ["b", "a", "b", "b", "old"].map(|key| key.parse().unwrap());
        let rows = |acquires| busiest_keys(&recent, acquires, |_| true).rows;
        assert_eq!(rows(4), [["b", "75.0%"], ["a", "25.0%"]]);
        assert_eq!(rows(9999)[0], ["b", "60.0%"]);
        assert!(rows(0).is_empty());
        let own = busiest_keys(&recent, 4, |key| key != "b");
        assert_eq!(own.rows, [["a", "100.0%"]]);
    }
}
