//! The lease of a ticket: how much is left, how renewals extend it, and why it was lost.
//!
//! Fault answered: a holder that was told to stop and then finds its lock valid again, because a
//! late renewal arrived. Every reading and every extension first checks, under one lock, whether
//! the lease has been lost, and a loss is permanent. No task or connection is needed to notice it.
//!
//! Handles: a holder that learns of the loss when the next one has already begun. The lease counts
//! as lost a [notice](LossPolicy::Notice) before its deadline, which is the holder's time to stop.
//! A maximum hold is no failure, so its signal also waits for the holder's first work budget. So
//! does any signal of a block, whose caller has declared that the work may take that long.
//!
//! Handles: a healthy holder that stalls, and loses a lock that it could still renew. A default
//! notice is meant for an outage, so it applies only once a renewal has gone unanswered. That time
//! is counted in ticks, so a stall counts as one. The deadline itself always applies.
//!
//! Handles: work that blocks the thread of its renewals, and checks the lease between its steps.
//! No renewal is ever tried for it, so a [check](HeldLease::check) applies the default notice at
//! once. Otherwise the work would begin a step that outlasts the lease.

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

/// The interval at which a waiting future reads the clock. Its timer stops while the machine
/// sleeps, the clock does not.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The ticks for which a renewal must have been due before a default notice applies.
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
    /// When no more than this is left.
    Notice(Duration),
    /// The same, but only once a renewal has been tried for [`TRY_TICKS`].
    DefaultNotice(Duration),
    /// Only at the maximum hold. Otherwise it takes a refusal.
    UntilRefused,
}

impl LossPolicy {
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
    /// reading the clocks is the largest cost of a short block.
    now: ClockReading,
    validity: LeaseValidity,
    /// The caller's maximum hold.
    max_hold: Option<LeaseValidity>,
    policy: LossPolicy,
    /// One work budget, counted from when the caller got the ticket.
    budget: Option<LeaseValidity>,
    /// True if no failed renewal may cut that budget short.
    keeps_budget: bool,
    /// The ticks for which the next renewal has been due.
    tried_ticks: u32,
    /// True if a renewal was started, and none has succeeded since.
    has_unanswered_renewal: bool,
    /// True if the server will not extend the lease any further.
    is_capped: bool,
    /// True if the lease is renewed automatically.
    is_renewing: bool,
    /// True if the holder has asked for a renewal itself, before any loss.
    is_renewed_by_hand: bool,
    /// True if a job runs under it, so that it is still renewed after the client was closed.
    has_running_job: bool,
    /// True if a release fires the lost signal.
    signals_release: bool,
    renewals: u64,
    loss: Option<Loss>,
    /// `None` once the lease is lost or its ticket is gone.
    holding: Option<Holding>,
}

impl LeaseState {
    fn left(&self, span: LeaseValidity) -> Duration {
        span.remaining_at(self.now)
    }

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
                // At a maximum hold nothing has failed, so work within its budget may finish.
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

    fn awaits_renewal_try(&self) -> bool {
        self.tried_ticks < TRY_TICKS && !self.reaches_max_hold()
    }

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

    /// Returns whether a renewal would add nothing.
    fn reaches_max_hold(&self) -> bool {
        self.is_capped
            || self
                .max_hold
                .is_some_and(|hold| self.validity.outlasts(&hold))
    }
}

impl HeldLease {
    /// Takes the lease of a grant that the current task or thread has acquired with `limit`.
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

    /// Answers the holder's own question, which does not wait for a renewal's try.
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

    /// Returns whether the lease is within its default notice, and a renewal will decide its fate.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.state().is_in_doubt()
    }

    /// Counts the ticks in which a renewal was due, unless the ticket is gone.
    pub(super) fn add_tried_ticks(&self, ticks: u32) {
        self.change(|state| {
            if state.holding.is_some() {
                state.tried_ticks = state.tried_ticks.saturating_add(ticks);
            }
        });
    }

    /// Sets the policy of a holder whose work `budget` begins now.
    pub(crate) fn set_policy(&self, policy: LossPolicy, budget: Duration, keeps_budget: bool) {
        self.change(|state| {
            (state.policy, state.keeps_budget) = (policy, keeps_budget);
            state.budget = Some(state.starting_now(budget));
        });
    }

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
    /// The lease still runs out for those that wait for its end, but that is no loss to log.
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

    /// Returns the lease to ask for: `full`, or less if the maximum hold ends before that.
    pub(crate) fn next_lease(&self, full: Lease) -> Lease {
        let hold = self.state().max_hold;
        let seconds = hold.and_then(|hold| u8::try_from(whole_seconds(hold.remaining())?).ok());
        let shorter = seconds.and_then(|seconds| Lease::from_seconds(seconds.max(1)).ok());
        shorter.map_or(full, |shorter| shorter.min(full))
    }

    /// Takes the server's answer to a renewal of `asked`.
    pub(crate) fn extend(&self, renewed: LeaseValidity, asked: Lease) {
        self.change(|state| {
            state.is_capped |= renewed.length < Duration::from_nanos(asked.nanos());
            if renewed.outlasts(&state.validity) {
                state.validity = renewed;
            }
            state.renewals += 1;
            state.tried_ticks = 0;
            state.has_unanswered_renewal = false;
        });
    }

    /// Takes the server's refusal of a renewal.
    pub(crate) fn renewal_refused(&self) {
        self.change(|state| self.lose(state, Loss::Refused));
    }

    /// Returns when the lease is lost, or at once if no timer is left.
    pub(crate) async fn lost(&self, home: &Handle) -> Loss {
        self.wait(home, LeaseState::until_loss).await;
        self.loss().unwrap_or(Loss::Expired)
    }

    /// Returns true when no more than `rest` is left and a renewal would help, or false when the
    /// lease is lost.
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

    /// Returns when there have been more than `renewals` renewals.
    pub(crate) async fn renewed_after(&self, renewals: u64) {
        loop {
            let changed = self.changed.notified();
            if self.renewals() > renewals {
                return;
            }
            changed.await;
        }
    }

    /// Returns when `left` is zero.
    async fn wait(&self, home: &Handle, left: impl Fn(&LeaseState) -> Duration) {
        loop {
            // Made before the state is read, so that no change is missed.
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

    /// Changes a lease that is not lost.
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
            // An obstacle explains the loss only if a renewal has failed. After a pause of this
            // process, none was tried.
            let obstacle = self.dispatcher.obstacle();
            let obstacle = obstacle.filter(|_| state.has_unanswered_renewal);
            let obstacle = obstacle.map_or_else(String::new, |obstacle| format!(": {obstacle}"));
            // A holder that renews by hand wants to lose its lock when it stalls.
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
