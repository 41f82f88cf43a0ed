//! The log lines of [`crate::Client::once`], so that no job is missed or repeated unnoticed.

use std::convert::Infallible;
use std::future::pending;
use std::sync::PoisonError;
use std::time::Duration;

use wire::{Label, RunKey};

use crate::connection::dispatcher::Dispatcher;
use crate::{Once, logging};

/// The time without a leader after which a run warns. A failover is far shorter, and needs no
/// attention.
const NO_LEADER_WARNING_AFTER: Duration = Duration::from_secs(30);

/// The number of runs whose warnings a client does not repeat.
const WARNED_RUNS_MAX: usize = 64;

/// Warns of a run that began and has no confirmed record. It does so when it is dropped, which also
/// covers a panic and a cancelled call.
pub(crate) struct UnrecordedWarning {
    /// `None` once the warning is disarmed.
    key: Option<RunKey>,
    at_most_once: bool,
    max_attempts: Option<u16>,
}

impl UnrecordedWarning {
    pub(super) fn new(key: RunKey, once: &Once) -> Self {
        Self {
            key: Some(key),
            at_most_once: once.at_most_once,
            max_attempts: once.max_attempts,
        }
    }

    pub(super) fn key(&self) -> &RunKey {
        self.key.as_ref().expect("only `disarm` takes it")
    }

    /// Drops the warning without logging it, because the record is confirmed.
    pub(super) fn disarm(mut self) {
        self.key = None;
    }
}

impl Drop for UnrecordedWarning {
    fn drop(&mut self) {
        let Some(key) = &self.key else { return };
        if self.at_most_once {
            return left_as_started(key);
        }
        if let Some(max_attempts) = self.max_attempts {
            let record = key.record();
            logging::warn!(%record, max_attempts, "a run has used an attempt without success");
            return;
        }
        logging::warn!(record = %key.record(), "a run ended without a record, and may be repeated");
    }
}

/// Warns that a run's record shows only its start. Other callers then skip the run, unless its
/// limit allows another attempt.
fn left_as_started(key: &RunKey) {
    let (record, hint) = (key.record(), forget_hint(key));
    logging::warn!(%record, "a run ended, and stays recorded as started; {hint}");
}

/// Logs a run that was skipped because of its record: as a warning, unless it had succeeded.
pub(super) fn skipped(key: &RunKey, label: &Label) {
    let (record, label, hint) = (key.record(), label.as_str(), forget_hint(key));
    if label.ends_with(" ok") {
        logging::info!(%record, label, "skipped a run that is done; {hint}");
    } else {
        logging::warn!(%record, label, "skipped a run that did not succeed; {hint}");
    }
}

/// Logs the server's warning, unless this client has logged one about the same run.
pub(super) fn warning(dispatcher: &Dispatcher, key: &RunKey, warning: Option<String>) {
    let Some(warning) = warning else { return };
    let mut warned = dispatcher
        .warned_runs
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    if !warned.contains(key.record()) {
        warned.truncate(WARNED_RUNS_MAX - 1);
        warned.push_front(key.record().clone());
        logging::warn!(record = %key.record(), warning, "a run is probably not what was meant");
    }
}

/// Warns of a call that waited for too long to do the work. `wrote_record` is true if its begin has
/// recorded a start all the same.
pub(super) fn too_late(key: &RunKey, remember: Duration, wrote_record: bool) {
    logging::warn!(
        record = %key.record(),
        "a run was not started: the call waited for longer than `remember` ({remember:?}), \
         so the record of another runner may have expired"
    );
    if wrote_record {
        left_as_started(key);
    }
}

/// Warns once if the client has no leader for [`NO_LEADER_WARNING_AFTER`]. It never returns, so
/// callers run it beside their own wait, in a `select!`.
pub(super) async fn warn_without_leader(dispatcher: &Dispatcher, key: &RunKey) -> Infallible {
    let reason = dispatcher.leaderless_for(NO_LEADER_WARNING_AFTER).await;
    let last_error = dispatcher.settings.dialer.last_error().clone();
    logging::warn!(
        record = %key.record(),
        last_error,
        "a run has had no leader for {NO_LEADER_WARNING_AFTER:?}, and keeps waiting: {reason}"
    );
    pending().await
}

/// Returns the advice on how to remove the run's record.
fn forget_hint(key: &RunKey) -> String {
    let [id, job] = [key.id(), key.job().as_str()].map(shell_word);
    format!("`ticketing once --forget --id {id} {job}` lets it run again")
}

/// Quotes a word if necessary, because an operator will paste the hint into a shell.
fn shell_word(text: &str) -> String {
    if text
        .chars()
        .all(|letter| letter.is_alphanumeric() || "-_./:".contains(letter))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
