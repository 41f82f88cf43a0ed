//! The message and the exit code of an acquire that has failed.

use client::{AcquireError, Error};

use super::LockRequest;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_NOT_ACQUIRED, error_code};
use crate::cli::locks::holder;

impl LockRequest<'_> {
    pub(super) async fn refused(&self, failed: &AcquireError) -> CliError {
        let error = &failed.error;
        let code = error_code(error);
        let is_conflict = matches!(error, Error::Timeout);
        let exit_code = self
            .flags
            .conflict_exit_code()
            .filter(|_| is_conflict)
            .unwrap_or(code);
        if let Some(key) = self.held_by_parent.filter(|_| is_conflict) {
            let message = format!(
                "the lock {key:?} is held by the `ticketing lock` that runs this command: locks \
                 are not reentrant, so it would wait for itself"
            );
            return CliError::new(exit_code, message);
        }
        if is_conflict && self.flags.is_quiet() {
            return CliError::silent(exit_code);
        }
        let reason = diagnose(self.connect, self.client, error).await;
        let cause = match (error, failed.busy_cause) {
            (Error::Timeout, _) => {
                let (keys, permits) = (self.keys, self.flags.permits);
                let held =
                    holder::explain_refusal(self.connect, self.client, keys, &self.label, permits)
                        .await;
                format!(", and others held it{held}")
            }
            (Error::Busy, Some(cause)) => format!(": {cause}"),
            (Error::Busy, None) => ", or this identity may not have it".to_owned(),
            (Error::Forbidden, _) if self.flags.urgent => {
                "; --urgent needs the right `urgent`".to_owned()
            }
            (Error::Unsupported, _) if self.flags.urgent => ", or leave out --urgent".to_owned(),
            (Error::InsufficientLease { .. }, _)
                if self.max_hold.is_some() && self.keys.len() > 1 =>
            {
                ": --max-hold includes the wait for the later keys".to_owned()
            }
            _ => String::new(),
        };
        if code == EXIT_NOT_ACQUIRED
            || matches!(
                error,
                Error::Forbidden | Error::HeldByName | Error::Unsupported
            )
        {
            let verb = if self.keys.len() > 1 { "were" } else { "was" };
            let subject = self.subject();
            CliError::new(
                exit_code,
                format!("{subject} {verb} not acquired: {reason}{cause}"),
            )
        } else if matches!(error, Error::Indeterminate)
            && self.flags.retries()
            && failed.obstacle.is_none()
        {
            // A lost connection would have been retried, so it is the wait that has ended.
            let message = format!(
                "{reason}: the wait for {} ended without a reply from a leader. The cluster has \
                 stalled or lost its quorum, or this host is overloaded or cut off from it",
                self.subject()
            );
            CliError::new(exit_code, message)
        } else {
            CliError::new(exit_code, reason)
        }
    }
}
