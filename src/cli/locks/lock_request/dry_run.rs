//! Asks the leader whether it would refuse an acquire, without locking anything.
//!
//! The question is a renewal under a name that holds nothing. The leader checks the right
//! `acquire`, the prefixes and the maximum hold before it finds that there is nothing to renew.
//! A release under that name then shows the right `release` in the same way.
//!
//! Limits: only an acquire shows a missing right `urgent`, and a limit that is reached.

use client::Error;
use wire::Limit;

use super::{CONNECT_TIMEOUT, LockRequest, WaitStyle};
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_AUTH, EXIT_LOCK_LOST};

impl LockRequest<'_> {
    /// Returns the error that a real call would, if it is not about other holders.
    pub(in crate::cli::locks) async fn dry_run(&self) -> Result<(), CliError> {
        self.check_wait()?;
        match self.ask_leader().await {
            Err(Error::Unsupported) if self.works_at_level_1() => Ok(()),
            Err(error) => Err(self.style.name_run(self.refused(&error.into()).await)),
            Ok(true) => Ok(()),
            Ok(false) => Err(self.style.name_run(self.cannot_release())),
        }
    }

    /// Returns the refusal of an acquire, or else true if this identity may also release.
    async fn ask_leader(&self) -> Result<bool, Error> {
        self.client.wait_ready(CONNECT_TIMEOUT).await?;
        let nobody = format!("ticketing-dry-run-{}", std::process::id());
        let lease = Some(self.flags.lease());
        for key in self.keys {
            match self.client.renew_sticky(key, &nobody, lease).await {
                Ok(_) | Err(Error::LockLost) => {}
                Err(error) => return Err(error),
            }
        }
        // An identity has the same rights for all of its keys.
        let released = self.client.release_sticky(&self.keys[0], &nobody, None);
        match released.await {
            Err(Error::Forbidden) => Ok(false),
            released => released.map(|_| true),
        }
    }

    fn cannot_release(&self) -> CliError {
        let (code, result) = match self.style {
            WaitStyle::Interactive => (EXIT_LOCK_LOST, "each call would report its lock as lost"),
            WaitStyle::Scheduled { .. } => (EXIT_AUTH, "each skip would block the job for a lease"),
        };
        let message = format!("this identity lacks the right `release`, so {result}");
        CliError::new(code, message)
    }

    fn works_at_level_1(&self) -> bool {
        self.is_renewal_optional && self.flags.limit() == Limit::EXCLUSIVE && !self.flags.urgent
    }
}
