//! The ticket: a lock that is held. It joins the [`Grant`], whose drop releases the lock, the
//! [`HeldLease`], which counts the time, and the [`Renewer`]. The types that describe a run are
//! here too, because a ticket carries the run that has begun under it.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use wire::{Claim, Key, Label, Lease, Limit, RunKey, StickyLease, Token};

use crate::Error;
use crate::call::request::{Grant, RELEASE_TIMEOUT, ReleaseOutcome};
use crate::connection::handles::DispatcherHandle;
use crate::connection::lifecycle::RunningJob;
use crate::lease::held::{HeldLease, Loss};
use crate::lease::renewal::{RenewableGrant, Renewer};

/// A lock that this client holds until [`Ticket::remaining`] is zero. If it is dropped without
/// [`Ticket::release`], it is released in the background and the outcome is not reported. For that
/// release to be sent, await [`Client::close`](crate::Client::close) before the program exits.
#[must_use = "dropping a ticket releases the lock"]
pub struct Ticket {
    /// `Some` while the lock renews automatically.
    renewer: Option<Renewer>,
    pub(super) grant: Grant,
    /// The lease that each renewal requests.
    lease: Lease,
    pub(super) held: Arc<HeldLease>,
    /// Keeps the connections open for the release.
    pub(super) dispatcher: DispatcherHandle,
    /// The run that has begun under this lock.
    pub(super) run: Option<Box<CheckedRun>>,
    /// Keeps a closed client working for that run. It is dropped after the grant, whose release
    /// the client then still sends.
    pub(super) running: Option<RunningJob>,
}

/// The arguments of a run, checked.
pub(super) struct CheckedRun {
    pub(super) key: RunKey,
    /// The time for which the run's record is kept.
    pub(super) remember: StickyLease,
    /// How long its finish is resent.
    pub(super) finish_timeout: Duration,
    /// The caller's label, with which the record's label begins.
    pub(super) runner: Label,
    pub(super) grace_seconds: Option<u64>,
    /// With a limit, the begin writes the record, which counts the attempts.
    pub(super) max_attempts: Option<u16>,
    /// The tick or the start of the period, if the call came before it.
    pub(super) not_before: Option<Instant>,
    /// `None` for a run with an id of the caller's.
    pub(super) tick: Option<RunTick>,
    /// The caller will not work, so the begin only asks whether the run has a record.
    pub(super) is_peek: bool,
    /// The part that the work sees, through [`Ticket::run`].
    pub(super) facts: Run,
}

/// The time that a scheduled run stands for, in seconds from 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunTick {
    /// The run's own tick, or the start of its period.
    pub(super) at: u64,
    /// The tick of the following run.
    pub(super) next: u64,
    /// The due time that follows from the run. [`Run::due`] follows the caller's clock instead.
    pub(super) due: u64,
    /// The seconds by which a schedule's call came after `at`.
    pub(super) late: u64,
}

impl CheckedRun {
    /// Turns the begin into a *peek*, which only asks whether the run has a record. It records no
    /// start, and moves no due time.
    pub(super) fn make_peek(&mut self) {
        (self.is_peek, self.max_attempts, self.facts.due) = (true, None, None);
    }
}

/// The run that a ticket's work belongs to, from [`Ticket::run`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Run {
    /// Its id: the caller's text, the number of a period, or a tick such as `2027-03-28T23:30Z`.
    pub id: String,
    /// The number of this attempt, from 1, if the server has reported it.
    pub attempt: Option<u32>,
    /// The id of the job's last successful run, if the cluster knows one.
    pub last_success: Option<String>,
    /// The time at which the job's next run is due, if it has one. The due time follows from the
    /// time of the call, even if [`Once::at`](crate::Once::at) selects an earlier run.
    pub due: Option<SystemTime>,
}

impl Ticket {
    pub(crate) fn new(
        grant: Grant,
        dispatcher: DispatcherHandle,
        lease: Lease,
        limit: Limit,
    ) -> Self {
        Self {
            renewer: None,
            held: Arc::new(HeldLease::new(
                &grant,
                limit,
                Arc::clone(dispatcher.shared()),
            )),
            grant,
            lease,
            dispatcher,
            run: None,
            running: None,
        }
    }

    /// Starts the automatic renewals, unless they are running.
    pub(crate) fn keep_renewed(&mut self, interval: Duration, is_exclusive: bool) {
        if let (None, Some(grant)) = (&self.renewer, self.renewable()) {
            let (dispatcher, held) = (Arc::clone(self.dispatcher.shared()), self.held.clone());
            held.set_renewing(true);
            self.renewer = Some(Renewer::spawn(
                dispatcher,
                grant,
                held,
                interval,
                is_exclusive,
            ));
        }
    }

    pub(crate) fn is_renewed(&self) -> bool {
        self.renewer.is_some()
    }

    pub(crate) fn stop_renewing(&mut self) {
        self.held.set_renewing(false);
        self.renewer = None;
    }

    pub(crate) fn limit_hold(&self, max_hold: Duration) {
        self.held.limit_hold(max_hold);
    }

    /// Stops using and renewing the lease. Returns whether it was lost before.
    pub(super) fn retire(&mut self) -> bool {
        // Retire first. Stopping the renewals lets a default notice apply (see `lease::held`),
        // which could report a loss that had not happened while the ticket was in use.
        let was_lost = self.held.retire();
        self.renewer = None;
        // Without a claim, a late release could end the next holder's grant: a server that has
        // restarted may have reused the token.
        if was_lost && !self.grant.is_safe_to_release() {
            self.grant.disarm();
        }
        was_lost
    }

    pub(crate) fn hold_remaining(&self) -> Option<Duration> {
        self.held.hold_remaining()
    }

    /// Returns the fields that a renewal needs, or `None` if an old server granted the lock.
    fn renewable(&self) -> Option<RenewableGrant> {
        Some(RenewableGrant {
            claim: self.grant.claim?,
            key: self.grant.key.clone(),
            token: self.grant.token,
            lease: self.lease,
        })
    }

    /// Returns the lock's name.
    pub fn key(&self) -> &Key {
        &self.grant.key
    }

    /// Returns the fencing token. Pass it with each write to what the lock protects. The receiver
    /// must refuse a token that is less than one it has seen (see [`fencing`](crate::fencing)).
    pub fn token(&self) -> Token {
        self.grant.token
    }

    /// Returns the number of this [permit](crate::Acquire::permits): the lowest from 0 that no
    /// other holder of the key had. An exclusive lock has 0. It is `None` from an
    /// [old server](crate#older-servers). A paused holder can lose its slot like any lock, so what
    /// the number selects must still check the [token](Self::token).
    pub fn slot(&self) -> Option<u16> {
        self.grant.slot
    }

    /// Returns the run that has begun under this lock, as in [`Client::once`](crate::Client::once).
    pub fn run(&self) -> Option<&Run> {
        self.run.as_ref().map(|run| &run.facts)
    }

    /// Returns the time for which the lock is surely still held. It is counted from before the
    /// server granted or last renewed it, on a clock that continues while the machine sleeps. It is
    /// zero once the lock is [lost](Self::lost).
    pub fn remaining(&self) -> Duration {
        self.held.remaining()
    }

    /// Returns the time until which the lock is surely held, as far as is known now. Do not keep
    /// it, but call this again: an [`Instant`](std::time::Instant) stops while the machine sleeps,
    /// and the lease does not.
    pub fn valid_until(&self) -> std::time::Instant {
        std::time::Instant::now() + self.remaining()
    }

    /// Returns a future that ends at the *lost signal*, which tells the work to stop, and gives the
    /// reason.
    ///
    /// With a lease of 30 s and a work budget of 10 s, a ticket that
    /// [renews](crate::Acquire::renew) is lost 20 s after the last renewal that succeeded. No other
    /// client can get the lock in the remaining 10 s, so the work can finish a step or clean up. A
    /// ticket that does not renew is lost after 30 s, when no time is left. If the server refuses a
    /// renewal, as after a release by force, the signal comes at once, and another client may
    /// already hold the lock.
    ///
    /// A lost ticket stays lost, even if a late renewal succeeds.
    ///
    /// The future needs no server, and does not borrow the ticket, so it can move to another task.
    /// A release does not end the future. After the machine has slept, the future notices a loss
    /// within a second. It ends at once if no timer is left, which is the case outside of tokio
    /// when the client's runtime has ended.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + use<> {
        // Work that never yields can use a new future for each of its checks.
        self.held.check();
        let (held, home) = (self.held.clone(), self.dispatcher.settings.runtime.clone());
        async move { held.lost(&home).await }
    }

    /// Returns why the lock was lost, or `None` while it is held. This is the same check as
    /// [`is_lost`](Self::is_lost).
    pub fn loss(&self) -> Option<Loss> {
        self.held.check()
    }

    /// Returns whether the [lost signal](Self::lost) has come. The check sends no request, so you
    /// can make one before every step. With a lease of 30 s and a work budget of 10 s, a ticket
    /// that renews is lost once 20 s have passed since the last renewal.
    ///
    /// Those 20 s can also pass on a healthy cluster, while the process is paused or its runtime is
    /// blocked. Renewals are 6.7 s apart, so a pause of 14 s can be enough. A job or a leader
    /// without a stated budget survives such a pause if its renewal succeeds before the next check.
    /// A check does not wait for that renewal: the check reports a loss, and the loss is permanent.
    /// A call of [`loss`](Self::loss) or [`lost`](Self::lost) is a check too. To survive longer
    /// pauses, choose a longer lease.
    pub fn is_lost(&self) -> bool {
        self.loss().is_some()
    }

    /// Extends the lease to its full length from now, under the same token, and returns
    /// [`remaining`](Self::remaining). It is tried for 5 s.
    /// [`Acquire::renew`](crate::Acquire::renew) does this automatically.
    ///
    /// # Errors
    ///
    /// - [`Error::LockLost`], [`Error::Forbidden`]: the lock is lost.
    /// - [`Error::Unsupported`]: an old server granted the lock.
    /// - Those of [`Ticket::release`]: the lease stays as it was.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(ticket: Ticket) -> Result<(), Error> {
    /// for batch in 0..1000 {
    ///     ticket.renew().await?;
    ///     // One batch, which takes less than the lease.
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn renew(&self) -> Result<Duration, Error> {
        let grant = self.renewable().ok_or(Error::Unsupported)?;
        self.held.set_renewed_by_hand();
        grant
            .renew(&self.dispatcher, &self.held, RELEASE_TIMEOUT)
            .await
    }

    /// Returns a future that ends at the first successful renewal after this call, and never if
    /// there is none. Use it to pass each new deadline on, for example to a watchdog.
    pub fn renewed(&self) -> impl Future<Output = ()> + Send + use<> {
        let (held, renewals) = (self.held.clone(), self.held.renewals());
        async move { held.renewed_after(renewals).await }
    }

    /// Returns the secret with which another process can renew this grant
    /// ([`Client::renew`](crate::Client::renew)), or `None` if an old server granted it.
    /// Keep it out of logs and command lines.
    pub fn claim(&self) -> Option<Claim> {
        self.grant.claim
    }

    /// Releases the lock. The release is tried for 5 s, over new connections if necessary. If the
    /// future is dropped, it is tried in the background. It names the claim as well as the token,
    /// so it cannot end another holder's grant. A ticket that is already lost reports
    /// [`ReleaseOutcome::NotCurrent`], whatever the server replies.
    ///
    /// If the release begins within the lease, and the server replies only after the lease that the
    /// grant has ended, the outcome is [`ReleaseOutcome::Over`]. The lock may simply have expired
    /// while the release was delayed.
    ///
    /// # Errors
    ///
    /// After each of them the lock ends with its lease at the latest. If it was acquired with
    /// [`retry`](crate::Acquire::retry), the release continues in the background.
    /// - [`Error::Indeterminate`]: there was no reply.
    /// - [`Error::NotConnected`], [`Error::NoLeader`], [`Error::Auth`], [`Error::Protocol`],
    ///   [`Error::UnknownReason`]: the release was not sent.
    /// - [`Error::Closed`], [`Error::RuntimeEnded`]: the client was closed.
    pub async fn release(mut self) -> Result<ReleaseOutcome, Error> {
        // A ticket that renews until it is refused can outlast its deadline without being lost.
        let began_in_time = !self.held.is_past_deadline();
        if !self.retire() {
            let outcome = self.send_release().await?;
            // After the deadline the grant has ended in any case, so that reply does not show
            // whether the lock was held when the release began.
            let is_late = || began_in_time && self.held.is_past_deadline();
            return Ok(match outcome {
                ReleaseOutcome::NotCurrent if is_late() => ReleaseOutcome::Over,
                outcome => outcome,
            });
        }
        if self.grant.is_safe_to_release() {
            // The server may still have the grant, and the next holder need not wait for its end.
            let _ = self.send_release().await;
        }
        Ok(ReleaseOutcome::NotCurrent)
    }

    /// Sends the release, and returns its outcome. From its submission on, a drop sends no other.
    async fn send_release(&mut self) -> Result<ReleaseOutcome, Error> {
        let (grant, dispatcher) = (&mut self.grant, &self.dispatcher);
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        // The grant stays armed until the release has a permit. So if this future is dropped first,
        // or no permit becomes free, the grant is released in the background, with an outcome that
        // is not known here.
        let permit = dispatcher.limits.admit_release(deadline).await;
        let permit = permit.map_err(|error| match error {
            Error::ClientCapacity => Error::Indeterminate,
            error => error,
        })?;
        grant.disarm();
        let (key, token, claim) = (grant.key.clone(), grant.token, grant.ending_claim());
        dispatcher
            .release(key, token, claim, deadline, permit)
            .await
    }

    /// Leaves the lock held and returns its token. The lock ends when the token is released
    /// ([`Client::release_claimed`](crate::Client::release_claimed)), or with its lease: renewals
    /// stop.
    pub fn detach(mut self) -> Token {
        self.grant.disarm();
        self.grant.token
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // This runs before the grant is dropped, which sends the release.
        self.retire();
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("key", &self.grant.key)
            .field("token", &self.grant.token)
            .field("remaining", &self.remaining())
            .finish()
    }
}
