//! Running a job once: acquire its key, begin, work, and finish. A *run* is one occurrence of a
//! job, such as tonight's backup, and its *record* on the server makes other callers skip it. The
//! *runner* is the caller that holds the job's key. It sends two *steps*: the *begin* asks whether
//! the run has a record, and the *finish* writes one. With a limit on attempts, the begin already
//! writes the record.
//!
//! Handles: a runner that has lost the key and records its run over its successor's. The server
//! checks the runner's grant in each step. A finish writes the record and releases the key in one
//! step, so the next caller cannot come between the two.
//!
//! Handles: a caller that waits for so long that the record of its run has expired. Once `remember`
//! has passed, a missing record proves nothing, so the call fails without doing the work.
//!
//! Handles: work that ends during an outage, and would be repeated. Its finish is resent for at
//! least ten minutes, however little is left of the lease. That is safe, because the cluster
//! refuses a finish whose grant has ended. Work that ended after the lock was lost sends no finish.
//! The finish runs in a task of its own, so it survives the cancellation of its call for
//! [`FINISH_GRACE`].
//!
//! Handles: work that fails because a shutdown has closed its client, and that a standby would then
//! skip as done. Such a run sends no finish, and its key is released. It has a record only if a
//! begin wrote one.
//!
//! Handles: work that would begin before its tick or period, and so read yesterday's date. An early
//! call sleeps, and continues as if it had been made on time.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, SystemTime};

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use wire::{
    Attributes, Envelope, Key, Label, Owner, Reply, Request, Run, RunOutcome, RunStep, TIME_MAX,
    name,
};

use crate::api::acquire::{check_key, invalid};
use crate::api::once::{FINISH_TIMEOUT_MIN, label, unix_seconds};
use crate::api::run_log::{self, UnrecordedWarning};
use crate::api::sticky::send_and_warn;
use crate::api::ticket::CheckedRun;
use crate::call::carrier::Carrier as _;
use crate::call::request::{RELEASE_TIMEOUT, StickyAnswer};
use crate::clock::{LONG_TIME, sleep_until};
use crate::connection::dispatcher::Dispatcher;
use crate::connection::lifecycle::ClientPhase;
use crate::lease::held::LossPolicy;
use crate::{Client, Error, Once, OnceOutcome, ReleaseOutcome, Ticket};

/// How long a finish is still sent after its call was cancelled. It outlasts a failover.
const FINISH_GRACE: Duration = Duration::from_secs(5);

/// The reply to a begin. For the command line, and no part of the public API.
#[doc(hidden)]
#[derive(Debug)]
pub struct Begun {
    /// The next step of the caller.
    pub decision: RunDecision,
    /// Why the call is probably not what its owner meant.
    pub warning: Option<String>,
}

/// See [`Begun`].
#[doc(hidden)]
#[derive(Debug)]
pub enum RunDecision {
    /// The caller is to do the work.
    Work,
    /// The run has a record with this label.
    Skip {
        /// The record's label.
        label: Label,
        /// True if the caller was too late to ask for a further attempt.
        is_peek: bool,
    },
    /// The call has waited for longer than a record lasts, so a missing one proves nothing.
    TooLate {
        /// True if that time ended during a begin that wrote the record.
        wrote_record: bool,
    },
}

impl Client {
    /// Does `work` unless this run of the job `key` has a record. [`Once`] names the run.
    ///
    /// Suppose that three replicas call `once` for tonight's report. One of them gets the lock
    /// `key`, which renews, and does the work. The other two wait. When the work returns, the
    /// cluster records the run, and both return [`OnceOutcome::Skipped`]. If the runner crashes
    /// instead, one of them takes over when its lease has expired, and starts the work again. See
    /// [`Once::at_most_once`] if the work must never start twice.
    ///
    /// | the work | the call | the run |
    /// |---|---|---|
    /// | returns `Ok` | returns [`OnceOutcome::Ran`] | is recorded as ok |
    /// | returns an error | returns that error | is recorded as failed, and others skip it, unless [`Once::retry_failed`] is set |
    /// | loses its lock | drops the work at once, and fails with [`Error::LeaseOver`] | is left to the next caller |
    /// | panics, or the call is dropped | has no result | is left to the next caller |
    ///
    /// A late call belongs to the latest tick or period. So a service can call its job at each
    /// start: the call catches up if that run has no record, and is otherwise skipped without a
    /// warning.
    ///
    /// If the work ends during an outage, the call keeps sending the record; see [`Once::wait`].
    ///
    /// # Shutting down
    ///
    /// To cancel a run, drop this future, for example with a `select!` on your shutdown signal.
    /// **Do not let the work itself watch that signal and return `Ok` early,** because the run is
    /// then recorded as done. If the work has already ended when the future is dropped, its record
    /// is sent for another 5 s, so await [`close`](Self::close) before the program exits.
    ///
    /// Closing the client does not stop a run that has begun. If its work then succeeds, the run is
    /// recorded. If its work fails, perhaps because of the close, the run is left to the next
    /// caller.
    ///
    /// What [`Acquire::run`](crate::Acquire::run) says about threads and closures applies here too.
    ///
    /// # Errors
    ///
    /// - The work's own.
    /// - Before the work: those of [`Acquire`](crate::Acquire) and [`Ticket::begin_run`].
    ///   [`Error::Timeout`] means that another runner held the key for the whole wait, or that
    ///   the call found no record after waiting for [`Once::remember`], so one may have expired.
    /// - [`Error::LeaseOver`]: the work was cancelled.
    /// - [`Error::NotRecorded`]: the work ended and may run again. Its result is dropped.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let announce = async |ticket: &Ticket| Ok::<_, Error>(ticket.token());
    /// let once = Once::id("v2").remember(Duration::from_secs(30 * 86_400)).retry_failed();
    /// if let OnceOutcome::Skipped(by) = client.once("announce", once, announce).await? {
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
        let (ticket, warning) = match self.begin_once(check_key(key), once).await? {
            OnceOutcome::Ran(begun) => begun,
            OnceOutcome::Skipped(record) => return Ok(OnceOutcome::Skipped(record)),
        };
        let done = {
            let mut work = pin!(work(&ticket));
            // After a stall the lease may be *in doubt*: so little is left that it counts as lost
            // unless a renewal succeeds soon. The work is not polled until that is decided. The
            // renewal wakes `lost`, and so this whole future.
            let step = poll_fn(|context| match ticket.held.is_in_doubt() {
                true => Poll::Pending,
                false => work.as_mut().poll(context),
            });
            tokio::select! {
                biased;
                _ = ticket.held.lost(self.0.runtime()) => return Err(Error::LeaseOver.into()),
                done = step => done,
            }
        };
        ticket.end_once(done.is_ok(), retry_failed, warning).await?;
        done.map(OnceOutcome::Ran)
    }

    /// Acquires the job's key and begins the run. Returns the ticket if the caller is to work.
    pub(crate) async fn begin_once(
        &self,
        key: Result<Key, String>,
        once: Once,
    ) -> Result<OnceOutcome<(Ticket, UnrecordedWarning)>, Error> {
        let clock = self.0.settings.clock;
        let (began, called) = (clock.now(), Instant::now());
        let job = key.map_err(invalid)?;
        // The tick or period is the one of this moment, however long the wait takes.
        let wait = once.wait;
        let once = once.resolve_schedule(&self.0, &job, wait).await?;
        let run = once.check(job)?;
        let key = run.key.clone();
        let remember = Duration::from_secs(run.remember.seconds().expect("it is finite").into());
        // A record may have expired once the call has waited for `remember`. The sleep of an early
        // call does not count.
        let early = run.not_before.unwrap_or(called) - called;
        let is_too_late = || clock.now().since(began) >= early + remember;
        sleep_if_early(&self.0, &run).await?;
        let mut ticket = self.acquire_job(&run, &once).await?;
        let begun = ticket.begin_in_time(run, is_too_late).await?;
        run_log::warning(&self.0, &key, begun.warning);
        let ended = match begun.decision {
            RunDecision::Skip { label, .. } => {
                run_log::skipped(&key, &label);
                Ok(OnceOutcome::Skipped(label))
            }
            RunDecision::TooLate { wrote_record } => {
                run_log::too_late(&key, remember, wrote_record);
                Err(Error::Timeout)
            }
            RunDecision::Work => {
                let warning = UnrecordedWarning::new(key, &once);
                // Blocking work cannot be cancelled, so it must not start after a loss.
                if ticket.held.loss().is_some() {
                    return Err(Error::LeaseOver);
                }
                return Ok(OnceOutcome::Ran((ticket, warning)));
            }
        };
        // If the release fails, the lease ends the grant.
        let _ = ticket.release().await;
        ended
    }

    /// Waits for the job's key, with retries and renewal. Warns if there is no leader for long.
    async fn acquire_job(&self, run: &CheckedRun, once: &Once) -> Result<Ticket, Error> {
        let mut acquire = self.lock(run.key.job(), once.budget()).lease(once.lease);
        if let Some(max_hold) = once.max_hold {
            acquire = acquire.max_hold(max_hold);
        }
        let request = &mut acquire.request;
        request.is_run = true;
        // Without a stated budget, a stall alone must not lose the lock: see `lease::held`.
        match once.work_budget {
            Some(_) => request.keeps_budget = true,
            None => request.loss_policy = Some(LossPolicy::DefaultNotice(once.budget())),
        }
        let wait = once.wait.unwrap_or(LONG_TIME);
        let acquire = acquire.label(run.runner.as_str()).wait(wait);
        tokio::select! {
            biased;
            ticket = acquire.renew().retry().await_answer() => ticket,
            never = run_log::warn_without_leader(&self.0, &run.key) => match never {},
        }
    }
}

impl Ticket {
    /// Begins a run of the job whose key this ticket holds exclusively: the first half of
    /// [`Client::once`], for a caller that supervises the work itself. Returns the label of the
    /// run's record, or `None` if the caller is to do the work. It is tried until the lease ends.
    ///
    /// Fix the run with [`Once::at`] before waiting for the lock. Otherwise a call that is early
    /// for its tick or period sleeps here, while the lease runs. The options for the lock and
    /// `retry_failed` are the caller's to apply. So is the check that it has not waited for longer
    /// than a record lasts. Neither half logs the outcome of the run.
    ///
    /// # Errors
    ///
    /// Those of [`Once::record_key`] and [`renew`](Self::renew), [`Error::StickyLimit`], and
    /// [`Error::Busy`]: the identity has no room for another key, or `key@id` is held as a lock.
    pub async fn begin_run(&mut self, once: Once) -> Result<Option<Label>, Error> {
        let once = once
            .resolve_schedule(&self.dispatcher, self.key(), Some(self.remaining()))
            .await?;
        let run = once.check(self.key().clone())?;
        sleep_if_early(&self.dispatcher, &run).await?;
        let key = run.key.clone();
        let (record, warning) = self.begin(run).await?;
        run_log::warning(&self.dispatcher, &key, warning);
        Ok(record)
    }

    /// Begins a run with an id, unless the caller is too late. It logs nothing. For the command
    /// line, and no part of the public API.
    #[doc(hidden)]
    pub async fn begin_run_in_time(
        &mut self,
        once: Once,
        is_too_late: impl Fn() -> bool,
    ) -> Result<Begun, Error> {
        let run = once.check(self.key().clone())?;
        self.begin_in_time(run, is_too_late).await
    }

    /// Begins the run, and decides what the caller does next. `is_too_late` returns whether a
    /// record could have expired during the wait. A caller that is already too late only *peeks*:
    /// it asks for the record, and changes nothing.
    async fn begin_in_time(
        &mut self,
        mut run: CheckedRun,
        is_too_late: impl Fn() -> bool,
    ) -> Result<Begun, Error> {
        let is_peek = is_too_late();
        if is_peek {
            run.make_peek();
        }
        let wrote_record = run.max_attempts.is_some();
        let (record, warning) = self.begin(run).await?;
        let decision = match record {
            Some(label) => RunDecision::Skip { label, is_peek },
            None if is_too_late() => RunDecision::TooLate { wrote_record },
            None => RunDecision::Work,
        };
        Ok(Begun { decision, warning })
    }

    /// Records the run that has [begun](Self::begin_run) and releases the lock, in one step. The
    /// `outcome` ends the record's label: `ok`, `failed`, `exit N` or `signal N`. It is resent
    /// until a leader replies: for ten minutes, or for the run's [wait](Once::wait) if that is
    /// longer and the client is open. Drop the future to give up earlier. To leave a run
    /// unrecorded, call [`fail_run`](Self::fail_run), or [`release`](Self::release) the ticket,
    /// which counts as an interruption.
    ///
    /// # Errors
    ///
    /// [`Error::NotRecorded`]. The lock is released in the background.
    pub async fn finish_run(self, outcome: &str) -> Result<(), Error> {
        let attributes = Attributes::default().with(name::OUTCOME, outcome_of(outcome));
        self.record_run(outcome, attributes).await
    }

    /// As [`finish_run`](Self::finish_run), but the job fails with `reason`, whatever the label
    /// says. For the command line, and no part of the public API.
    #[doc(hidden)]
    pub async fn finish_run_as_failed(
        self,
        outcome: &str,
        reason: &'static str,
    ) -> Result<(), Error> {
        let attributes = Attributes::default().with(name::OUTCOME, RunOutcome::Failed);
        self.record_run(outcome, attributes.with(name::REASON, reason))
            .await
    }

    /// Stops the renewals, and sends the finish. Every failure becomes [`Error::NotRecorded`].
    async fn record_run(mut self, outcome: &str, attributes: Attributes) -> Result<(), Error> {
        self.end_work().map_err(not_recorded)?;
        self.send_record(outcome, attributes)
            .await
            .map_err(not_recorded)
    }

    /// Stops the renewals, which would report the finish as a loss. Fails if the loss came first.
    fn end_work(&mut self) -> Result<(), Error> {
        (!self.retire()).then_some(()).ok_or(Error::LockLost)
    }

    /// Sends the finish, which writes the record and releases the lock. Once the client is closing,
    /// it tries for at most another [`FINISH_TIMEOUT_MIN`].
    async fn send_record(mut self, outcome: &str, attributes: Attributes) -> Result<(), Error> {
        let answer = tokio::select! {
            biased;
            answer = self.finish(outcome, attributes) => answer?,
            () = closed_for(&self.dispatcher, FINISH_TIMEOUT_MIN) => {
                return Err(self.dispatcher.limits.closed_error());
            }
        };
        record_label(answer.reply)?;
        // The finish has released the lock.
        self.grant.disarm();
        Ok(())
    }

    /// Reports the run that has [begun](Self::begin_run) as failed, leaves it to the next caller,
    /// and releases the lock. Under [`Once::max_attempts`], `outcome` ends the record's label:
    /// `failed`, `exit N` or `signal N`. It is tried for 5 s, because the run is repeated in any
    /// case.
    ///
    /// # Errors
    ///
    /// Those of [`release`](Self::release).
    pub async fn fail_run(self, outcome: &str) -> Result<ReleaseOutcome, Error> {
        self.fail(outcome, Attributes::default()).await
    }

    /// As [`fail_run`](Self::fail_run), for a command that did not end by itself. For the command
    /// line, and no part of the public API.
    #[doc(hidden)]
    pub async fn fail_run_because(self, reason: &'static str) -> Result<ReleaseOutcome, Error> {
        self.fail("failed", Attributes::default().with(name::REASON, reason))
            .await
    }

    /// Sends a finish that reports a failure, and leaves the run to the next caller. Falls back to
    /// a plain release if the lock was lost and `attributes` give no reason, or if the finish fails
    /// for another reason than an outage.
    async fn fail(
        mut self,
        outcome: &str,
        attributes: Attributes,
    ) -> Result<ReleaseOutcome, Error> {
        // Work that was stopped at its maximum hold counts as lost, and may still report that.
        if self.end_work().is_err() && attributes.get(name::REASON).is_none() {
            return self.release().await;
        }
        let attributes = attributes.with(name::OUTCOME, RunOutcome::Failed);
        let finished = self.finish(outcome, attributes.with(name::RETRY, ""));
        let answer = match finished.await {
            Ok(answer) => answer,
            // A release would wait for a leader again. The drop sends it in the background.
            Err(error @ (Error::Indeterminate | Error::NoLeader | Error::NotConnected)) => {
                return Err(error);
            }
            Err(_) => return self.release().await,
        };
        self.grant.disarm();
        Ok(match answer.reply {
            Reply::Run { .. } => ReleaseOutcome::Released,
            _ if answer.is_repeat => ReleaseOutcome::Over,
            _ => ReleaseOutcome::NotCurrent,
        })
    }

    /// Ends the run after its work has returned. The run is recorded, unless the work failed and
    /// either the client is closing or `retry_failed` is set.
    pub(crate) async fn end_once(
        self,
        is_ok: bool,
        retry_failed: bool,
        warning: UnrecordedWarning,
    ) -> Result<(), Error> {
        // If a release fails, the lease ends the grant.
        match is_ok {
            true => return self.finish_with_grace(RunOutcome::Ok, warning).await,
            false if self.dispatcher.is_closing() => drop(self.release().await),
            false if retry_failed => drop(self.fail_run("failed").await),
            false => return self.finish_with_grace(RunOutcome::Failed, warning).await,
        }
        Ok(())
    }

    /// Records the run, and keeps trying for [`FINISH_GRACE`] after this future is dropped.
    async fn finish_with_grace(
        mut self,
        outcome: RunOutcome,
        warning: UnrecordedWarning,
    ) -> Result<(), Error> {
        // Check for a loss here and not in the task, which may start only after the lost signal.
        self.end_work().map_err(not_recorded)?;
        let timeout = self.run.as_ref().expect("it has begun").finish_timeout;
        let (mut reply, answer) = oneshot::channel();
        let (caller, dispatcher) = (self.dispatcher.clone(), self.dispatcher.clone());
        // Closing waits for this permit, so a program that closes its client before it exits still
        // gives the finish its time.
        let place = dispatcher.limits.admit_background_release();
        caller.runtime().spawn(async move {
            let _place = place;
            let attributes = Attributes::default().with(name::OUTCOME, outcome);
            let grace = async {
                reply.closed().await;
                sleep(FINISH_GRACE).await;
            };
            let recorded = tokio::select! {
                biased;
                recorded = self.send_record(outcome.as_str(), attributes) => recorded,
                () = grace => return,
                never = run_log::warn_without_leader(&dispatcher, warning.key()) => match never {},
            };
            match recorded {
                Ok(()) => warning.disarm(),
                Err(_) => drop(warning),
            }
            let _ = reply.send(recorded);
        });
        let recorded = caller.receive(answer, Instant::now() + timeout).await;
        recorded.map_err(not_recorded)
    }

    /// Sends the begin. Returns the label of the run's record and the server's warning, if there
    /// are any. Without a record the caller is to work, and the job counts as running.
    async fn begin(
        &mut self,
        mut run: CheckedRun,
    ) -> Result<(Option<Label>, Option<String>), Error> {
        if self.held.loss().is_some() {
            return Err(Error::LockLost);
        }
        // A release that is repeated could overtake the finish.
        self.grant.backlog = None;
        let step = match run.max_attempts {
            Some(_) => RunStep::BeginAtMostOnce,
            None => RunStep::Begin,
        };
        let timeout = self.remaining().max(RELEASE_TIMEOUT);
        let begun = self.step(&run, step, "started", begin_attributes(&run), timeout);
        let answer = begun.await?;
        let (record, details) = (record_label(answer.reply)?, answer.attributes);
        run.facts.attempt = details.parse(name::ATTEMPT);
        run.facts.last_success = details.parse(name::LAST_SUCCESS);
        self.run = None;
        if record.is_none() {
            // Set first, so that no renewal is refused once the job counts as running.
            self.held.set_running_job();
            self.running = Some(self.dispatcher.lifecycle.start_job().ok_or(Error::Closed)?);
            self.run = Some(Box::new(run));
        }
        Ok((record, details.parse(name::WARNING)))
    }

    /// Sends the finish of the run that has begun, and returns the server's reply.
    async fn finish(&self, outcome: &str, attributes: Attributes) -> Result<StickyAnswer, Error> {
        let Some(run) = &self.run else {
            return Err(invalid("no run has begun under this ticket"));
        };
        // A text that no label can hold, such as a long error message, must not cost the record.
        let outcome = match label("", &format!(" {outcome}")) {
            Ok(_) => outcome,
            Err(_) => outcome_of(outcome).as_str(),
        };
        // A run that is left to the next caller is repeated in any case, so it gets only 5 s.
        let timeout = match attributes.get(name::RETRY) {
            Some(_) => RELEASE_TIMEOUT,
            None => run.finish_timeout,
        };
        self.step(run, RunStep::Finish, outcome, attributes, timeout)
            .await
    }

    /// Sends one step, whose label ends with `outcome`.
    async fn step(
        &self,
        run: &CheckedRun,
        step: RunStep,
        outcome: &str,
        attributes: Attributes,
        timeout: Duration,
    ) -> Result<StickyAnswer, Error> {
        let request = Request::Run(Box::new(Run {
            step,
            remember: run.remember,
            owner: Owner::default(),
            token: self.token(),
            claim: self.claim().ok_or(Error::Unsupported)?,
            key: run.key.clone(),
            label: label(run.runner.as_str(), &format!(" {outcome}"))?,
        }));
        let deadline = Instant::now() + timeout;
        let request = Envelope::new(request, attributes);
        let permit = match step {
            RunStep::Finish => self.dispatcher.limits.admit_for_job()?,
            _ => self.dispatcher.limits.admit_renewal()?,
        };
        Ok(send_and_warn(
            &self.dispatcher,
            self.key().clone(),
            request,
            deadline,
            permit,
        )
        .await?)
    }
}

/// Returns the outcome of a run whose label ends with `text`: anything but success is a failure.
fn outcome_of(text: &str) -> RunOutcome {
    match RunOutcome::of_label(text) {
        RunOutcome::Ok => RunOutcome::Ok,
        _ => RunOutcome::Failed,
    }
}

fn not_recorded(cause: Error) -> Error {
    Error::NotRecorded(Box::new(cause))
}

/// Waits until the client begins to close, and then for `time`.
async fn closed_for(dispatcher: &Dispatcher, time: Duration) {
    dispatcher.lifecycle.reached(ClientPhase::Closing).await;
    // Without a runtime, there is nothing left to wait for.
    let _ = sleep_until(dispatcher.runtime(), Instant::now() + time).await;
}

/// Sleeps until the run's tick or period, unless the client is closed first.
async fn sleep_if_early(dispatcher: &Dispatcher, run: &CheckedRun) -> Result<(), Error> {
    if let Some(moment) = run.not_before {
        dispatcher.pause_until(moment).await;
        if dispatcher.is_closing() {
            return Err(dispatcher.limits.closed_error());
        }
    }
    Ok(())
}

/// Returns the attributes of a begin: when the next run is due, the run's place in its schedule,
/// and the options `peek` and `max_attempts`.
pub(super) fn begin_attributes(run: &CheckedRun) -> Attributes {
    let tick = run.tick;
    // A step without any attribute would get no details, and would remove the due time.
    let mut attributes = Attributes::default().with(name::DETAILS, "");
    if let Some(due) = run.facts.due {
        attributes = attributes.with(name::DUE, tick.map_or(unix_seconds(due), |tick| tick.due));
        if let Some(grace) = run.grace_seconds {
            attributes = attributes.with(name::GRACE, grace);
        }
        if let Some(tick) = tick {
            let now = unix_seconds(SystemTime::now()).min(TIME_MAX);
            attributes = attributes
                .with(name::TICK, tick.at)
                .with(name::NEXT, tick.next);
            attributes = attributes.with(name::NOW, now);
            if tick.late > 0 {
                attributes = attributes.with(name::LATE, tick.late);
            }
        }
    }
    if run.is_peek {
        attributes = attributes.with(name::PEEK, "");
    }
    // A limit of one attempt needs no attribute, because the step itself implies it.
    match run.max_attempts {
        Some(attempts @ 2..) => attributes.with(name::MAX_ATTEMPTS, attempts),
        _ => attributes,
    }
}

/// Returns the label in the reply to a step, if the run has a record. The only other reply that
/// reaches this point is a refusal because the runner's grant has ended.
fn record_label(reply: Reply) -> Result<Option<Label>, Error> {
    match reply {
        Reply::Run {
            recorded, label, ..
        } => Ok(recorded.then_some(label)),
        _ => Err(Error::LockLost),
    }
}
