//! The metrics of jobs. Handles:
//!
//! - *A stale node that raises or clears an alert.* Only the serving leader reports them.
//! - *A scrape without a token, which may see no key.* Jobs that are not named are summed up under
//!   the empty key, so the alerts still fire, and each job counts in exactly one series.
//! - *A key that would steer a terminal.* A label is the exact key, so that a rule can match it,
//!   and the format has no escape for control characters. So such a job is not named either.

use engine::lock_table::JobState::{Failed, Interrupted, Ok, Overdue, Running};

use super::page::Page;
use crate::admin::job_rows::ListedJob;
use crate::escape;

/// Returns the text that follows the other metrics.
pub(in crate::admin) fn page(jobs: &[ListedJob], is_visible: impl Fn(&str) -> bool) -> String {
    let mut page = Page::default();
    let count = |state| jobs.iter().filter(|job| job.state == state).count();
    let states = [Ok, Failed, Running, Interrupted, Overdue].map(|state| state.as_str());
    let counts = states.map(|state| (state, count(state)));
    page.labelled_gauge("ticketing_jobs", "Jobs, by state.", "state", counts);

    let is_named = |job: &&ListedJob| {
        job.due_unix_ms.is_some() && is_visible(&job.key) && escape::inline(&job.key) == job.key
    };
    let (named, unnamed): (Vec<_>, Vec<_>) = jobs.iter().partition(is_named);
    let named = || named.iter().map(|job| (job.key.as_str(), job));

    let mut flag = |name, help, is_set: fn(&ListedJob) -> bool| {
        let others = unnamed.iter().filter(|job| is_set(job)).count();
        let values = named().map(|(key, job)| (key, usize::from(is_set(job))));
        page.labelled_gauge(name, help, "key", values.chain([("", others)]));
    };
    flag(
        "ticketing_job_failed",
        "1 from a failed or interrupted run until a success. The empty key counts unnamed jobs.",
        |job| job.failing,
    );
    flag(
        "ticketing_job_overdue",
        "1 if the next run has not begun in time. The empty key counts unnamed jobs.",
        ListedJob::is_overdue,
    );
    let running = named().map(|(key, job)| (key, running_seconds(job)));
    let longest = unnamed.iter().map(|job| running_seconds(job)).max();
    page.labelled_gauge(
        "ticketing_job_running_seconds",
        "The time since the current run began, or 0. The empty key has the longest unnamed job.",
        "key",
        running.chain([("", longest.unwrap_or(0))]),
    );
    let mut time = |name, help, unix_ms: fn(&ListedJob) -> Option<u64>| {
        let values = named().filter_map(|(key, job)| Some((key, unix_ms(job)? / 1000)));
        page.labelled_gauge(name, help, "key", values);
    };
    time(
        "ticketing_job_last_success_timestamp_seconds",
        "The end of a scheduled job's last successful run.",
        |job| job.last_success.as_ref()?.unix_ms,
    );
    time(
        "ticketing_job_due_timestamp_seconds",
        "The time at which a scheduled job's next run is due, without the grace.",
        |job| job.due_unix_ms,
    );
    page.text()
}

/// Goes by the state of the run, because a job that hangs for long is `overdue`.
fn running_seconds(job: &ListedJob) -> u64 {
    let is_running = job.run.state == Running.as_str();
    job.run.duration_ms.filter(|_| is_running).unwrap_or(0) / 1000
}
