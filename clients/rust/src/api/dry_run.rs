//! Asks the leader whether it would refuse a run, for `ticketing once --dry-run`.
//!
//! The request is a run's first step, its *begin*, under token 0, which is never granted. The
//! leader checks its attributes, rights and quotas as usual. The lock table then finds no runner,
//! and changes nothing.

use tokio::time::Instant;
use wire::{CLAIM_BYTES, Claim, Envelope, Key, Owner, Request, Run, RunStep, Token};

use crate::api::run::begin_attributes;
use crate::api::sticky::send_and_warn;
use crate::call::request::RELEASE_TIMEOUT;
use crate::{Client, Error, Once};

impl Client {
    /// Returns the error with which a run with an id would be refused, and records nothing. For the
    /// command line, and no part of the public API.
    #[doc(hidden)]
    pub async fn check_run(&self, key: Key, once: Once) -> Result<(), Error> {
        let run = once.check(key.clone())?;
        let request = Request::Run(Box::new(Run {
            step: (run.max_attempts).map_or(RunStep::Begin, |_| RunStep::BeginAtMostOnce),
            remember: run.remember,
            owner: Owner::default(),
            token: Token::new(0),
            claim: Claim::new([1; CLAIM_BYTES]).expect("it is not zero"),
            key: run.key.clone(),
            label: run.runner.clone(),
        }));
        let request = Envelope::new(request, begin_attributes(&run));
        let (deadline, permit) = (
            Instant::now() + RELEASE_TIMEOUT,
            self.0.limits.admit_renewal()?,
        );
        send_and_warn(&self.0, key, request, deadline, permit).await?;
        Ok(())
    }
}
