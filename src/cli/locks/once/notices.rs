//! The messages of `once` about a run that it sleeps for, skips or leaves unfinished.

use std::time::Duration;

use client::RunOutcome;

use crate::cli::error::CliError;
use crate::cli::output::{is_watched, shell_word};

/// Explains the sleep of an early call, if a person is watching.
pub(super) fn early(record: &str, early: Duration, is_quiet: bool) {
    if is_watched() && !is_quiet {
        let seconds = early.as_secs_f64().ceil();
        complain!("waiting {seconds} s until {record:?} is due");
    }
}

/// Reports the skip of a successful run, if a person is watching. cron would mail every line.
pub(super) fn skipped_success(key: &str, id: &str, label: &str, is_quiet: bool) {
    if is_watched() && !is_quiet {
        complain!("{}", skipped(key, id, label));
    }
}

/// Returns the error of a caller that skips a failed or unfinished run.
pub(super) fn skipped_failure(key: &str, id: &str, label: &str) -> CliError {
    CliError::failure(skipped(key, id, label))
}

fn skipped(key: &str, id: &str, label: &str) -> String {
    let (record, advice) = (format!("{key}@{id}"), how_to_repeat(key, id));
    format!("skipped {record:?}, which is recorded as {label:?}. {advice}")
}

/// Reports a run whose command did not end by itself. With `--at-most-once` it has a record.
pub(super) fn unfinished(key: &str, id: &str, recorded: Option<RunOutcome>) {
    let record = format!("{key}@{id}");
    if let Some(state) = recorded {
        let advice = how_to_repeat(key, id);
        complain!("{record:?} stays recorded as {state}. {advice}");
    } else {
        complain!("{record:?} was not recorded, so the next caller may repeat it");
    }
}

/// Returns the error of a run that has failed although its command exited 0.
pub(super) fn counts_as_failed(record: &str) -> CliError {
    CliError::failure(format!(
        "{record:?} counts as failed, and no other host repeats it"
    ))
}

/// Reports an attempt under `--max-attempts` that did not succeed.
pub(super) fn attempt_used(key: &str, id: &str, attempt: u32, max: u16) {
    let record = format!("{key}@{id}");
    let sequel = if attempt < max.into() {
        "The next caller may repeat it".to_owned()
    } else {
        how_to_repeat(key, id)
    };
    complain!("attempt {attempt} of {max} at {record:?} did not succeed. {sequel}");
}

fn how_to_repeat(key: &str, id: &str) -> String {
    // Neither may be taken for a flag.
    let before_id = if id.starts_with('-') { "=" } else { " " };
    let before_key = if key.starts_with('-') { " -- " } else { " " };
    let (key, id) = (shell_word(key), shell_word(id));
    format!("To run it again, first: ticketing once --forget --id{before_id}{id}{before_key}{key}")
}
