//! Histories of one job, and everything that the checker lets a node show of them.

use super::*;
use crate::history::builder::HistoryBuilder;
use crate::history::{JobCall, JobEvent, JobReport, JobStep, MS, NodeStatus, ReportedFailure};
use crate::history::{Name, wall_ms};

/// Returns the time of a minute, counted so that 20 is the present.
fn minute_s(minute: u64) -> u64 {
    wall_ms(0) / 1_000 - 20 * 60 + minute * 60
}

/// Returns a history with one call for each part of `script`, such as `17 no-tick due=19 ok`, and
/// then a grant of token 99. A number is a minute, and any other id is a backfill's.
fn history(script: &str, format_version: u8) -> History {
    let mut history = HistoryBuilder::default().grant("k", 1, 1, 2, 99).history();
    let status = NodeStatus {
        format_version,
        ..NodeStatus::default()
    };
    history.statuses = vec![(0, status)];
    for (token, call) in (1..).zip(script.split(", ")) {
        let (job, runner) = (Name::from("job"), Name::from(token.to_string()));
        for step in steps(call, token) {
            let (job, runner, at) = (job.clone(), runner.clone(), history.jobs.len() as u64 + 1);
            history.jobs.push((at, JobEvent { job, runner, step }));
        }
    }
    history
}

fn steps(call: &str, token: u64) -> Vec<JobStep> {
    let words = Vec::from_iter(call.split(' '));
    let value = |name| words.iter().find_map(|word| word.strip_prefix(name));
    let number = |name| value(name).and_then(|text: &str| text.parse::<u64>().ok());
    let minute = words[0].parse::<u64>().ok();
    let caller = match words[1] {
        "no-tick" => JobCaller::WithoutTick,
        "peek" => JobCaller::Peek,
        word if word == "by-hand" || minute.is_none() => JobCaller::ByHand,
        _ => JobCaller::Current,
    };
    let due = number("due=").or(minute.map(|minute| minute + 1));
    let has_due = matches!(caller, JobCaller::Current | JobCaller::WithoutTick);
    let called = JobStep::Called(JobCall {
        id: words[0].into(),
        caller,
        tick_s: minute.map(minute_s),
        late_s: due.filter(|_| has_due).map(minute_s),
        attempts_max: value("attempt=").map(|_| 2),
    });
    let started = JobStep::Started {
        attempt: number("attempt=").unwrap_or(1) as u32,
        last_success: value("told=").map(Name::from),
    };
    let worked = |is_ok, held_until| JobStep::Worked { is_ok, held_until };
    let rest = match words[words.len() - 1] {
        "ok" => vec![started, worked(true, 0), JobStep::Confirmed],
        "ok?" => vec![started, worked(true, 0)],
        "failed" => vec![started, worked(false, 0), JobStep::Confirmed],
        "failed-and-holds" => vec![started, worked(false, 4 * MS)],
        "started" => vec![started],
        "skipped" => vec![JobStep::Skipped],
        "unanswered" => Vec::new(),
        word => panic!("{word} is no end of a call"),
    };
    [vec![called, JobStep::Granted { token }], rest].concat()
}

/// Returns every report that these calls could lead to, with the call `latest` as the latest run.
fn candidates(calls: &[Call], latest: usize) -> Vec<ReportedJob> {
    let mut ids = vec![None];
    ids.extend(calls.iter().map(|call| Some(call.plan.id.clone())));
    let mut times = vec![None];
    times.extend(calls.iter().map(|call| call.plan.late_s));
    let failures = ids.iter().flat_map(|id| {
        let failure = |is_interrupted| {
            let id = id.clone()?;
            Some(ReportedFailure { id, is_interrupted })
        };
        [failure(false), failure(true)]
    });
    let pairs = ids
        .iter()
        .flat_map(|id| times.iter().map(move |time| (id, time)));
    let (call, mut all) = (&calls[latest], Vec::new());
    for failure in failures {
        for run_state in ["ok", "failed", "running", "interrupted"] {
            for (last_success, &late_s) in pairs.clone() {
                let mut shown = ReportedJob {
                    job: "job".into(),
                    state: Name::default(),
                    run_state: run_state.into(),
                    id: call.plan.id.clone(),
                    runner: call.runner.into(),
                    token: call.token,
                    attempt: 1,
                    late_s,
                    last_success: last_success.clone(),
                    failure: failure.clone(),
                };
                shown.state = state(&shown, 0).into();
                all.push(shown);
            }
        }
    }
    all
}

/// Returns the values of one field in the reports that the checker accepts from a current node.
fn accepted(script: &str, version: u8, field: impl Fn(&ReportedJob) -> Option<String>) -> String {
    let history = history(script, version);
    let calls = &calls::by_job(&history)["job"];
    let last_start = calls.iter().rposition(|call| call.started.is_some());
    let latest = last_start.unwrap_or(0)..calls.len();
    let all = latest.flat_map(|latest| candidates(calls, latest));
    let true_ones = all.filter(|shown| untruth(shown, calls, 0, MS, 3 * MS).is_none());
    let values = true_ones.map(|shown| field(&shown).unwrap_or("-".to_owned()));
    Vec::from_iter(std::collections::BTreeSet::from_iter(values)).join(" ")
}

fn due(shown: &ReportedJob) -> Option<String> {
    Some(((shown.late_s? - minute_s(0)) / 60).to_string())
}

fn last_success(shown: &ReportedJob) -> Option<String> {
    Some(shown.last_success.as_ref()?.to_string())
}

fn failure(shown: &ReportedJob) -> Option<String> {
    Some(shown.failure.as_ref()?.id.to_string())
}

#[test]
fn the_state_follows_the_ticks() {
    // The calls, and what may be shown as the due time, the last success and the failure.
    for (script, expected) in [
        // Duplicates and peeks.
        ("17 ok, 17 no-tick due=20 skipped", "18 | 17 | -"),
        ("17 no-tick due=20 ok, 17 skipped", "18 | 17 | -"),
        ("17 ok, 16 skipped, 18 peek unanswered", "18 | 17 | -"),
        // Older runs.
        ("17 ok, 16 no-tick due=20 ok", "18 | 17 | -"),
        ("15 ok, 17 failed, 16 ok", "18 | 16 | 17"),
        ("17 ok, 15 failed, 14 ok", "18 | 17 | 15"),
        ("17 ok, 15 started, 16 ok", "18 | 17 | -"),
        ("17 failed, 17 ok", "18 | 17 | -"),
        // Runs by hand.
        ("17 failed, x ok", "18 | - | 17"),
        ("17 failed, 17 by-hand ok", "18 | 17 | -"),
        ("15 ok, 17 failed, 16 by-hand ok", "18 | 15 | 17"),
        ("17 ok, x failed, x ok", "18 | 17 | -"),
        ("17 ok, x failed, y failed, y ok", "18 | 17 | x y"),
        ("17 ok, x failed, 12 ok", "18 | 17 | -"),
        // Ticks in the future.
        ("17 ok, 99 ok, 21 ok", "22 | 21 | 99"),
        ("17 ok, 99 skipped", "18 | 17 | 99"),
        ("17 ok, 99 started, 22 ok", "23 | 22 | -"),
        // Steps without an answer.
        ("16 ok, 17 ok?, 15 ok", "18 | 16 17 | - 17"),
        ("16 ok, 17 unanswered, 15 ok", "17 18 | 16 | - 17"),
    ] {
        let fields = [due, last_success, failure].map(|field| accepted(script, 5, field));
        assert_eq!(fields.join(" | "), expected, "{script}");
    }
}

#[test]
fn an_older_format_may_believe_the_last_caller() {
    assert_eq!(accepted("17 ok, 16 ok", 4, last_success), "- 16 17");
    assert_eq!(accepted("17 ok, 16 failed", 4, failure), "16 17");
}

#[test]
fn the_latest_run_is_shown_as_its_runner_saw_it() {
    for (script, expected) in [
        ("17 started", "interrupted running"),
        ("17 started, 17 skipped", "interrupted"),
        ("17 unanswered", "interrupted running"),
        ("17 failed-and-holds", "failed running"),
        ("17 ok?", "interrupted ok running"),
        ("17 ok", "ok"),
        ("17 failed", "failed"),
    ] {
        let states = accepted(script, 5, |shown| Some(shown.run_state.to_string()));
        assert_eq!(states, expected, "{script}");
    }
}

#[test]
fn a_report_may_lag_behind_its_tokens_but_not_behind_the_clock() {
    // The calls, the node's greatest token, the minute, and the states of the first call.
    for (script, tokens_granted, now, expected) in [
        ("17 ok", 99, 18, "ok"),
        ("17 ok", 1, 18, "ok running"),
        ("17 ok", 99, 19, "overdue"),
        ("17 ok, 18 told=17 started", 99, 18, ""),
    ] {
        let mut history = history(script, 5);
        let all = candidates(&calls::by_job(&history)["job"], 0);
        let mut states = vec!["ok", "failed", "running", "interrupted", "overdue"];
        states.retain(|&state| {
            all.iter().cloned().any(|mut shown| {
                shown.state = state.into();
                let report = JobReport {
                    tokens_granted,
                    now_s: minute_s(now),
                    jobs: vec![shown],
                };
                history.job_reports = vec![(3 * MS, report)];
                check(&history, &mut Judged::default()).is_empty()
            })
        });
        assert_eq!(states.join(" "), expected, "{script}");
    }
}

#[test]
fn attempts_grow_up_to_the_limit_and_the_newest_success_is_passed_on() {
    for (script, violations) in [
        ("17 attempt=1 failed, 17 attempt=2 started", 0),
        ("17 attempt=2 failed, 17 attempt=2 started", 1),
        ("17 attempt=2 failed, 17 attempt=3 started", 1),
        ("17 ok?, 18 started", 0),
        ("17 ok, 18 started", 1),
        ("17 ok, 16 told=17 ok, 18 told=17 started", 0),
        ("17 ok, 16 told=17 ok, 18 told=16 started", 1),
    ] {
        let found = check(&history(script, 5), &mut Judged::default());
        assert_eq!(found.len(), violations, "{script}");
    }
}
