//! The metrics of the files with secrets and certificates.

use super::page::Page;
use crate::reload::ReloadStatus;

pub(super) fn add(page: &mut Page, files: &ReloadStatus) {
    page.gauge(
        "ticketing_reloads_refused",
        "Secrets and certificates whose present files were refused, so that older ones are in use.",
        files.refused,
    );
}
