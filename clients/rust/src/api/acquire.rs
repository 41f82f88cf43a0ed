//! The request for a lock, and the first and last steps of an acquire.
//!
//! [`Acquire`] is the public builder, and collects its options in a [`LockRequest`]. Awaiting it
//! checks those options, and fixes one deadline for the whole call. [`CheckedAcquire`] then makes
//! the attempts. Finally the grant is wrapped in a [`Ticket`], with its lost signal and its
//! renewals.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use wire::{HOLDERS_MAX, Key, LEASE_SECONDS_MAX, Label, Lease, Limit};

use crate::call::attempts::{CheckedAcquire, FRAME_WAIT_MAX, OnRetry};
use crate::call::claim::ClaimTerms;
use crate::call::request::{Grant, whole_seconds};
use crate::clock::LONG_TIME;
use crate::connection::handles::DispatcherHandle;
use crate::lease::held::LossPolicy;
use crate::lease::renewal::interval;
use crate::{AcquireError, Error, ReleaseOutcome, Ticket, TicketSet, logging};

/// The wait of an acquire unless it is set: 10 s.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(10);

/// The lease of an acquire unless it is set: 30 s.
pub const DEFAULT_LEASE: Duration = Duration::from_secs(30);

/// The time limit of an immediate try, to which the server replies at once.
pub(super) const IMMEDIATE_TIMEOUT: Duration = Duration::from_secs(5);

/// A request for a lock, made by [`Client::lock`](crate::Client::lock). Awaiting it sends it and
/// returns the [`Ticket`]. It borrows nothing, and a clone is a separate request with the same
/// options.
///
/// [`Client::lock_all`](crate::Client::lock_all) makes one that returns [`TicketSet`], and
/// [`Client::acquire_sticky`](crate::Client::acquire_sticky) one for a sticky lock.
///
/// Dropping the future withdraws the request in the background, and a grant is released.
///
/// # Errors
///
/// - The arguments are invalid, and nothing was sent: [`Error::InvalidInput`],
///   [`Error::UnsupportedDuration`], [`Error::InsufficientLease`].
/// - The lock was not acquired: [`Error::Timeout`], [`Error::Busy`], [`Error::Forbidden`],
///   [`Error::InsufficientLease`] (there was a grant, and it is released).
/// - No server that leads took the request: [`Error::NoLeader`], [`Error::NotConnected`],
///   [`Error::ClientCapacity`], [`Error::Auth`], [`Error::Protocol`], [`Error::Closed`],
///   [`Error::RuntimeEnded`].
/// - The leader lacks what the request needs, and nothing was sent: [`Error::Unsupported`].
/// - The outcome is unknown: [`Error::Indeterminate`].
/// - The server refused for a reason that this version does not know:
///   [`Error::UnknownReason`], which tells whether the outcome is unknown.
#[must_use = "nothing is sent before the request is awaited"]
pub struct Acquire<Held = Ticket> {
    pub(super) request: LockRequest,
    held: PhantomData<fn() -> Held>,
}

/// The arguments of a request as the caller gave them.
#[derive(Clone, Debug)]
pub(super) struct LockRequest {
    pub(super) dispatcher: DispatcherHandle,
    /// The keys in the order of acquiring, or the reason why the caller's values are invalid.
    keys: Result<Vec<Key>, String>,
    pub(super) budget: Duration,
    wait: Duration,
    /// `None` unless the caller has chosen one.
    pub(super) lease: Option<Duration>,
    await_answer: bool,
    retries: bool,
    /// True for the lock of [`Client::once`](crate::Client::once).
    pub(super) is_run: bool,
    on_retry: OnRetry,
    pub(super) label: Option<String>,
    /// The name of a sticky lock's holder.
    pub(super) holder: Option<String>,
    /// True if the label is only for a new sticky grant.
    pub(super) keeps_label: bool,
    /// The maximum number of holders that the key may have: 1 for an exclusive lock.
    permits: usize,
    is_urgent: bool,
    /// True if a wait without a time limit is marked as such from its first attempt, so that
    /// `inspect` lists it that way at once.
    announces_wait: bool,
    /// See [`Self::renewal`].
    renewal: Renewal,
    max_hold: Option<Duration>,
    /// `None` if the time of the lost signal follows from the budget.
    pub(super) loss_policy: Option<LossPolicy>,
    /// True for the closure of `run`, and for a job with a budget. A renewal that gets no reply
    /// then brings no lost signal until the work has had one full budget, or the lease has expired.
    pub(super) keeps_budget: bool,
}

/// The choice of automatic renewal for the tickets of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewal {
    Off,
    /// The caller did not ask for it, so a server at level 1 may grant a plain lease.
    IfSupported,
    Required,
}

// Not derived, which would require `Held: Clone`.
impl<Held> Clone for Acquire<Held> {
    fn clone(&self) -> Self {
        Self {
            request: self.request.clone(),
            held: PhantomData,
        }
    }
}

impl<Held> fmt::Debug for Acquire<Held> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.request.fmt(f)
    }
}

impl<Held> Acquire<Held> {
    pub(crate) fn new(
        dispatcher: DispatcherHandle,
        keys: Result<Vec<Key>, String>,
        budget: Duration,
    ) -> Self {
        let request = LockRequest {
            dispatcher,
            keys,
            budget,
            wait: DEFAULT_WAIT,
            lease: None,
            await_answer: false,
            retries: false,
            is_run: false,
            on_retry: OnRetry::default(),
            label: None,
            holder: None,
            keeps_label: false,
            permits: 1,
            is_urgent: false,
            announces_wait: false,
            renewal: Renewal::Off,
            max_hold: None,
            loss_policy: None,
            keeps_budget: false,
        };
        Self {
            request,
            held: PhantomData,
        }
    }

    /// Sets the time limit of the whole call, connecting and queueing included: 0 to 255 s,
    /// fractions of a second rounded up. 0 is one immediate try, whose reply may take 5 s. With
    /// [`retry`](Self::retry) it may be longer, and the call keeps its place in the queue.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.request.wait = wait;
        self
    }

    /// Sets how long the lock lasts without a renewal, and so how soon a holder that has crashed is
    /// replaced: 1 to 250 s, fractions rounded up. It is 30 s unless set.
    ///
    /// [`run`](Acquire::run) renews the lease, so work of an hour succeeds with a lease of 4 s. To
    /// limit the work, use [`max_hold`](Self::max_hold). A ticket from `.await` ends with its
    /// lease, unless the request has [`renew`](Self::renew).
    pub fn lease(mut self, lease: Duration) -> Self {
        self.request.lease = Some(lease);
        self
    }

    /// Lets the call end with the server's wait, which can be up to a second after its own.
    ///
    /// A server counts whole seconds from when it gets the request. So after a late connection or a
    /// change of leader, the server's timeout arrives after the call's own deadline, and the call
    /// fails with [`Error::Indeterminate`]. With this option the call ends with the server's
    /// timeout, or with a grant that comes before it. It waits half a second longer for that reply,
    /// in case the server or this process is slow.
    pub fn await_answer(mut self) -> Self {
        self.request.await_answer = true;
        self
    }

    /// Retries within the same wait: when the connection is lost or another node becomes the
    /// leader, and after a pause when the server is busy. Otherwise these end the call with
    /// [`Error::Indeterminate`] and [`Error::Busy`]. The call also outlasts the rotation of a token
    /// or certificate.
    ///
    /// A retry never creates two holders. If the lost request was granted, the new one replaces
    /// that grant, so the key does not stay blocked. An [old server](crate#older-servers) cannot do
    /// that.
    ///
    /// A release or withdrawal that gets no reply in its first 5 s continues in the background, for
    /// ten minutes or until the client is closed.
    pub fn retry(mut self) -> Self {
        self.request.retries = true;
        self
    }

    /// Retries as [`retry`](Self::retry) does, and calls `listener` with the error of each attempt
    /// that got no reply or found the server busy.
    pub fn on_retry(mut self, listener: impl Fn(&AcquireError) + Send + Sync + 'static) -> Self {
        self.request.on_retry = OnRetry(Some(Arc::new(listener)));
        self.retry()
    }

    /// Waits without a time limit, through failovers and outages. This implies
    /// [`retry`](Self::retry). Locks are not reentrant, so work that waits for its own key this way
    /// never ends.
    pub fn wait_forever(mut self) -> Self {
        self.request.wait = LONG_TIME;
        self.retry()
    }

    /// Describes the holder to operators and watchers, in up to 128 bytes without a newline: a host
    /// and process, or an address. An old server does not get it.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.request.label = Some(label.into());
        self
    }

    /// Renews the ticket automatically, under the same token, until it is released or dropped.
    /// [`run`](Acquire::run) renews without this option, except on an
    /// [old server](crate#older-servers), which refuses a request that has the option.
    ///
    /// With a lease of 30 s and a work budget of 10 s, the client renews every 6.7 s, which is a
    /// third of the 20 s until the lost signal. If no renewal succeeds in those 20 s,
    /// [`Ticket::lost`] ends, and the work has its 10 s to finish a step or to clean up. A release
    /// by force is reported at once. The renewals follow the leader.
    ///
    /// The renewals run in the client's runtime, so do not block all its threads.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: &Client, import: impl Future<Output = ()>) -> Result<(), Error> {
    /// # let clean_up = async || {};
    /// let ticket = client.lock("import", Duration::from_secs(10)).renew().await?;
    /// tokio::select! {
    ///     biased;
    ///     loss = ticket.lost() => {
    ///         eprintln!("the import is cancelled: {loss}");
    ///         clean_up().await;
    ///     }
    ///     () = import => {}
    /// }
    /// match ticket.release().await {
    ///     Ok(ReleaseOutcome::NotCurrent) => Err(Error::LockLost), // As every lost ticket reports.
    ///     // The import has finished. If the release failed, the lock expires with its lease.
    ///     _ => Ok(()),
    /// }
    /// # }
    /// # #[cfg(not(feature = "testing"))] fn main() {}
    /// # #[cfg(feature = "testing")]
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Error> {
    /// # let server = testing::Server::new();
    /// # let client = server.client()?;
    /// # example(&client, async {}).await?;
    /// # let closing = server.client()?; // Its release fails, as one does in an outage.
    /// # example(&closing, closing.close()).await?;
    /// # server.release_by_force("import");
    /// # for seconds in [0, 60] {
    /// #     let import = async {
    /// #         server.release_by_force("import");
    /// #         tokio::time::sleep(Duration::from_secs(seconds)).await;
    /// #     };
    /// #     assert!(matches!(example(&client, import).await, Err(Error::LockLost)));
    /// # }
    /// # Ok(()) }
    /// ```
    pub fn renew(mut self) -> Self {
        self.request.renewal = Renewal::Required;
        self
    }

    /// Limits how long the lock is held in total, which bounds work that is alive but stuck. Until
    /// then the lock [renews](Self::renew). With several keys the time counts from the first grant.
    ///
    /// With a maximum hold of 60 s and a work budget of 10 s, the lock is [lost](Ticket::lost)
    /// after 50 s, and [`run`](Acquire::run) cancels its work then. The signal never comes before
    /// the caller has had the lock for one budget. The identity's maximum hold works the same way.
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.request.max_hold = Some(max_hold);
        self
    }

    /// Lets the [lost signal](Ticket::lost) come this long before the lease ends, whatever the work
    /// budget. The time must be shorter than the lease.
    ///
    /// Without this option, a lock that renews is lost one work budget before its deadline, but at
    /// most half of the lease or of the maximum hold before it. Any other lock is lost at its
    /// deadline. Even with this option, the work has one full budget before the signal in
    /// [`run`](Acquire::run) and under a [maximum hold](Self::max_hold).
    pub fn notice(mut self, notice: Duration) -> Self {
        self.request.loss_policy = Some(LossPolicy::Notice(notice));
        self
    }

    /// Renews as [`renew`](Self::renew) does, and keeps trying after the lease has expired by the
    /// client's clock. The ticket is lost only when the server refuses, or at the maximum hold.
    ///
    /// This is for work that cannot be stopped. A cluster that was down may still have the grant,
    /// and a renewal then keeps the next holder out. **The lock protects nothing while
    /// [`Ticket::remaining`] is zero.** It becomes positive again with a successful renewal.
    pub fn renew_until_refused(mut self) -> Self {
        self.request.loss_policy = Some(LossPolicy::UntilRefused);
        self.renew()
    }

    /// Asks for a read lock: up to 1,024 readers hold the key together, but never beside an
    /// exclusive holder. The queue is first in, first out, so readers cannot starve a writer.
    pub fn shared(mut self) -> Self {
        self.request.permits = HOLDERS_MAX.into();
        self
    }

    /// Asks for one of `permits` places on the key: 1 to 1,024. Each holder has its own token and
    /// lease, and all waiters share one queue. If holders name different numbers, the smallest one
    /// counts. [`Ticket::slot`] tells which place the caller got.
    pub fn permits(mut self, permits: usize) -> Self {
        self.request.permits = permits;
        self
    }

    /// Queues ahead of ordinary waiters, and behind earlier urgent ones. It never takes a lock from
    /// its holder. It can starve others, so an identity needs the right `urgent`.
    pub fn urgent(mut self) -> Self {
        self.request.is_urgent = true;
        self
    }

    /// Reports a wait without an end in the first attempt, for `inspect`. The command line does so.
    #[doc(hidden)]
    pub fn announce_wait(mut self) -> Self {
        self.request.announces_wait = true;
        self
    }

    /// Renews as [`renew`](Self::renew) does, but takes a plain lease at level 1. Call it after the
    /// other options for renewal. For the command line, and no part of the public API.
    #[doc(hidden)]
    pub fn renew_if_supported(mut self) -> Self {
        self.request.renewal = Renewal::IfSupported;
        self
    }

    /// Applies the defaults for a lock that lasts as long as a closure: it keeps its first budget,
    /// and renews whatever its lease.
    pub(crate) fn scoped(mut self) -> Self {
        self.request.keeps_budget = true;
        match self.request.renewal {
            Renewal::Off => self.renew_if_supported(),
            _ => self,
        }
    }
}

impl Acquire {
    /// Sends the request, as awaiting it does, but an error comes with its causes.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire`].
    pub async fn detailed(self) -> Result<Ticket, AcquireError> {
        self.request.send().await
    }

    /// Asks for the lock, does `work` under it, and releases it. Returns the work's value, so work
    /// that returns a `Result` needs `.await??`.
    ///
    /// The lock renews for as long as the work takes, whatever its [`lease`](Self::lease). Only
    /// [`max_hold`](Self::max_hold) limits the work. An [old server](crate#older-servers) cannot
    /// renew, so there the work ends with the lease.
    ///
    /// # When the lock is lost
    ///
    /// Suppose that the lease is 30 s, the work budget is 10 s, and the cluster becomes
    /// unreachable. 20 s after the last renewal, `run` drops the work's future and returns
    /// [`Error::LeaseOver`]. **The work gets no time to stop:** only its destructors run. The
    /// budget covers only a step that has no `.await`, and which therefore cannot be cancelled.
    /// For cleanup that must await something, use a ticket as [`renew`](Self::renew) shows.
    ///
    /// During the first budget after the grant, only a refusal by the server cancels the work.
    /// Cancelling undoes nothing, and cannot interrupt work that blocks its thread, so let each
    /// write carry [`Ticket::token`].
    ///
    /// # When the call is dropped
    ///
    /// Dropping this future drops the work and releases the lock. A web server does that when its
    /// caller hangs up. **Work that was handed to a thread or task, as with `spawn_blocking`, then
    /// continues without the lock.** Pass such a call to `tokio::spawn`, and await the handle:
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// # fn write(_: Token) {}
    /// let request = client.lock("order-1", Duration::from_secs(10)).retry();
    /// let call = tokio::spawn(request.run(async |ticket| {
    ///     let token = ticket.token();
    ///     tokio::task::spawn_blocking(move || write(token)).await
    /// }));
    /// call.await???; // The errors of the task, of the lock, and of the thread.
    /// # Ok(()) }
    /// ```
    ///
    /// # Writing the work
    ///
    /// Write the work as `async |ticket| { .. }`. A closure that returns an `async` block cannot
    /// borrow the ticket, so this does not compile:
    ///
    /// ```compile_fail
    /// # async fn example(request: ticketing_client::Acquire) {
    /// request.run(|ticket| async move { ticket.token() }).await;
    /// # }
    /// ```
    ///
    /// A future, stream or iterator that the work returns would run after the release, so consume
    /// it inside the work.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire`], and two that [`Error::is_lock_lost`] covers:
    /// - [`Error::LeaseOver`]: the work was cancelled.
    /// - [`Error::LockLost`]: the work ran to its end, but another client may have held the lock
    ///   before that. The work's value is dropped, so keep what a repair needs outside of it.
    ///
    /// If the work ended within the lease, a release that fails is no error: the lock then expires
    /// with its lease. Nor is a release that an outage delays until the lease has expired.
    pub async fn run<T>(self, work: impl AsyncFnOnce(&Ticket) -> T) -> Result<T, Error> {
        let ticket = self.scoped().request.send().await?;
        let done = tokio::select! {
            biased;
            _ = ticket.lost() => return Err(Error::LeaseOver),
            done = work(&ticket) => done,
        };
        release_after_work(ticket).await.map(|()| done)
    }
}

impl Acquire<TicketSet> {
    /// Sends the request, as awaiting it does, but an error comes with its causes.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire`].
    pub async fn detailed(self) -> Result<TicketSet, AcquireError> {
        self.request.send_all().await
    }

    /// Asks for all locks, does `work` under them, and releases them, as [`Acquire::run`] does for
    /// one. The work is cancelled when any of them is lost.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire::run`].
    pub async fn run<T>(self, work: impl AsyncFnOnce(&TicketSet) -> T) -> Result<T, Error> {
        let tickets = self.scoped().request.send_all().await?;
        let done = tokio::select! {
            biased;
            _ = tickets.lost() => return Err(Error::LeaseOver),
            done = work(&tickets) => done,
        };
        release_all_after_work(tickets).await.map(|()| done)
    }
}

impl IntoFuture for Acquire {
    type Output = Result<Ticket, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(self.request.send().await?) })
    }
}

impl IntoFuture for Acquire<TicketSet> {
    type Output = Result<TicketSet, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(self.request.send_all().await?) })
    }
}

impl LockRequest {
    /// Returns the choice of renewal. A maximum hold asks for renewal, unless a choice was made.
    pub(super) fn renewal(&self) -> Renewal {
        match (self.renewal, self.max_hold) {
            (Renewal::Off, Some(_)) => Renewal::Required,
            (renewal, _) => renewal,
        }
    }

    /// Acquires the request's one key, and returns its ticket.
    async fn send(self) -> Result<Ticket, AcquireError> {
        let (keys, checked) = self.check()?;
        let grant = self.grant(&keys[0], &checked).await?;
        let mut ticket = self.ticket(grant, &checked);
        self.hand_over(&mut ticket, &checked);
        Ok(ticket)
    }

    /// Acquires the keys one after the other, under one deadline. See [`crate::api::ticket_set`].
    async fn send_all(self) -> Result<TicketSet, AcquireError> {
        let (keys, mut checked) = self.check()?;
        let mut tickets = Vec::with_capacity(keys.len());
        for key in keys {
            if !tickets.is_empty() && Instant::now() >= checked.deadline {
                return Err(Error::Timeout.into());
            }
            let grant = tokio::select! {
                biased;
                _ = TicketSet::first_loss(&tickets) => {
                    return Err(Error::InsufficientLease { granted: true }.into());
                }
                grant = self.grant(key, &checked) => grant?,
            };
            let mut ticket = self.ticket(grant, &checked);
            // This key must stay held while the call waits for the later ones.
            if tickets.len() + 1 < keys.len() {
                self.keep_renewed(&mut ticket, &checked);
            }
            tickets.push(ticket);
            // The next request's wait is rounded up to seconds, so the server's timeout can come
            // after the call's deadline. Await it, or the outcome would be indeterminate.
            checked.await_answer = !checked.immediate;
        }
        for ticket in &mut tickets {
            let remaining = ticket.remaining();
            if remaining.is_zero() || remaining < self.budget {
                return Err(Error::InsufficientLease { granted: true }.into());
            }
            self.hand_over(ticket, &checked);
        }
        Ok(TicketSet::new(tickets))
    }

    /// Acquires one key. Warns if the caller's own grants would make it wait, and adds the likely
    /// causes to an error.
    pub(super) async fn grant(
        &self,
        key: &Key,
        checked: &CheckedAcquire,
    ) -> Result<Grant, AcquireError> {
        let is_nested = || {
            self.dispatcher
                .holdings
                .blocks_caller(key, checked.terms.limit)
        };
        if cfg!(feature = "tracing") && !checked.immediate && is_nested() {
            logging::warn!(%key, "this task or thread waits for a key that it holds itself");
        }
        let grant = checked.grant(self.dispatcher.shared(), key).await;
        grant.map_err(|mut failure| {
            failure.is_nested = matches!(failure.error, Error::Timeout) && is_nested();
            failure.mute_address = self
                .dispatcher
                .settings
                .dialer
                .mute_address_for(&failure.error);
            failure.with_advice(key, checked.terms.retries)
        })
    }

    /// Makes the ticket of a grant. Its maximum hold starts now, even if other keys are to follow.
    fn ticket(&self, grant: Grant, checked: &CheckedAcquire) -> Ticket {
        let ticket = Ticket::new(
            grant,
            self.dispatcher.clone(),
            checked.lease,
            checked.terms.limit,
        );
        if let Some(max_hold) = self.max_hold {
            ticket.limit_hold(max_hold);
        }
        ticket
    }

    /// Sets the lost signal and the renewals of a ticket that the caller is about to get.
    fn hand_over(&self, ticket: &mut Ticket, checked: &CheckedAcquire) {
        let renews = self.renewal() != Renewal::Off && ticket.claim().is_some();
        if renews || self.loss_policy.is_some() {
            let policy = self.loss_policy(checked, renews);
            ticket
                .held
                .set_policy(policy, self.budget, self.keeps_budget);
        }
        match renews {
            true => self.keep_renewed(ticket, checked),
            false => ticket.stop_renewing(),
        }
    }

    /// Starts the ticket's automatic renewals, unless they are running.
    fn keep_renewed(&self, ticket: &mut Ticket, checked: &CheckedAcquire) {
        let notice = self
            .loss_policy(checked, self.renewal() != Renewal::Off)
            .notice();
        let lease = Duration::from_nanos(checked.lease.nanos());
        // A budget above the notice counts, too: its holder may rely on that much being left.
        let interval = interval(lease, self.budget.max(notice));
        ticket.keep_renewed(interval, self.permits == 1);
    }

    /// Returns the policy for the lost signal. An explicit notice always applies. Otherwise a
    /// ticket that `renews` has the request's policy, or one work budget of notice, and any other
    /// ticket is lost at its deadline.
    fn loss_policy(&self, checked: &CheckedAcquire, renews: bool) -> LossPolicy {
        let lease = Duration::from_nanos(checked.lease.nanos());
        // At most half, so that a budget which is close to the lease leaves time to renew.
        let half = self.max_hold.map_or(lease, |hold| hold.min(lease)) / 2;
        match (self.loss_policy, renews) {
            (Some(policy @ LossPolicy::Notice(_)), _) | (Some(policy), true) => policy,
            (None, true) => LossPolicy::Notice(self.budget.min(half)),
            (_, false) => LossPolicy::Notice(Duration::ZERO),
        }
    }

    /// Checks the options, so that a mistake fails before anything is sent, and fixes the call's
    /// deadline. Returns the keys in the order of acquiring.
    pub(super) fn check(&self) -> Result<(&[Key], CheckedAcquire), Error> {
        let started = Instant::now();
        let keys = self.keys.as_deref();
        let keys = keys.map_err(|fault| Error::InvalidInput(fault.clone()))?;
        // Only a call that retries can wait for longer than one request can.
        let wait = match self.retries {
            true if self.wait > FRAME_WAIT_MAX => self.wait.min(LONG_TIME),
            _ => Duration::from_secs(seconds(self.wait, "wait", 0, u8::MAX)?.into()),
        };
        let lease = check_lease(self.lease.unwrap_or(DEFAULT_LEASE))?;
        let budget_seconds = seconds(self.budget, "work budget", 0, LEASE_SECONDS_MAX)?;
        let is_hold_too_short = |hold: Duration| hold.is_zero() || hold < self.budget;
        let is_notice_too_long = matches!(
            self.loss_policy,
            Some(LossPolicy::Notice(notice)) if notice.as_secs() >= lease.seconds().into()
        );
        if budget_seconds > lease.seconds()
            || is_notice_too_long
            || self.max_hold.is_some_and(is_hold_too_short)
        {
            return Err(Error::InsufficientLease { granted: false });
        }
        let limit = self.limit()?;
        let label = Label::try_from(self.label.as_deref().unwrap_or_default());
        let needs_claim = self.renewal() == Renewal::Required
            || limit != Limit::EXCLUSIVE
            || keys.len() > 1
            || self.is_urgent
            || self.holder.is_some();
        // Sticky locks and runs have no backlog: a late release could overtake a run's finish.
        let has_backlog = self.retries && self.holder.is_none() && !self.is_run;
        let terms = ClaimTerms {
            limit,
            label: label.map_err(invalid)?,
            needs_claim,
            holder: self
                .holder
                .as_deref()
                .map(str::parse)
                .transpose()
                .map_err(invalid)?,
            retries: self.retries,
            backlog: has_backlog.then(|| Arc::clone(&self.dispatcher.backlog)),
            is_urgent: self.is_urgent,
            // A free lock is granted to the first attempt, so that one needs no attribute.
            forever_from: (wait == LONG_TIME).then_some(if self.announces_wait { 1 } else { 2 }),
        };
        let immediate = wait.is_zero();
        let checked = CheckedAcquire {
            terms,
            lease,
            budget: self.budget,
            immediate,
            await_answer: self.await_answer && !immediate,
            deadline: started + if immediate { IMMEDIATE_TIMEOUT } else { wait },
            on_retry: self.on_retry.clone(),
        };
        Ok((keys, checked))
    }

    fn limit(&self) -> Result<Limit, Error> {
        let permits = self.permits;
        let limit = u16::try_from(permits).ok();
        let limit = limit.and_then(|limit| Limit::new(limit).ok());
        limit.ok_or_else(|| {
            invalid(format!(
                "a key has 1 to {HOLDERS_MAX} permits, not {permits}"
            ))
        })
    }
}

/// Releases the lock of work that has just ended. Fails if the lock may have been lost before.
pub(crate) async fn release_after_work(ticket: Ticket) -> Result<(), Error> {
    let within_lease = !ticket.remaining().is_zero();
    let held = was_lock_held(&ticket.release().await, within_lease);
    held.then_some(()).ok_or(Error::LockLost)
}

/// Releases the locks of work that has just ended. Fails if any may have been lost before.
pub(crate) async fn release_all_after_work(tickets: TicketSet) -> Result<(), Error> {
    let within_lease = !tickets.remaining().is_zero();
    let held = was_lock_held(&tickets.release().await, within_lease);
    held.then_some(()).ok_or(Error::LockLost)
}

/// Returns whether the lock was held until the end of the work. The server's reply to the release
/// decides that. Without a clear reply the client's own clock does: `within_lease` is true if the
/// lease had not expired when the work ended.
fn was_lock_held(released: &Result<ReleaseOutcome, Error>, within_lease: bool) -> bool {
    match released {
        Ok(ReleaseOutcome::Released) => true,
        Ok(ReleaseOutcome::NotCurrent) => false,
        Ok(ReleaseOutcome::Over) | Err(_) => within_lease,
    }
}

pub(crate) fn check_lease(lease: Duration) -> Result<Lease, Error> {
    let seconds = seconds(lease, "lease", 1, LEASE_SECONDS_MAX)?;
    Ok(Lease::from_seconds(seconds).expect("its range was checked"))
}

/// Makes a key of the text. A carriage return is refused although the protocol allows it: it is
/// nearly always left over from the end of a line.
pub(crate) fn check_key(key: impl TryInto<Key, Error: Display>) -> Result<Key, String> {
    let key: Key = key.try_into().map_err(|error| error.to_string())?;
    if key.as_str().contains('\r') {
        return Err("a key must not contain a carriage return".into());
    }
    Ok(key)
}

pub(super) fn invalid(fault: impl Display) -> Error {
    Error::InvalidInput(fault.to_string())
}

/// Returns the duration in whole seconds, rounded up.
fn seconds(duration: Duration, what: &'static str, min: u8, max: u8) -> Result<u8, Error> {
    let whole = whole_seconds(duration).and_then(|seconds| u8::try_from(seconds).ok());
    whole
        .filter(|seconds| (min..=max).contains(seconds))
        .ok_or(Error::UnsupportedDuration {
            what,
            min: Duration::from_secs(min.into()),
            max: Duration::from_secs(max.into()),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_past_its_lease_had_the_lock_only_if_the_server_says_so() {
        for within_lease in [true, false] {
            let held = |released| was_lock_held(&released, within_lease);
            assert!(held(Ok(ReleaseOutcome::Released)));
            assert!(!held(Ok(ReleaseOutcome::NotCurrent)));
            assert_eq!(held(Ok(ReleaseOutcome::Over)), within_lease);
            assert_eq!(held(Err(Error::Indeterminate)), within_lease);
        }
    }
}
