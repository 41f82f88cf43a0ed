//! The reported state of a job agrees with what its runners did, and no run is started more often
//! than its limit allows. The attempt and last success that a runner is told are true too.
//!
//! | shown | only if |
//! |---|---|
//! | any run | it was called, and no runner with a greater token had started |
//! | `ok`, `failed` | its work had ended so |
//! | `running` | its outcome was not confirmed, and no later caller had got the key |
//! | `interrupted` | its ticket is not valid later, and its outcome is never confirmed |
//! | `overdue` | and always if, the due time and grace of that run have passed |
//!
//! Any node may report, and it may lag. Sound, because a node that has applied a grant has also
//! applied all that was answered before that grant's call, and only that is demanded of it.

use std::collections::BTreeMap;

use super::violation::{Judged, Violation};
use crate::history::{History, JobStep, ReportedJob};

pub(super) const ATTEMPTS: &str = "attempts";

/// One call of `once`, with the times of its steps.
#[derive(Default)]
struct Call {
    called: u64,
    id: u64,
    late_s: u64,
    attempts_max: Option<u16>,
    started: Option<u64>,
    token: u64,
    attempt: u32,
    last_success: Option<u64>,
    worked: Option<u64>,
    is_ok: bool,
    held_until: u64,
    confirmed: Option<u64>,
    skipped: Option<u64>,
}

/// The calls of one job by their runners.
type Calls<'a> = BTreeMap<&'a str, Call>;

pub(super) fn check(history: &History, judged: &mut Judged) -> Vec<Violation> {
    let jobs = calls(history);
    let freshness = freshness(history, &jobs);
    let mut violations = Vec::new();
    for (job, calls) in &jobs {
        let mut blame = |at, text| violations.push(Violation::of_events(job, at, text));
        let mut runs = Vec::from_iter(calls.values().filter(|call| call.started.is_some()));
        runs.sort_by_key(|run| run.token);
        let mut attempts = BTreeMap::new();
        for (index, run) in runs.iter().enumerate() {
            let Call {
                token, attempt, id, ..
            } = **run;
            let before = attempts.insert(id, attempt).unwrap_or(0);
            let limit = run.attempts_max.map(u32::from);
            judged.add(ATTEMPTS, 1);
            judged.add("last attempts", usize::from(limit == Some(attempt)));
            // Numbers that grow up to the limit also bound the number of starts.
            if attempt == 0 || limit.is_some_and(|limit| attempt <= before || attempt > limit) {
                blame(
                    run.called,
                    format!("run {id} had attempt {before}, then {attempt} of {limit:?}"),
                );
            }
            // Runs below level 4 are not recorded, and one of them may be the last success.
            let is_known = runs[..index]
                .iter()
                .any(|it| it.is_ok && it.confirmed.is_some());
            if is_known
                && !may_be_last_success(run.last_success, &runs[..index], u64::MAX, u64::MAX)
            {
                blame(
                    run.called,
                    format!("token {token} was told a wrong last success"),
                );
            }
        }
        for (at, report) in &history.job_reports {
            let known = freshness.range(..=report.tokens_granted).next_back();
            let since = known.map_or(0, |(_, called)| *called);
            let shown = report.jobs.iter().find(|shown| shown.job.as_str() == *job);
            let newest = runs.iter().rfind(|run| is_before(run.started, since));
            if shown.map(|it| it.token) < newest.map(|run| run.token) {
                blame(*at, format!("a later run had started than {shown:?}"));
            }
            let Some(shown) = shown else { continue };
            judged.add(&format!("jobs shown as {}", shown.state), 1);
            if let Some(fault) = untruth(shown, calls, report.now_s, since, *at) {
                blame(*at, format!("{fault}: {shown:?}"));
            } else if !may_be_last_success(shown.last_success, &runs, since, *at) {
                blame(*at, format!("a wrong last success: {shown:?}"));
            }
        }
    }
    violations
}

fn calls(history: &History) -> BTreeMap<&str, Calls<'_>> {
    let mut jobs: BTreeMap<&str, Calls<'_>> = BTreeMap::new();
    for &(at, ref event) in &history.jobs {
        let calls = jobs.entry(&event.job).or_default();
        let call = calls.entry(&event.runner).or_default();
        match event.step {
            JobStep::Called {
                id,
                late_s,
                attempts_max,
            } => {
                (call.called, call.id) = (at, id);
                (call.late_s, call.attempts_max) = (late_s, attempts_max);
            }
            JobStep::Started {
                token,
                attempt,
                last_success,
            } => {
                (call.started, call.token) = (Some(at), token);
                (call.attempt, call.last_success) = (attempt, last_success);
            }
            JobStep::Worked { is_ok, held_until } => {
                (call.worked, call.is_ok, call.held_until) = (Some(at), is_ok, held_until);
            }
            JobStep::Confirmed => call.confirmed = call.confirmed.or(Some(at)),
            JobStep::Skipped => call.skipped = Some(at),
        }
    }
    jobs
}

/// Returns for each token the latest call that got it or a smaller one.
fn freshness(history: &History, jobs: &BTreeMap<&str, Calls<'_>>) -> BTreeMap<u64, u64> {
    // Only the simulation has reports, and real histories have millions of grants.
    if history.job_reports.is_empty() {
        return BTreeMap::new();
    }
    let runs = jobs
        .values()
        .flat_map(Calls::values)
        .filter(|call| call.started.is_some());
    let mut tokens = BTreeMap::from_iter(runs.map(|run| (run.token, run.called)));
    tokens.extend(history.grants().map(|it| (it.token, it.op.called)));
    let mut latest = 0;
    for called in tokens.values_mut() {
        latest = latest.max(*called);
        *called = latest;
    }
    tokens
}

fn is_before(step: Option<u64>, time: u64) -> bool {
    step.is_some_and(|at| at < time)
}

/// Returns true if run `id` had succeeded by `at`, and no later success was confirmed by `since`.
fn may_be_last_success(id: Option<u64>, runs: &[&Call], since: u64, at: u64) -> bool {
    let mut good = runs
        .iter()
        .filter(|run| run.is_ok && is_before(run.worked, at));
    let found = good.rfind(|run| Some(run.id) == id || is_before(run.confirmed, since));
    found.map(|run| run.id) == id
}

/// Returns what cannot have been true of a job at any time from `since` to `at`.
fn untruth(
    shown: &ReportedJob,
    calls: &Calls<'_>,
    now_s: u64,
    since: u64,
    at: u64,
) -> Option<&'static str> {
    let Some(call) = calls
        .get(shown.runner.as_str())
        .filter(|call| call.id == shown.id)
    else {
        return Some("there was no such call");
    };
    let state = shown.run_state.as_str();
    if shown.state.as_str()
        != if now_s > call.late_s {
            "overdue"
        } else {
            state
        }
    {
        return Some("its due time disagrees");
    }
    if call.token != shown.token {
        // The runner never received the answer to this begin.
        return matches!(state, "ok" | "failed").then_some("its work never started");
    }
    let had_key =
        |next: &Call| is_before(call.started, next.called) && is_before(next.skipped, since);
    let is_true = match state {
        "running" => !is_before(call.confirmed, since) && !calls.values().any(had_key),
        "interrupted" => call.held_until < at && call.confirmed.is_none(),
        _ => is_before(call.worked, at) && state == if call.is_ok { "ok" } else { "failed" },
    };
    (!is_true || call.attempt != shown.attempt).then_some("its runner disagrees")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::JobStep::{Confirmed, Skipped};
    use crate::history::builder::HistoryBuilder;
    use crate::history::{JobEvent, JobReport, MS};

    const CALLED: JobStep = JobStep::Called {
        id: 7,
        late_s: 5,
        attempts_max: Some(2),
    };

    fn started(token: u64, attempt: u32) -> JobStep {
        JobStep::Started {
            token,
            attempt,
            last_success: None,
        }
    }

    fn worked(is_ok: bool, held_until: u64) -> JobStep {
        JobStep::Worked { is_ok, held_until }
    }

    /// Returns a history in which `a` starts, these steps follow, and then token 9 is granted.
    fn history(steps: &[(&str, JobStep)]) -> History {
        let mut history = HistoryBuilder::default().grant("k", 1, 1, 2, 9).history();
        let first = [
            ("a", CALLED),
            ("a", started(1, 1)),
            ("b", CALLED),
            ("c", CALLED),
        ];
        for (at, &(runner, step)) in (0..).zip(first.iter().chain(steps)) {
            let (job, runner) = ("job".into(), runner.into());
            history.jobs.push((at, JobEvent { job, runner, step }));
        }
        history
    }

    #[test]
    fn only_the_states_that_the_runners_explain_are_accepted() {
        let (ok, failed) = (("a", worked(true, 0)), ("a", worked(false, 0)));
        // The steps, the node's greatest token, the wall clock, and what may be shown of `a`.
        for (steps, tokens_granted, now_s, expected) in [
            (&[][..], 9, 5, "running interrupted"),
            (&[("b", Skipped)], 9, 5, "interrupted"),
            (&[("a", worked(false, 4 * MS))], 9, 5, "failed running"),
            (&[ok], 9, 5, "ok running interrupted"),
            (&[ok, ("a", Confirmed)], 9, 5, "ok"),
            (&[ok, ("a", Confirmed)], 8, 5, "ok running"),
            (&[ok, ("a", Confirmed)], 9, 6, "overdue"),
            (&[failed, ("a", Confirmed)], 9, 5, "failed"),
            (&[ok, ("b", started(2, 2))], 9, 5, ""),
        ] {
            let mut states = vec!["ok", "failed", "running", "interrupted", "overdue"];
            states.retain(|&state| {
                let run_state = if state == "overdue" { "ok" } else { state };
                let jobs = vec![ReportedJob {
                    job: "job".into(),
                    state: state.into(),
                    run_state: run_state.into(),
                    id: 7,
                    runner: "a".into(),
                    token: 1,
                    attempt: 1,
                    last_success: (run_state == "ok" && steps.contains(&ok)).then_some(7),
                }];
                let mut history = history(steps);
                history.job_reports = vec![(
                    3 * MS,
                    JobReport {
                        tokens_granted,
                        now_s,
                        jobs,
                    },
                )];
                check(&history, &mut Judged::default()).is_empty()
            });
            assert_eq!(states.join(" "), expected, "{steps:?}");
        }
    }

    #[test]
    fn attempts_grow_up_to_the_limit_and_a_success_is_passed_on() {
        let count = |steps: &[_]| check(&history(steps), &mut Judged::default()).len();
        let (ok, second) = (("a", worked(true, 0)), ("b", started(2, 2)));
        assert_eq!(count(&[ok, second]), 0);
        assert_eq!(count(&[second, ("c", started(3, 2))]), 1);
        assert_eq!(count(&[second, ("c", started(3, 3))]), 1);
        assert_eq!(count(&[ok, ("a", Confirmed), second]), 1);
    }
}
