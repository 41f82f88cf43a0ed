//! One call for one key: its attempts under one claim, until a grant or the end of its wait.
//!
//! Without [`ask_again`](crate::Acquire::ask_again) there is one attempt. With it, another follows
//! when the connection is lost or another node leads, after a pause when the server is busy, and
//! shortly before the longest wait that a frame can carry expires.
//!
//! Fault answered: two grants in use for one call. The future of an attempt is dropped before the
//! next one is submitted, so a grant for an older attempt cannot reach the caller.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{Key, Lease, Owner};

use crate::Error;
use crate::call::claim::{CallClaim, ClaimTerms};
use crate::call::request::{AcquireCall, Call, Grant, Permit};
use crate::call::state::check_grant;
use crate::clock::timeout_at;
use crate::connection::dispatcher::Dispatcher;

/// The longest wait in a frame.
pub(crate) const FRAME_WAIT_MAX: Duration = Duration::from_secs(u8::MAX as u64);

/// The time after which a longer wait sends its next attempt, which keeps its place in the queue.
const REPEAT_AFTER: Duration = Duration::from_secs(250);

/// The longest time by which a server's wait can end after the call's. The server counts whole
/// seconds.
const ROUNDING_MAX: Duration = Duration::from_secs(1);

/// The pause after the first refusal by a busy server. It doubles up to [`BUSY_PAUSE_MAX`].
const BUSY_PAUSE_FIRST: Duration = Duration::from_millis(50);
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The arguments of a request, checked.
#[derive(Clone)]
pub(crate) struct CheckedAcquire {
    pub(crate) terms: ClaimTerms,
    pub(crate) lease: Lease,
    pub(crate) budget: Duration,
    pub(crate) immediate: bool,
    pub(crate) await_answer: bool,
    pub(crate) deadline: Instant,
    /// Called before an attempt that follows a lost one.
    pub(crate) notice: fn(),
}

impl CheckedAcquire {
    /// Asks for `key` and returns a grant that is released when it is dropped.
    pub(crate) async fn grant(
        &self,
        dispatcher: &Arc<Dispatcher>,
        key: &Key,
    ) -> Result<Grant, Error> {
        let permit = Arc::new(dispatcher.limits.admit_acquire(self.deadline).await?);
        let claim = CallClaim::draw(dispatcher.clone(), key.clone(), self.terms.clone())?;
        let mut attempts = Attempts {
            request: self,
            dispatcher,
            claim,
            number: 1,
            permit: Some(permit),
        };
        let mut grant = attempts.until_answered().await?;
        // If one of these fails, the grant is released or withdrawn.
        let remaining = grant.validity.remaining();
        let latest = self.latest(self.deadline);
        check_grant(Instant::now(), latest, remaining, self.budget)?;
        if !attempts.claim.keep() {
            return Err(Error::Indeterminate);
        }
        grant.arm();
        Ok(grant)
    }

    /// Returns the latest time at which the caller takes a grant for a wait until `deadline`.
    fn latest(&self, deadline: Instant) -> Instant {
        if self.await_answer || deadline < self.deadline {
            deadline + ROUNDING_MAX
        } else {
            deadline
        }
    }
}

/// A call in progress. Its drop withdraws the claim, unless that was kept.
struct Attempts<'a> {
    request: &'a CheckedAcquire,
    dispatcher: &'a Dispatcher,
    claim: Arc<CallClaim>,
    number: u32,
    /// The call's place under the limit. A call that retries keeps it between its attempts, so
    /// that a client which is being closed waits for its withdrawal.
    permit: Option<Arc<Permit>>,
}

impl Attempts<'_> {
    async fn until_answered(&mut self) -> Result<Grant, Error> {
        if !self.request.terms.retries {
            return self.attempt(self.request.deadline).await;
        }
        // True once a request of level 1 was lost. No later answer tells what became of it.
        let mut is_unknown = false;
        let mut pause = BUSY_PAUSE_FIRST;
        let error = loop {
            let deadline = self.request.deadline.min(Instant::now() + FRAME_WAIT_MAX);
            match self.attempt_until_repeat(deadline).await {
                Some(Ok(grant)) => return Ok(grant),
                Some(Err(error)) => {
                    let was_claimed = self.claim.was_sent(self.number);
                    is_unknown |= error.is_unanswered() && !was_claimed;
                    let retries = match error {
                        // At level 1, `B` may also mean that the key is forbidden.
                        Error::Busy if was_claimed && !self.request.immediate => {
                            self.pause(&mut pause).await;
                            true
                        }
                        Error::Busy => false,
                        _ if error.is_unanswered() => true,
                        _ => deadline < self.request.deadline && error.is_temporary(),
                    };
                    if !retries || !self.is_open() {
                        break error;
                    }
                    if error.is_unanswered() {
                        (self.request.notice)();
                    }
                }
                None => {}
            }
            self.number = self.number.checked_add(1).ok_or(Error::Indeterminate)?;
        };
        // If an earlier attempt held the key, the last one would have replaced it and not waited.
        let is_settled =
            matches!(error, Error::Timeout | Error::Forbidden) || !self.claim.has_open_attempt();
        match is_settled && !is_unknown {
            true if self.dispatcher.is_closing() && error.is_temporary() => Err(Error::Closed),
            true => Err(error),
            false => Err(Error::Indeterminate),
        }
    }

    /// Returns whether there is time for another attempt, and a client to send it.
    fn is_open(&self) -> bool {
        Instant::now() < self.request.deadline && !self.dispatcher.is_closing()
    }

    /// Waits for half to all of `pause`, and doubles it. If that leaves too little time for an
    /// answer to another attempt, waits until the deadline.
    async fn pause(&self, pause: &mut Duration) {
        let share = f64::from((self.dispatcher.settings.random)()) / f64::from(u32::MAX);
        let mut until = Instant::now() + pause.mul_f64(0.5 + 0.5 * share);
        if until + BUSY_PAUSE_FIRST >= self.request.deadline {
            until = self.request.deadline;
        }
        *pause = (*pause * 2).min(BUSY_PAUSE_MAX);
        self.dispatcher.pause_until(until).await;
    }

    /// Makes one attempt. Returns `None` if it is still queued when the next one is due.
    async fn attempt_until_repeat(&mut self, deadline: Instant) -> Option<Result<Grant, Error>> {
        if deadline == self.request.deadline {
            return Some(self.attempt(deadline).await);
        }
        let (claim, number) = (Arc::clone(&self.claim), self.number);
        let home = &self.dispatcher.settings.runtime;
        let mut attempt = pin!(self.attempt(deadline));
        match timeout_at(home, Instant::now() + REPEAT_AFTER, &mut attempt).await {
            // A request of level 1 cannot be replaced, so it runs to its end.
            None if !claim.was_sent(number) => Some(attempt.await),
            outcome => outcome,
        }
    }

    /// Makes one request and awaits its answer.
    async fn attempt(&mut self, deadline: Instant) -> Result<Grant, Error> {
        let (request, dispatcher) = (self.request, self.dispatcher);
        let permit = match request.terms.retries {
            true => self.permit.clone(),
            false => self.permit.take(),
        };
        let owner = dispatcher.next_owner().ok_or(Error::Closed)?;
        let latest = request.latest(deadline);
        // Declared first, so it is dropped after the receiver: a call that is handed on meanwhile
        // is then seen to be cancelled.
        let mut cancel = CancelOnDrop {
            dispatcher,
            owner,
            answered: false,
        };
        let (reply, answer) = oneshot::channel();
        dispatcher.submit(Call::Acquire(AcquireCall {
            owner,
            claim: Arc::clone(&self.claim),
            attempt: self.number,
            lease: request.lease,
            immediate: request.immediate,
            deadline,
            await_answer: latest > deadline,
            was_queued: false,
            reply,
            permit: permit.expect("a call that does not retry makes one attempt"),
        }));
        let answer = dispatcher.receive(answer, latest).await;
        cancel.answered = true;
        answer
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        self.claim.end();
    }
}

/// Cancels the request if the caller's future is dropped before the answer.
struct CancelOnDrop<'a> {
    dispatcher: &'a Dispatcher,
    owner: Owner,
    answered: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.dispatcher.cancel_acquire(self.owner);
        }
    }
}
