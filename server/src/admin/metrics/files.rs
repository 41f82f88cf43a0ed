//! The metrics of the files with secrets and certificates.

use std::time::SystemTime;

use super::page::Page;
use crate::reload::ReloadStatus;

pub(super) fn add(page: &mut Page, files: &ReloadStatus) {
    page.gauge(
        "ticketing_reloads_refused",
        "Secrets and certificates whose present files were refused, so that older ones are in use.",
        files.refused,
    );
    let seconds_until = |end: SystemTime| match end.duration_since(SystemTime::now()) {
        Ok(left) => left.as_secs_f64(),
        Err(past) => -past.duration().as_secs_f64(),
    };
    let ends = files.certificates.iter().filter_map(|file| {
        let first = file.watched(SystemTime::now()).map(|one| one.end).min()?;
        Some((file.flag, seconds_until(first)))
    });
    page.labelled_gauge(
        "ticketing_certificate_remaining_seconds",
        "Time until the first of the certificates in use ends, by the flag that names their file.",
        "file",
        ends,
    );
}
