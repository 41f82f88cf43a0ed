//! The reported state of a job agrees with what its runners did, and no run is started more often
//! than its limit allows. The attempt and last success that a runner is told are true too.
//!
//! | the latest run is shown | only if |
//! |---|---|
//! | at all | it was called, and no runner with a greater token had started |
//! | as `ok` or `failed` | its work had ended so |
//! | as `running` | its outcome was not confirmed, and no later caller had got the key |
//! | as `interrupted` | its ticket is not valid later, and its outcome is never confirmed |
//!
//! The job's due time, last success and failure follow from all calls up to that run, by the rules
//! in `order`. The word that users see follows from those and the reader's clock.
//!
//! Any node may report, and it may lag. Sound, because a node that has applied a grant has also
//! applied all that was answered before that grant's call, and only that is demanded of it.
//!
//! Misses: the admin route, warnings and reasons, keys with permits, the order of runs before
//! format version 5, and a leader with a wrong clock, which the scenario `skewed-clocks` covers. It
//! also accepts `interrupted` for a failed run that was retried.

mod calls;
mod order;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::violation::{Judged, Violation};
use crate::history::{History, JobCaller, ReportedJob};
use calls::{Call, is_before};
use order::Moment;

pub(super) const ATTEMPTS: &str = "attempts";

pub(super) fn check(history: &History, judged: &mut Judged) -> Vec<Violation> {
    let jobs = calls::by_job(history);
    let freshness = freshness(history, &jobs);
    let mut violations = Vec::new();
    for (job, calls) in &jobs {
        let mut blame = |at, text| violations.push(Violation::of_events(job, at, text));
        count_kinds(calls, judged);
        check_starts(calls, judged, &mut blame);
        for (at, report) in &history.job_reports {
            let known = freshness.range(..=report.tokens_granted).next_back();
            let since = known.map_or(0, |(_, called)| *called);
            let shown = report.jobs.iter().find(|shown| shown.job.as_str() == *job);
            let last = calls.iter().rfind(|call| is_before(call.started, since));
            if shown.map(|it| it.token) < last.map(|call| call.token) {
                blame(*at, format!("a later run had started than {shown:?}"));
            }
            let Some(shown) = shown else { continue };
            judged.add(&format!("jobs shown as {}", shown.state), 1);
            let is_behind_success = shown.run_state.as_str() == "ok" && shown.failure.is_some();
            judged.add("failures behind a success", is_behind_success.into());
            if let Some(fault) = untruth(shown, calls, report.now_s, since, *at) {
                blame(*at, format!("{fault}: {shown:?}"));
            }
        }
    }
    violations
}

/// Counts the calls that each rule of `order` is about.
fn count_kinds(calls: &[Call], judged: &mut Judged) {
    let mut newest = 0;
    for call in calls.iter().filter(|call| call.is_ordered) {
        let kind = match (call.plan.caller, call.started.is_some()) {
            (JobCaller::Peek, _) => "peeks",
            _ if call.is_ahead() => "ticks in the future",
            (JobCaller::ByHand, true) if call.rank.low > 0 => "repairs by hand",
            (JobCaller::ByHand, true) => "backfills",
            (_, true) if call.rank.high < newest => "older runs",
            (JobCaller::WithoutTick, _) if call.skipped.is_some() => "duplicates without a tick",
            _ => "other ordered calls",
        };
        judged.add(kind, 1);
        if call.started.is_some() {
            newest = newest.max(call.rank.low);
        }
    }
}

/// Checks what each runner was told when it started.
fn check_starts(calls: &[Call], judged: &mut Judged, blame: &mut impl FnMut(u64, String)) {
    let mut attempts = BTreeMap::new();
    for (index, run) in calls.iter().enumerate() {
        let Some(at) = run.started else { continue };
        let (id, attempt) = (run.plan.id.as_str(), run.attempt);
        let before = attempts.insert(id, attempt).unwrap_or(0);
        let limit = run.plan.attempts_max.map(u32::from);
        judged.add(ATTEMPTS, 1);
        judged.add("last attempts", usize::from(limit == Some(attempt)));
        // Numbers that grow up to the limit also bound the number of starts.
        if attempt == 0 || limit.is_some_and(|limit| attempt <= before || attempt > limit) {
            let text = format!("run {id} had attempt {before}, then {attempt} of {limit:?}");
            blame(at, text);
        }
        let told = run.last_success;
        if !Moment::new(&calls[..=index], index, "running", 0..at).may_be_last_success(told) {
            let text = format!("run {id} was told a wrong last success: {told:?}");
            blame(at, text);
        }
    }
}

/// Returns for each token the latest call that got it or a smaller one.
fn freshness(history: &History, jobs: &BTreeMap<&str, Vec<Call>>) -> BTreeMap<u64, u64> {
    // Only the simulation has reports, and real histories have millions of grants.
    if history.job_reports.is_empty() {
        return BTreeMap::new();
    }
    let calls = jobs.values().flatten();
    let mut tokens = BTreeMap::from_iter(calls.map(|call| (call.token, call.called)));
    tokens.extend(history.grants().map(|it| (it.token, it.op.called)));
    let mut latest = 0;
    for called in tokens.values_mut() {
        latest = latest.max(*called);
        *called = latest;
    }
    tokens
}

/// Returns what cannot have been true of a job at any time from `since` to `at`.
fn untruth(
    shown: &ReportedJob,
    calls: &[Call],
    now_s: u64,
    since: u64,
    at: u64,
) -> Option<&'static str> {
    let is_shown = |call: &Call| {
        (call.token, call.runner, &call.plan.id) == (shown.token, shown.runner.as_str(), &shown.id)
    };
    let Some(latest) = calls.iter().position(is_shown) else {
        return Some("there was no such call");
    };
    let moment = Moment::new(calls, latest, &shown.run_state, since..at);
    if !agrees_with_runner(shown, &calls[latest], &calls[latest + 1..], since, at) {
        Some("its runner disagrees")
    } else if !moment.may_be_late_after(shown.late_s) {
        Some("a wrong due time")
    } else if !moment.may_be_last_success(shown.last_success.as_deref()) {
        Some("a wrong last success")
    } else if shown.failure.is_none() && moment.must_show_failure() {
        Some("a failure is hidden")
    } else if (shown.failure.as_ref()).is_some_and(|failure| !moment.may_show(failure)) {
        Some("there is no such failure, or a success has cleared it")
    } else {
        (shown.state.as_str() != state(shown, now_s)).then_some("its state does not follow")
    }
}

fn agrees_with_runner(
    shown: &ReportedJob,
    call: &Call,
    later: &[Call],
    since: u64,
    at: u64,
) -> bool {
    let is_true = match shown.run_state.as_str() {
        "running" => {
            !is_before(call.confirmed, since) && later.iter().all(|next| next.granted >= since)
        }
        "interrupted" => call.held_until < at && call.confirmed.is_none(),
        state => is_before(call.worked, at) && state == if call.is_ok { "ok" } else { "failed" },
    };
    // A runner that never received the answer to its begin does not know its attempt.
    is_true && call.may_begin() && (call.started.is_none() || call.attempt == shown.attempt)
}

/// Returns the word for a job whose other fields are true.
fn state(shown: &ReportedJob, now_s: u64) -> &'static str {
    match &shown.failure {
        _ if shown.late_s.is_some_and(|late_s| now_s > late_s) => "overdue",
        _ if shown.run_state.as_str() == "running" => "running",
        Some(failure) if failure.is_interrupted => "interrupted",
        Some(_) => "failed",
        None => "ok",
    }
}
