//! One acquire of one key, from its first attempt to a grant or the end of its wait. An *attempt*
//! is one request to the server. All attempts of a call share a *claim*, by which the server lets a
//! later one replace an earlier one.
//!
//! With [`retry`](crate::Acquire::retry), another attempt follows when the connection is lost or
//! another node leads, and after a pause when the server is busy. One request can wait for at most
//! 255 s, so a call that waits for 600 s also sends new attempts after 250 s and 500 s. Any call
//! sends another attempt when the server has dropped the last one because the client was silent.
//! [`retry`](super::retry) has the table.
//!
//! Handles: two grants in use for one call. The future of an attempt is dropped before the next one
//! is submitted, so a grant for an older attempt cannot reach the caller.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{Cause, Key, Lease, Owner};

use super::carrier::Carrier;
use super::claim::{CallClaim, ClaimTerms};
use super::limits::Permit;
use super::request::{AcquireCall, Call, Grant};
use super::retry::{AttemptEnd, RetryState, RetryStep, after};
use super::state::check_grant;
use crate::clock::timeout_at;
use crate::{AcquireError, BusyCause, Error};

/// The maximum wait of one request.
pub(crate) const FRAME_WAIT_MAX: Duration = Duration::from_secs(u8::MAX as u64);

/// The time after which a longer wait sends its next attempt, which keeps its place in the queue.
const REPEAT_AFTER: Duration = Duration::from_secs(250);

/// The longest time by which a server's wait can end after the call's. The server counts whole
/// seconds.
const ROUNDING_MAX: Duration = Duration::from_secs(1);

/// The pause after the first refusal by a busy server. It doubles up to [`BUSY_PAUSE_MAX`].
pub(crate) const BUSY_PAUSE_FIRST: Duration = Duration::from_millis(50);
pub(crate) const BUSY_PAUSE_MAX: Duration = Duration::from_secs(1);

type RetryListener = dyn Fn(&AcquireError) + Send + Sync;

/// The caller's function that is called before a retry, if there is one.
#[derive(Clone, Default)]
pub(crate) struct OnRetry(pub(crate) Option<Arc<RetryListener>>);

impl OnRetry {
    fn notify(&self, failure: &AcquireError) {
        if let Some(listener) = &self.0 {
            listener(failure);
        }
    }
}

impl fmt::Debug for OnRetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnRetry(..)")
    }
}

/// The arguments of an acquire, after they have been checked.
#[derive(Clone)]
pub(crate) struct CheckedAcquire {
    pub(crate) terms: ClaimTerms,
    pub(crate) lease: Lease,
    /// The work budget. A grant with less than this left of its lease is given back.
    pub(crate) budget: Duration,
    /// True for a wait of 0: the server grants or refuses at once.
    pub(crate) immediate: bool,
    /// True if the call ends with the server's wait, which can be a second after `deadline`.
    pub(crate) await_answer: bool,
    /// The end of the whole call's wait.
    pub(crate) deadline: Instant,
    pub(crate) on_retry: OnRetry,
}

impl CheckedAcquire {
    /// Acquires `key` and returns a grant that is released when it is dropped.
    pub(crate) async fn grant(
        &self,
        carrier: &Arc<impl Carrier>,
        key: &Key,
    ) -> Result<Grant, AcquireError> {
        let permit = Arc::new(carrier.limits().admit_acquire(self.deadline).await?);
        let claim = CallClaim::draw(carrier.clone(), key.clone(), self.terms.clone())?;
        let mut attempts = Attempts {
            request: self,
            carrier: &**carrier,
            claim,
            number: 1,
            busy_pause: BUSY_PAUSE_FIRST,
            permit: Some(permit),
        };
        let mut grant = attempts.until_answered().await?;
        // If a check below fails, dropping `attempts` withdraws the claim. A grant without a claim
        // releases itself when it is dropped.
        let remaining = grant.validity.remaining();
        let latest = self.grant_deadline(self.deadline);
        check_grant(Instant::now(), latest, remaining, self.budget)?;
        // Closing may have withdrawn the claim since the grant arrived.
        if !attempts.claim.end_with_ticket() {
            return Err(Error::Indeterminate.into());
        }
        grant.backlog.clone_from(&self.terms.backlog);
        grant.arm();
        Ok(grant)
    }

    /// Returns the latest time at which the caller accepts a grant for an attempt that waits until
    /// `deadline`. That is later than `deadline` if the caller has asked to await the server's
    /// reply, or if the call's own wait lasts longer than this attempt's.
    fn grant_deadline(&self, deadline: Instant) -> Instant {
        if self.await_answer || deadline < self.deadline {
            deadline + ROUNDING_MAX
        } else {
            deadline
        }
    }
}

/// A call in progress. Unless it ends with a ticket, dropping it withdraws any *open* attempt: one
/// that was sent with the claim, and may hold the key or wait for it.
struct Attempts<'a, C> {
    request: &'a CheckedAcquire,
    carrier: &'a C,
    claim: Arc<CallClaim>,
    /// The number of the current attempt, from 1.
    number: u32,
    /// The pause after the next refusal by a busy server, before jitter.
    busy_pause: Duration,
    /// The call's place under the limit. A call that retries keeps it between its attempts, so
    /// that a client which is being closed waits for its withdrawal.
    permit: Option<Arc<Permit>>,
}

impl<C: Carrier> Attempts<'_, C> {
    /// Makes attempts until one is granted, or the call fails.
    async fn until_answered(&mut self) -> Result<Grant, AcquireError> {
        let mut state = match self.request.terms.retries {
            true => RetryState::Retrying,
            false => RetryState::Once,
        };
        loop {
            let deadline = self.request.deadline.min(Instant::now() + FRAME_WAIT_MAX);
            let (end, failure) = match self.attempt_until_repeat(deadline).await {
                Some(Ok(grant)) => return Ok(grant),
                Some(Err(error)) => self.classify(error, deadline),
                // The attempt is still queued on the server, and the next one takes its place.
                None => (AttemptEnd::FrameExpired, Error::Indeterminate.into()),
            };
            let step;
            (state, step) = after(state, end);
            if matches!(step, RetryStep::Retry | RetryStep::RetryLater) && self.can_try_again() {
                self.request.on_retry.notify(&failure);
            }
            if step == RetryStep::RetryLater {
                self.pause().await;
            }
            if step == RetryStep::Fail || !self.can_try_again() {
                return Err(self.final_error(state, failure));
            }
            self.number = self.number.checked_add(1).ok_or(Error::Indeterminate)?;
        }
    }

    /// Returns how a failed attempt ended, for the retry table, and its error with the causes.
    /// `deadline` is the attempt's own, which may be earlier than the call's.
    fn classify(&self, error: Error, deadline: Instant) -> (AttemptEnd, AcquireError) {
        let (refusal, is_claimed) = (self.claim.take_refusal(), self.claim.was_sent(self.number));
        // With retries, a refused auth token or certificate makes the attempt wait for new
        // credentials. If that lasted until its deadline, they may still arrive in time for the
        // next attempt.
        let is_transient = error.is_temporary()
            || matches!(error, Error::Auth | Error::Protocol) && Instant::now() >= deadline;
        let has_busy_cause = refusal.and_then(BusyCause::of).is_some();
        let end = match error {
            _ if refusal == Some(Cause::Silent) => AttemptEnd::Dropped,
            // Without a cause, busy may also mean that the key is forbidden.
            Error::Busy if has_busy_cause && !self.request.immediate => AttemptEnd::Busy,
            Error::Busy => AttemptEnd::Failed,
            _ if error.is_unanswered() && is_claimed => AttemptEnd::Lost,
            _ if error.is_unanswered() => AttemptEnd::LostUnclaimed,
            // Only this attempt's part of a longer wait has expired.
            _ if is_transient && deadline < self.request.deadline => AttemptEnd::FrameExpired,
            _ => AttemptEnd::Failed,
        };
        // An obstacle is what keeps calls from reaching the leader, so it cannot explain an error
        // that the leader replied with.
        let is_from_leader = matches!(error, Error::Timeout | Error::Busy | Error::Forbidden);
        let mut failure = AcquireError::new(error, refusal);
        if !is_from_leader {
            failure.obstacle = self.carrier.obstacle();
        }
        (end, failure)
    }

    /// Returns the error of the whole call, given that of its last attempt. It becomes
    /// `Indeterminate` if an earlier attempt may hold the key.
    fn final_error(&self, state: RetryState, mut failure: AcquireError) -> AcquireError {
        // A timeout proves that no earlier attempt under the claim holds the key: the last attempt
        // would have replaced that grant instead of waiting. It proves nothing about a lost attempt
        // without the claim, so `InDoubt` below ignores it.
        let is_definitive = matches!(failure.error, Error::Timeout)
            || failure.refusal == Some(Cause::Forbidden)
            || !self.claim.has_open_attempt();
        // A closing client cannot try again, so it reports the close instead of a temporary error.
        let is_closed = self.carrier.is_closing() && failure.error.is_temporary();
        failure.error = match state {
            RetryState::Once => return failure,
            RetryState::Retrying if is_definitive && is_closed => {
                self.carrier.limits().closed_error()
            }
            RetryState::Retrying if is_definitive => return failure,
            RetryState::Retrying | RetryState::InDoubt => Error::Indeterminate,
        };
        failure
    }

    /// Returns whether there is time for another attempt, and a client to send it.
    fn can_try_again(&self) -> bool {
        Instant::now() < self.request.deadline && !self.carrier.is_closing()
    }

    /// Waits for a random 50 % to 100 % of the busy pause, and doubles that pause. If too little
    /// time would be left for the reply to another attempt, waits until the deadline.
    async fn pause(&mut self) {
        let share = f64::from(self.carrier.random()) / f64::from(u32::MAX);
        let mut until = Instant::now() + self.busy_pause.mul_f64(0.5 + 0.5 * share);
        if until + BUSY_PAUSE_FIRST >= self.request.deadline {
            until = self.request.deadline;
        }
        self.busy_pause = (self.busy_pause * 2).min(BUSY_PAUSE_MAX);
        self.carrier.pause_until(until).await;
    }

    /// Makes one attempt. Returns `None` if it is still queued after [`REPEAT_AFTER`], when the
    /// next attempt is due.
    async fn attempt_until_repeat(&mut self, deadline: Instant) -> Option<Result<Grant, Error>> {
        // An attempt that covers the rest of the wait needs no successor.
        if deadline == self.request.deadline {
            return Some(self.attempt(deadline).await);
        }
        let (claim, number) = (Arc::clone(&self.claim), self.number);
        let home = self.carrier.runtime();
        let mut attempt = pin!(self.attempt(deadline));
        match timeout_at(home, Instant::now() + REPEAT_AFTER, &mut attempt).await {
            // An attempt without its claim cannot be replaced, so it runs to its end.
            None if !claim.was_sent(number) => Some(attempt.await),
            outcome => outcome,
        }
    }

    /// Submits one request, and awaits its result.
    async fn attempt(&mut self, deadline: Instant) -> Result<Grant, Error> {
        let (request, carrier) = (self.request, self.carrier);
        let permit = match request.terms.retries {
            true => self.permit.clone(),
            false => self.permit.take(),
        };
        let permit = match permit {
            Some(permit) => permit,
            // A call without retries passed its place to the previous attempt, which the server has
            // dropped.
            None => Arc::new(carrier.limits().admit_acquire(deadline).await?),
        };
        let owner = carrier.next_owner().ok_or(Error::Closed)?;
        let latest = request.grant_deadline(deadline);
        // Declared first, so that it is dropped after the receiver. If the request is moving
        // between sessions just then, the cancellation misses it, but the dispatcher sees that the
        // receiver is gone.
        let mut cancel = CancelOnDrop {
            carrier,
            owner,
            answered: false,
        };
        let (reply, answer) = oneshot::channel();
        carrier.submit(Call::Acquire(AcquireCall {
            owner,
            claim: Arc::clone(&self.claim),
            attempt: self.number,
            lease: request.lease,
            immediate: request.immediate,
            deadline,
            await_answer: latest > deadline,
            was_queued: false,
            reply,
            permit,
        }));
        let answer = carrier.receive(answer, latest).await;
        cancel.answered = true;
        answer
    }
}

impl<C> Drop for Attempts<'_, C> {
    fn drop(&mut self) {
        self.claim.end_without_ticket();
    }
}

/// Cancels the request if the caller's future is dropped before the result arrives.
struct CancelOnDrop<'a, C: Carrier> {
    carrier: &'a C,
    owner: Owner,
    answered: bool,
}

impl<C: Carrier> Drop for CancelOnDrop<'_, C> {
    fn drop(&mut self) {
        if !self.answered {
            self.carrier.cancel_acquire(self.owner);
        }
    }
}
