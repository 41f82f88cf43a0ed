//! The table of jobs, fitted to a terminal.

use ticketing_server::admin::{Jobs, ListedJob};
use ticketing_server::escape;

use crate::cli::text_table::{Align, TextTable, cut};

/// The columns that a narrow terminal loses, in this order. A reason then gets a line of its own.
const DROPPED: [&str; 4] = ["reason", "last run", "started", "took"];

/// Returns the lines of the table, with at most `width` characters unless a key is too long for it.
pub(super) fn lines(listed: &Jobs, width: Option<usize>) -> Vec<String> {
    if listed.jobs.is_empty() {
        return Vec::new();
    }
    let has_reasons = listed
        .jobs
        .iter()
        .any(|job| job.failure.is_some() || job.pause().is_some());
    let whole = without(listed, if has_reasons { &[] } else { &["reason"] });
    let Some(width) = width.filter(|width| widest(&whole) > *width) else {
        return whole;
    };
    let mut narrower = (1..=DROPPED.len()).map(|count| without(listed, &DROPPED[..count]));
    let fitting = narrower.find(|lines| widest(lines) <= width);
    let mut rows = fitting.unwrap_or_else(|| without(listed, &DROPPED));
    let head = rows.remove(0);
    // Only the runner, which comes last, is cut. People copy the keys into commands.
    let width = width.max(head.len());
    let rows = rows.into_iter().zip(&listed.jobs);
    let rows = rows.flat_map(|(row, job)| [Some(cut(row, width)), pause(job), failure(job)]);
    [head].into_iter().chain(rows.flatten()).collect()
}

fn without(listed: &Jobs, dropped: &[&str]) -> Vec<String> {
    let kept = |cells: [String; ListedJob::COLUMNS.len()]| {
        let named = cells.into_iter().zip(ListedJob::COLUMNS);
        let kept = named.filter(|(_, name)| !dropped.contains(name));
        Vec::from_iter(kept.map(|(cell, _)| cell))
    };
    let head = kept(ListedJob::COLUMNS.map(str::to_uppercase));
    let mut table = TextTable::new(head.iter().map(|name| (name.as_str(), Align::Left)));
    for job in &listed.jobs {
        table.row(kept(job.cells(listed.now_unix_ms)));
    }
    table.lines()
}

/// Returns the line below a paused job.
fn pause(job: &ListedJob) -> Option<String> {
    Some(escape::inline(&format!("  {}", job.pause()?)))
}

/// Returns the line below a failing job.
fn failure(job: &ListedJob) -> Option<String> {
    let (failure, run) = (job.failure.as_ref()?, &job.run);
    let mut line = format!("  {}: run {}", failure.reason, failure.id);
    // The runner of an earlier attempt is only in the history.
    if run.id == failure.id && run.state != "running" && !run.runner.is_empty() {
        line += &format!(" on {}", run.runner);
    }
    Some(escape::inline(&line))
}

fn widest(lines: &[String]) -> usize {
    let widths = lines.iter().map(|line| line.chars().count());
    widths.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listed() -> Jobs {
        let job = |key, state, failure| {
            json!({
                "key": key, "state": state, "identity": "web", "failing": state != "ok",
                "failure": failure, "due_unix_ms": 3_660_000,
                "run": {
                    "id": "2027-03-28T03:00Z", "runner": "billing@app-2.fra.example.net pid 4711",
                    "attempt": 1, "state": state, "started_unix_ms": 0, "duration_ms": 2000,
                },
            })
        };
        let failure = |id, reason| json!({"id": id, "reason": reason});
        let jobs = [
            job(
                "send-invoices",
                "failed",
                failure("2027-03-28T03:00Z", "exit 3"),
            ),
            job("sync", "running", failure("2027-03-28T02:00Z", "\u{1b}")),
            job("backup", "ok", json!(null)),
        ];
        let all = json!({"now_unix_ms": 60_000, "more": false, "full": false, "jobs": jobs});
        serde_json::from_value(all).expect("it has all fields")
    }

    #[test]
    fn a_standard_terminal_gets_each_failure_below_its_job() {
        let expected = [
            "KEY            STATE    LAST SUCCESS  NEXT DUE  RUNNER",
            "send-invoices  failed   -             in 60min  billing@app-2.fra.example.net p…",
            "  exit 3: run 2027-03-28T03:00Z on billing@app-2.fra.example.net pid 4711",
            "sync           running  -             in 60min  billing@app-2.fra.example.net p…",
            "  \\u{1b}: run 2027-03-28T02:00Z",
            "backup         ok       -             in 60min  billing@app-2.fra.example.net p…",
        ];
        assert_eq!(lines(&listed(), Some(80)), expected);
        assert!(lines(&listed(), Some(1))[1].ends_with("in 60min  billi…"));
    }

    #[test]
    fn a_pipe_and_a_wide_terminal_get_one_whole_line_for_each_job() {
        let whole = lines(&listed(), None);
        assert_eq!((whole.len(), &whole), (4, &lines(&listed(), Some(200))));
        assert!(whole[1].starts_with("send-invoices  failed   exit 3  "));
        assert!(whole[2].contains("running  \\u{1b} (run 2027-03-28T02:00Z)  "));
        assert!(whole[3].ends_with("2027-03-28T03:00Z  billing@app-2.fra.example.net pid 4711"));
    }
}
