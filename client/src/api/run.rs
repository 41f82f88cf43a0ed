//! Running a job once: acquire its key, begin, work, and finish.
//!
//! Handles: a runner that has lost the key and records its run over its successor's. The server
//! checks the runner's grant in each step. A finish writes the record and releases the key in one
//! step, so the next caller cannot come between the two.

use std::fmt::Display;

use tokio::time::Instant;
use wire::level3::{Label, Level, Reply, Request, Run, RunStep};
use wire::{Key, Owner};

use crate::api::acquire::{check_key, invalid};
use crate::api::once::label;
use crate::api::sticky::ask;
use crate::api::ticket::CheckedRun;
use crate::call::request::RELEASE_TIMEOUT;
use crate::{Client, Error, Once, OnceOutcome, Ticket};

impl Client {
    /// Does `work` unless this run of the job `key` has a record. Of several callers one works,
    /// under the renewed lock `key`. The others wait, and skip the work or take over.
    ///
    /// Work that returns is recorded, even with an error unless [`Once::retry_failed`] is set. Work
    /// that panics, is dropped, or is cancelled because the lock is lost, is not. So a crash before
    /// the record is written repeats the work; see [`Once::at_most_once`] for the other choice.
    ///
    /// # Errors
    ///
    /// - The work's own.
    /// - Before the work: those of [`Acquire`](crate::Acquire) and [`Ticket::begin_run`].
    ///   [`Error::Timeout`] means that another runner held the key for the whole wait.
    /// - [`Error::LeaseOver`]: the work was cancelled.
    /// - [`Error::NotRecorded`]: the work ended and may run again. Its result is dropped.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let migrate = async |ticket: &Ticket| Ok::<_, Error>(ticket.token());
    /// if let OnceOutcome::Skipped(by) = client.once("migrate", Once::id("v2"), migrate).await? {
    ///     println!("done before: {by}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn once<T, E: From<Error>>(
        &self,
        key: impl TryInto<Key, Error: Display>,
        once: Once,
        work: impl AsyncFnOnce(&Ticket) -> Result<T, E>,
    ) -> Result<OnceOutcome<T>, E> {
        let retry_failed = once.retry_failed;
        let ticket = match self.begin_once(check_key(key), once).await? {
            OnceOutcome::Ran(ticket) => ticket,
            OnceOutcome::Skipped(record) => return Ok(OnceOutcome::Skipped(record)),
        };
        let done = tokio::select! {
            biased;
            () = ticket.lease_over() => return Err(Error::LeaseOver.into()),
            done = work(&ticket) => done,
        };
        ticket.end_once(done.is_ok(), retry_failed).await?;
        done.map(OnceOutcome::Ran)
    }

    /// Acquires the job's key and begins the run. Returns the ticket if the caller is to work.
    pub(crate) async fn begin_once(
        &self,
        key: Result<Key, String>,
        once: Once,
    ) -> Result<OnceOutcome<Ticket>, Error> {
        // The period is the one of this moment, however long the wait takes.
        let run = once.check(key.map_err(invalid)?)?;
        let mut acquire = self.lock(run.key.job(), once.lease / 3).lease(once.lease);
        acquire.request.level = Level::Three;
        let acquire = acquire.label(run.runner.as_str()).wait(once.wait);
        let mut ticket = acquire.renew().retry().await_answer().await?;
        let Some(record) = ticket.begin(run, once.at_most_once).await? else {
            return Ok(OnceOutcome::Ran(ticket));
        };
        // If the release fails, the lease ends the grant.
        let _ = ticket.release().await;
        Ok(OnceOutcome::Skipped(record))
    }
}

impl Ticket {
    /// Begins a run of the job whose key this ticket holds exclusively: the first half of
    /// [`Client::once`], for a caller that supervises the work itself. Returns the label of the
    /// run's record, or `None` if the caller is to do the work. It is tried until the lease ends.
    ///
    /// Fix a period with [`Once::at`] before waiting for the lock. The wait, the lease and
    /// `retry_failed` of `once` are the caller's to apply.
    ///
    /// # Errors
    ///
    /// Those of [`Once::record_key`] and [`renew`](Self::renew), [`Error::StickyLimit`], and
    /// [`Error::Busy`]: the identity has no room for another key, or `key@id` is held as a lock.
    pub async fn begin_run(&mut self, once: Once) -> Result<Option<Label>, Error> {
        let run = once.check(self.key().clone())?;
        self.begin(run, once.at_most_once).await
    }

    /// Records the run that has [begun](Self::begin_run) and releases the lock, in one step. The
    /// `outcome` ends the record's label: `ok`, `failed`, `exit N` or `signal N`. It is tried until
    /// the lease ends. To leave a run unrecorded, [`release`](Self::release) the ticket instead.
    ///
    /// # Errors
    ///
    /// [`Error::NotRecorded`]. The lock is released in the background.
    pub async fn finish_run(mut self, outcome: &str) -> Result<(), Error> {
        // The finish ends the grant, which the renewals would report as a loss.
        self.retire();
        let finished = match &self.run {
            Some(run) => self.step(run, RunStep::Finish, outcome).await,
            None => Err(invalid("no run has begun under this ticket")),
        };
        finished.map_err(|error| Error::NotRecorded(Box::new(error)))?;
        self.grant.disarm();
        Ok(())
    }

    /// Ends the run of work that has returned.
    pub(crate) async fn end_once(self, is_ok: bool, retry_failed: bool) -> Result<(), Error> {
        if is_ok || !retry_failed {
            return self.finish_run(if is_ok { "ok" } else { "failed" }).await;
        }
        // If the release fails, the lease ends the grant.
        let _ = self.release().await;
        Ok(())
    }

    async fn begin(&mut self, run: CheckedRun, at_most_once: bool) -> Result<Option<Label>, Error> {
        let step = match at_most_once {
            true => RunStep::BeginAtMostOnce,
            false => RunStep::Begin,
        };
        let record = self.step(&run, step, "started").await?;
        self.run = record.is_none().then(|| Box::new(run));
        Ok(record)
    }

    /// Sends one step, and returns the label if there is a record.
    async fn step(
        &self,
        run: &CheckedRun,
        step: RunStep,
        outcome: &str,
    ) -> Result<Option<Label>, Error> {
        if self.is_lost() {
            return Err(Error::LockLost);
        }
        let request = Request::Run(Box::new(Run {
            step,
            remember: run.remember,
            owner: Owner::default(),
            token: self.token(),
            claim: self.claim().ok_or(Error::Unsupported)?,
            key: run.key.clone(),
            label: label(run.runner.as_str(), &format!(" {outcome}"))?,
        }));
        let deadline = Instant::now() + self.remaining().max(RELEASE_TIMEOUT);
        match ask(&self.dispatcher, self.key().clone(), request, deadline)
            .await?
            .reply
        {
            Reply::Run {
                recorded, label, ..
            } => Ok(recorded.then_some(label)),
            _ => Err(Error::LockLost),
        }
    }
}
