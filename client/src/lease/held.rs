//! The lease of a ticket: how much is left, how renewals extend it, and why it was lost.
//!
//! Fault answered: a holder that was told to stop and then finds its lock valid again, because a
//! late renewal arrived. Every reading and every extension first checks, under one lock, whether
//! the lease has been lost, and a loss is permanent. No task or connection is needed to notice it.

use std::fmt;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use wire::Lease;

use crate::call::request::whole_seconds;
use crate::clock::{LeaseValidity, sleep_until};

/// The interval at which a waiting future reads the clock. Its timer stops while the machine
/// sleeps, the clock does not.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a lock is no longer held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// The lease expired by the client's own clock: it was not renewed in time.
    Expired,
    /// The server refused a renewal. The lock was released by force or by its token, the server
    /// lost it in a restart or recovery, or the identity lost its right to it.
    Refused,
    /// The maximum hold was reached: that of the request, or that of the identity.
    MaxHold,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "the lease expired",
            Self::Refused => "the server refused to renew the lease",
            Self::MaxHold => "the maximum hold was reached",
        })
    }
}

/// The state that a ticket shares with its renewals and with the futures that wait for its end.
pub(crate) struct HeldLease {
    state: Mutex<LeaseState>,
    changed: Notify,
}

struct LeaseState {
    validity: LeaseValidity,
    /// The caller's maximum hold.
    hold: Option<LeaseValidity>,
    /// The lease counts as lost when no more than this is left.
    notice: Duration,
    /// True if the server will not extend the lease any further.
    is_capped: bool,
    renewals: u64,
    loss: Option<Loss>,
}

impl LeaseState {
    fn remaining(&self) -> Duration {
        let remaining = self.validity.remaining();
        match (self.loss, self.hold) {
            (Some(_), _) => Duration::ZERO,
            (None, Some(hold)) => remaining.min(hold.remaining()),
            (None, None) => remaining,
        }
    }

    /// Returns whether a renewal would add nothing.
    fn is_final(&self) -> bool {
        self.is_capped || self.hold.is_some_and(|hold| self.validity.outlasts(&hold))
    }
}

impl HeldLease {
    pub(crate) fn new(validity: LeaseValidity, notice: Duration) -> Self {
        Self {
            state: Mutex::new(LeaseState {
                validity,
                hold: None,
                notice,
                is_capped: false,
                renewals: 0,
                loss: None,
            }),
            changed: Notify::new(),
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.state().remaining()
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.state().loss
    }

    pub(crate) fn renewals(&self) -> u64 {
        self.state().renewals
    }

    /// Ends the lease after `length` from now at the latest.
    pub(crate) fn limit_hold(&self, length: Duration) {
        self.change(|state| {
            let clock = state.validity.clock;
            state.hold = Some(LeaseValidity {
                since: clock.now(),
                length,
                clock,
            });
        });
    }

    /// Returns the lease to ask for: `full`, or less if the maximum hold ends before that.
    pub(crate) fn next_lease(&self, full: Lease) -> Lease {
        let hold = self.state().hold;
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
        });
    }

    /// Takes the server's refusal of a renewal.
    pub(crate) fn refuse(&self) {
        self.change(|state| state.loss = Some(Loss::Refused));
    }

    /// Returns when the lease is lost, or at once if no timer is left.
    pub(crate) async fn lost(&self, home: &Handle) -> Loss {
        let until_notice = |state: &LeaseState| state.remaining().saturating_sub(state.notice);
        self.wait(home, until_notice).await;
        self.loss().unwrap_or(Loss::Expired)
    }

    /// Returns true when no more than `rest` is left and a renewal would help, or false when the
    /// lease is lost.
    pub(crate) async fn renewal_due(&self, rest: Duration, home: &Handle) -> bool {
        self.wait(home, |state| match state.is_final() {
            true => state.remaining(),
            false => state
                .remaining()
                .min(state.validity.remaining().saturating_sub(rest)),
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

    /// Locks the state, and records the loss if its time has come.
    fn state(&self) -> MutexGuard<'_, LeaseState> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.loss.is_none() && state.remaining() <= state.notice {
            state.loss = Some(match state.is_final() {
                true => Loss::MaxHold,
                false => Loss::Expired,
            });
        }
        state
    }
}
