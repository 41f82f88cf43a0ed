//! Asks the leader whether it would refuse an acquire, without locking anything.
//!
//! The question is a renewal under a name that holds nothing. The leader checks the right
//! `acquire`, the prefixes and the maximum hold before it finds that there is nothing to renew.
//!
//! Limits: only an acquire shows a missing right `urgent`, and a limit that is reached.

use client::Error;
use wire::Limit;

use super::{CONNECT_TIMEOUT, LockRequest, Renewal};
use crate::cli::error::CliError;

impl LockRequest<'_> {
    /// Returns the error that [`Self::acquire`] would, if it is not about other holders.
    pub(in crate::cli::locks) async fn dry_run(&self) -> Result<(), CliError> {
        self.check_wait()?;
        match self.ask_leader().await {
            Err(Error::Unsupported) if self.works_at_level_1() => Ok(()),
            Err(error) => Err(self.style.name_run(self.refused(&error.into()).await)),
            Ok(()) => Ok(()),
        }
    }

    async fn ask_leader(&self) -> Result<(), Error> {
        self.client.wait_ready(CONNECT_TIMEOUT).await?;
        let nobody = format!("ticketing-dry-run-{}", std::process::id());
        let lease = Some(self.flags.lease());
        for key in self.keys {
            match self.client.renew_sticky(key, &nobody, lease).await {
                Ok(_) | Err(Error::LockLost) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn works_at_level_1(&self) -> bool {
        (self.renewal == Renewal::Never || self.is_renewal_optional)
            && self.flags.limit() == Limit::EXCLUSIVE
            && !self.flags.urgent
    }
}
