//! The lease of a ticket: how much is left, how renewals extend it, and why it was lost.
//!
//! The *deadline* is the end of the lease on the client's clock. The *lost signal* tells the work
//! to stop, and comes one *notice* before the deadline (the other libraries call that the margin).
//! With a lease of 30 s and a notice of 10 s, the lease is lost 20 s after the last successful
//! renewal was sent.
//!
//! Handles: a holder that got the lost signal and then finds its lock valid again, because a late
//! renewal arrived. Every read and every extension first checks, under one mutex, whether the lease
//! has been lost, and a loss is permanent. No task or connection is needed to notice it.
//!
//! Handles: a holder that learns of the loss when the next holder has already begun. The
//! [notice](LossPolicy::Notice) is its time to stop. Reaching a maximum hold is no failure, so that
//! signal also waits until the holder has had one work budget. So does the signal for unanswered
//! renewals in a *block* (the closure of `run`) or in a job with a stated budget, whose caller has
//! declared that the work may take that long. No signal waits past the deadline.
//!
//! Handles: a healthy holder that stalls, and loses a lock that it could still renew. A job or an
//! election without a stated work budget has a *default notice*, which is meant for an outage. So
//! it applies only once a renewal has been tried without success. That time is counted in ticks, so
//! a stall counts as one tick. The deadline itself always applies.
//!
//! Handles: work that blocks the thread of its renewals, and checks the lease between its steps. No
//! renewal is ever tried for it, so a [check](HeldLease::check) applies the default notice at once.
//! Otherwise the work would begin a step that outlasts the lease.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use wire::{Lease, Limit, Token};

use crate::call::carrier::Carrier as _;
use crate::call::request::{Grant, whole_seconds};
use crate::clock::{ClockReading, LONG_TIME, LeaseValidity, sleep_until};
use crate::connection::dispatcher::Dispatcher;
use crate::connection::holdings::Holding;
use crate::logging;

/// The interval at which a waiting future reads the clock. A timer stops while the machine sleeps,
/// but the lease's clock does not.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The ticks for which a renewal must have been due before a default notice applies. A *tick* is a
/// timer of the renewal task, of at most a tenth of the time between renewals.
pub(super) const TRY_TICKS: u32 = 5;

/// The reason why a lock is no longer held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// The lease was not renewed in time: by the client's own clock it has expired, or only the
    /// work budget is left of it.
    Expired,
    /// The server refused a renewal. The lock was released by force or by its token, the server
    /// lost it in a restart or recovery, or the identity lost its right to it.
    Refused,
    /// The maximum hold was reached: that of the request, or that of the identity.
    MaxHold,
    /// The leader has resigned. Only a [`Leadership`](crate::Leadership) reports this.
    Resigned,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "the lease was not renewed in time",
            Self::Refused => "the server refused to renew the lease",
            Self::MaxHold => "the maximum hold was reached",
            Self::Resigned => "the leader has resigned",
        })
    }
}

/// The moment at which the client's own clock makes a lease count as lost.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LossPolicy {
    /// The lease is lost when no more than this is left of it.
    Notice(Duration),
    /// The lease is lost when no more than this is left, and a renewal has been tried for
    /// [`TRY_TICKS`]. In any case it is lost at its deadline.
    DefaultNotice(Duration),
    /// The lease is lost only at the maximum hold, or when the server refuses a renewal.
    UntilRefused,
}

impl LossPolicy {
    /// Returns the time between the lost signal and the deadline.
    pub(crate) fn notice(self) -> Duration {
        match self {
            Self::Notice(notice) | Self::DefaultNotice(notice) => notice,
            Self::UntilRefused => Duration::ZERO,
        }
    }
}

/// The state that a ticket shares with its renewals and with the futures that wait for its end.
pub(crate) struct HeldLease {
    state: Mutex<LeaseState>,
    changed: Notify,
    dispatcher: Arc<Dispatcher>,
    token: Token,
    /// False for the grant of an old server.
    is_renewable: bool,
}

struct LeaseState {
    /// The time at which this state was locked. One reading serves for all that follows, because
    /// reading the clocks is the largest cost of a short call of `run`.
    now: ClockReading,
    /// The lease as it was granted or last renewed.
    validity: LeaseValidity,
    /// The caller's maximum hold.
    max_hold: Option<LeaseValidity>,
    policy: LossPolicy,
    /// One work budget, counted from when the caller got the ticket.
    budget: Option<LeaseValidity>,
    /// True if the lost signal waits for that budget even when renewals get no reply.
    keeps_budget: bool,
    /// The ticks for which the next renewal has been due.
    tried_ticks: u32,
    /// True if a renewal was started, and none has succeeded since.
    has_unanswered_renewal: bool,
    /// True once a renewal was shorter than requested: the identity's maximum hold is reached.
    is_capped: bool,
    /// True if the lease is renewed automatically.
    is_renewing: bool,
    /// True if the holder has called `renew` itself, before any loss. It affects only the log.
    is_renewed_by_hand: bool,
    /// True if a job runs under the lease, so that the lease is still renewed after the client was
    /// closed.
    has_running_job: bool,
    /// True if a release fires the lost signal, as when an elected leader resigns.
    signals_release: bool,
    /// The number of renewals that have succeeded.
    renewals: u64,
    loss: Option<Loss>,
    /// The lease's entry among the client's held keys. `None` once the lease is lost or its ticket
    /// is gone.
    holding: Option<Holding>,
}

impl LeaseState {
    /// Returns the time that is left of `span`.
    fn left(&self, span: LeaseValidity) -> Duration {
        span.remaining_at(self.now)
    }

    /// Returns the time until the deadline or the maximum hold, whichever is first. It is zero
    /// after a loss.
    fn remaining(&self) -> Duration {
        let remaining = self.left(self.validity);
        match (self.loss, self.max_hold) {
            (Some(_), _) => Duration::ZERO,
            (None, Some(hold)) => remaining.min(self.left(hold)),
            (None, None) => remaining,
        }
    }

    /// Returns the time until the lease counts as lost, unless it is renewed.
    fn until_loss(&self) -> Duration {
        match self.policy {
            LossPolicy::DefaultNotice(_) if self.awaits_renewal_try() => self.remaining(),
            LossPolicy::Notice(notice) | LossPolicy::DefaultNotice(notice) => {
                let remaining = self.remaining();
                // A block keeps its first budget. So does any holder at a maximum hold, where
                // nothing has failed. The signal then waits for the budget, but never past the
                // deadline.
                let budget = self
                    .budget
                    .filter(|_| self.keeps_budget || self.reaches_max_hold());
                let budget_left = budget.map_or(Duration::ZERO, |budget| self.left(budget));
                remaining
                    .saturating_sub(notice)
                    .max(budget_left.min(remaining))
            }
            LossPolicy::UntilRefused if self.loss.is_some() || self.reaches_max_hold() => {
                self.remaining()
            }
            LossPolicy::UntilRefused => self.max_hold.map_or(LONG_TIME, |hold| self.left(hold)),
        }
    }

    /// Returns whether a renewal could still help, and has not yet been tried for [`TRY_TICKS`].
    fn awaits_renewal_try(&self) -> bool {
        self.tried_ticks < TRY_TICKS && !self.reaches_max_hold()
    }

    /// Returns whether the default notice has begun, and only waits for a renewal to be tried.
    fn is_in_doubt(&self) -> bool {
        matches!(self.policy, LossPolicy::DefaultNotice(notice) if self.remaining() <= notice)
            && self.awaits_renewal_try()
    }

    /// Returns a time span of this `length` that begins now.
    fn starting_now(&self, length: Duration) -> LeaseValidity {
        LeaseValidity {
            since: self.now,
            length,
            clock: self.validity.clock,
        }
    }

    /// Returns whether the lease already lasts until the caller's or the identity's maximum hold,
    /// so that a renewal would add nothing.
    fn reaches_max_hold(&self) -> bool {
        self.is_capped
            || self
                .max_hold
                .is_some_and(|hold| self.validity.outlasts(&hold))
    }
}

impl HeldLease {
    /// Starts to track the lease of a grant that the current task or thread has acquired with
    /// `limit`.
    pub(crate) fn new(grant: &Grant, limit: Limit, dispatcher: Arc<Dispatcher>) -> Self {
        Self {
            state: Mutex::new(LeaseState {
                now: grant.validity.since,
                validity: grant.validity,
                max_hold: None,
                policy: LossPolicy::Notice(Duration::ZERO),
                budget: None,
                keeps_budget: false,
                tried_ticks: 0,
                has_unanswered_renewal: false,
                holding: Some(dispatcher.holdings.add(&grant.key, limit)),
                is_capped: false,
                is_renewing: false,
                is_renewed_by_hand: false,
                has_running_job: false,
                signals_release: false,
                renewals: 0,
                loss: None,
            }),
            changed: Notify::new(),
            dispatcher,
            token: grant.token,
            is_renewable: grant.claim.is_some(),
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.state().remaining()
    }

    /// Returns whether the server may have let the grant expire by now. Unlike
    /// [`remaining`](Self::remaining), this ignores a loss and the caller's maximum hold, neither
    /// of which ends the grant on the server.
    pub(crate) fn is_past_deadline(&self) -> bool {
        self.lock().validity.remaining().is_zero()
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.state().loss
    }

    /// Returns the loss, if any, to a holder that checks its lock. Unlike [`loss`](Self::loss),
    /// this applies a default notice at once, without waiting for a renewal to be tried.
    pub(crate) fn check(&self) -> Option<Loss> {
        let mut state = self.state();
        if state.loss.is_none() && state.is_in_doubt() {
            state.tried_ticks = TRY_TICKS;
            drop(state);
            self.changed.notify_waiters();
            return self.loss();
        }
        state.loss
    }

    pub(crate) fn renewals(&self) -> u64 {
        self.state().renewals
    }

    pub(crate) fn until_loss(&self) -> Duration {
        self.state().until_loss()
    }

    pub(crate) fn hold_remaining(&self) -> Option<Duration> {
        self.state().max_hold.map(|hold| hold.remaining())
    }

    pub(crate) fn notice(&self) -> Duration {
        self.state().policy.notice()
    }

    pub(super) fn has_default_notice(&self) -> bool {
        matches!(self.lock().policy, LossPolicy::DefaultNotice(_))
    }

    /// Returns whether the default notice has begun, and a renewal will decide whether the lease is
    /// lost.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.state().is_in_doubt()
    }

    /// Adds `ticks` to the time for which a renewal has been due, unless the ticket is gone.
    pub(super) fn add_tried_ticks(&self, ticks: u32) {
        self.change(|state| {
            if state.holding.is_some() {
                state.tried_ticks = state.tried_ticks.saturating_add(ticks);
            }
        });
    }

    /// Sets the policy of a holder whose work `budget` begins now. With `keeps_budget`, a renewal
    /// that gets no reply does not bring the lost signal before that budget or the lease ends. A
    /// refusal still brings it at once.
    pub(crate) fn set_policy(&self, policy: LossPolicy, budget: Duration, keeps_budget: bool) {
        self.change(|state| {
            (state.policy, state.keeps_budget) = (policy, keeps_budget);
            state.budget = Some(state.starting_now(budget));
        });
    }

    /// Records that a renewal is being tried, so that the log of a loss can name what blocked it.
    pub(super) fn begin_renewal(&self) {
        self.lock().has_unanswered_renewal = true;
    }

    pub(crate) fn set_renewing(&self, is_renewing: bool) {
        self.lock().is_renewing = is_renewing;
    }

    pub(crate) fn set_renewed_by_hand(&self) {
        self.change(|state| state.is_renewed_by_hand = true);
    }

    pub(crate) fn set_running_job(&self) {
        self.state().has_running_job = true;
    }

    pub(crate) fn has_running_job(&self) -> bool {
        self.state().has_running_job
    }

    /// Notes that the ticket is released, dropped or detached. Returns whether it was lost before.
    /// A future that waits for the loss still ends when the lease expires, but nothing is logged.
    pub(crate) fn retire(&self) -> bool {
        let mut state = self.state();
        if let Some(holding) = state.holding.take() {
            self.dispatcher.holdings.remove(holding);
        }
        let was_lost = state.loss.is_some();
        if state.signals_release && !was_lost {
            state.loss = Some(Loss::Resigned);
            drop(state);
            self.changed.notify_waiters();
        }
        was_lost
    }

    /// Makes [`retire`](Self::retire) fire the lost signal, which it does before the release is
    /// sent.
    pub(crate) fn signal_release(&self) {
        self.state().signals_release = true;
    }

    /// Ends the lease after `length` from now at the latest.
    pub(crate) fn limit_hold(&self, length: Duration) {
        self.change(|state| state.max_hold = Some(state.starting_now(length)));
    }

    /// Returns the lease for the next renewal to request: `full`, or less if the maximum hold ends
    /// before that.
    pub(crate) fn next_lease(&self, full: Lease) -> Lease {
        let hold = self.state().max_hold;
        let seconds = hold.and_then(|hold| u8::try_from(whole_seconds(hold.remaining())?).ok());
        let shorter = seconds.and_then(|seconds| Lease::from_seconds(seconds.max(1)).ok());
        shorter.map_or(full, |shorter| shorter.min(full))
    }

    /// Applies a successful renewal, which requested the lease `asked`. It has no effect after a
    /// loss.
    pub(crate) fn extend(&self, renewed: LeaseValidity, asked: Lease) {
        self.change(|state| {
            state.is_capped |= renewed.length < Duration::from_nanos(asked.nanos());
            // A renewal never shortens a lease, even if it asked for less or its reply was
            // overtaken.
            if renewed.outlasts(&state.validity) {
                state.validity = renewed;
            }
            state.renewals += 1;
            state.tried_ticks = 0;
            state.has_unanswered_renewal = false;
        });
    }

    /// Records the loss, because the server has refused a renewal.
    pub(crate) fn renewal_refused(&self) {
        self.change(|state| self.lose(state, Loss::Refused));
    }

    /// Waits until the lease is lost. Returns at once if no runtime is left to run a timer. `home`
    /// is the client's runtime.
    pub(crate) async fn lost(&self, home: &Handle) -> Loss {
        self.wait(home, LeaseState::until_loss).await;
        self.loss().unwrap_or(Loss::Expired)
    }

    /// Waits until no more than `rest` is left and a renewal would help, and returns true. Returns
    /// false if the lease is lost first.
    pub(crate) async fn renewal_due(&self, rest: Duration, home: &Handle) -> bool {
        self.wait(home, |state| match state.reaches_max_hold() {
            true => state.until_loss(),
            false => state
                .until_loss()
                .min(state.left(state.validity).saturating_sub(rest)),
        })
        .await;
        self.loss().is_none()
    }

    /// Waits until there have been more than `renewals` renewals.
    pub(crate) async fn renewed_after(&self, renewals: u64) {
        loop {
            let changed = self.changed.notified();
            if self.renewals() > renewals {
                return;
            }
            changed.await;
        }
    }

    /// Waits until `left` returns zero. It is evaluated after each change, and at least every
    /// second.
    async fn wait(&self, home: &Handle, left: impl Fn(&LeaseState) -> Duration) {
        loop {
            // Subscribe before the state is read, so that no change is missed.
            let changed = pin!(self.changed.notified());
            let left = left(&self.state());
            if left.is_zero() {
                return;
            }
            tokio::select! {
                biased;
                () = changed => {}
                slept = sleep_until(home, Instant::now() + left.min(LEASE_CHECK_INTERVAL)) => {
                    if slept.is_err() {
                        return;
                    }
                }
            }
        }
    }

    /// Applies `change` and wakes the waiting futures, unless the lease is lost.
    fn change(&self, change: impl FnOnce(&mut LeaseState)) {
        let mut state = self.state();
        if state.loss.is_none() {
            change(&mut state);
            drop(state);
            self.changed.notify_waiters();
        }
    }

    /// Locks the state for a change that does not depend on the time.
    fn lock(&self) -> MutexGuard<'_, LeaseState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state, and records the loss if its time has come.
    fn state(&self) -> MutexGuard<'_, LeaseState> {
        let mut state = self.lock();
        state.now = state.validity.clock.now();
        if state.loss.is_none() && state.until_loss().is_zero() {
            let loss = match (state.policy, state.reaches_max_hold()) {
                (LossPolicy::Notice(_) | LossPolicy::DefaultNotice(_), false) => Loss::Expired,
                _ => Loss::MaxHold,
            };
            self.lose(&mut state, loss);
        }
        state
    }

    /// Records a loss, and logs it if a ticket still relies on the lease.
    fn lose(&self, state: &mut LeaseState, loss: Loss) {
        state.loss = Some(loss);
        if let Some(holding) = state.holding.take() {
            let (key, token) = (&holding.1, self.token);
            // An obstacle, which is what keeps calls from the leader, explains the loss only if a
            // renewal has failed. After a pause of this process, none was tried.
            let obstacle = self.dispatcher.obstacle();
            let obstacle = obstacle.filter(|_| state.has_unanswered_renewal);
            let obstacle = obstacle.map_or_else(String::new, |obstacle| format!(": {obstacle}"));
            // Suggest `.renew()` only to a holder that never renewed. One that renews by hand wants
            // to lose its lock when it stalls.
            let is_renewed = state.is_renewing || state.is_renewed_by_hand;
            let advice = match loss == Loss::Expired && !is_renewed {
                true if !self.is_renewable => " (an old server cannot renew it)",
                true => " (work that can outlast its lease needs `.renew()`)",
                false => "",
            };
            logging::warn!(%key, %token, "lock lost: {loss}{advice}{obstacle}");
            self.dispatcher.holdings.remove(holding);
        }
    }
}
