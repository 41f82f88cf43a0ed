//! The calls on their way from the caller to a connection, perhaps on to another one, and back.
//!
//! A call is a value and always has exactly one owner: the dispatcher's queue, or the pending
//! requests of one session. The owner answers it or hands it on. So "no byte of it was sent" is
//! known and not guessed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{
    Attributes, Claim, Holders, Key, Lease, Owner, Reply, Request, StickForm, Token, Version, Wait,
    name,
};

use crate::Error;
use crate::call::backlog::{Backlog, EndingClaim};
use crate::call::claim::CallClaim;
use crate::call::limits::{CallLimits, Permit};
use crate::clock::{ClockReading, LeaseValidity};

/// The time for which a release is tried, reconnects included.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which the answer to a request without a caller is awaited before the connection is
/// closed.
pub(crate) const LATE_ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);

/// A call that some connection is to carry.
pub(crate) enum Call {
    Acquire(AcquireCall),
    Release(ReleaseCall),
    Repeatable(RepeatableCall),
}

/// An acquire without an answer.
pub(crate) struct AcquireCall {
    pub(crate) owner: Owner,
    /// The key and the claim.
    pub(crate) claim: Arc<CallClaim>,
    pub(crate) attempt: u32,
    pub(crate) lease: Lease,
    /// True for one immediate try: the wait in the frame is 0.
    pub(crate) immediate: bool,
    /// The latest end of the call.
    pub(crate) deadline: Instant,
    /// True if the call, once it is sent, ends when the server's wait does. The server counts whole
    /// seconds, so that can be later than the deadline.
    pub(crate) await_answer: bool,
    /// True if a server that led had the request in its queue before it refused the session.
    pub(crate) was_queued: bool,
    pub(crate) reply: oneshot::Sender<Result<Grant, Error>>,
    /// Shared by the attempts of a call.
    pub(crate) permit: Arc<Permit>,
}

impl AcquireCall {
    /// Returns the wait for a frame that is sent at `now`: what is left, rounded up to seconds.
    pub(crate) fn wait(&self, now: Instant) -> Wait {
        if self.immediate {
            return Wait(0);
        }
        let remaining = whole_seconds(self.deadline.saturating_duration_since(now));
        Wait(
            remaining
                .and_then(|seconds| u8::try_from(seconds).ok())
                .unwrap_or(u8::MAX),
        )
    }

    /// Returns whether the caller has dropped its future.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.reply.is_closed()
    }

    /// Answers the caller. Its place under the limit stays taken until the permit is dropped.
    pub(crate) fn answer(self, answer: Result<Grant, Error>) -> Arc<Permit> {
        if answer.is_err() && !self.claim.may_continue() {
            // Not left to the caller, which may run only after the client has been closed.
            self.claim.end_without_ticket();
        }
        // If the caller is gone, the answer is dropped here, and a grant in it is released.
        let _ = self.reply.send(answer);
        self.permit
    }

    /// Ends the call with this error. If no server that leads took it in the end, but one had it in
    /// its queue before, others held the lock: that is a timeout.
    pub(crate) fn fail(self, error: Error) {
        let error = match error {
            Error::NoLeader | Error::NotConnected | Error::UnknownReason { sent: false, .. }
                if self.was_queued =>
            {
                Error::Timeout
            }
            error => error,
        };
        drop(self.answer(Err(error)));
    }
}

/// The time and the place at which a connection wrote the frame of a call.
#[derive(Clone, Copy)]
pub(crate) struct SentFrame {
    pub(crate) at: ClockReading,
    /// The number of bytes on the connection before it.
    pub(crate) offset: u64,
}

impl SentFrame {
    /// Returns whether a byte of it may have been sent, if the socket took `bytes_taken` in all.
    pub(crate) fn is_possible(self, bytes_taken: u64) -> bool {
        self.offset < bytes_taken
    }
}

/// The result of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseOutcome {
    /// The release ended the grant: the lock was held until then.
    Released,
    /// The grant had ended before: its lease was over, or its token had been released. A ticket
    /// that was already [lost](crate::Ticket::lost) always reports this.
    NotCurrent,
    /// The grant has ended, but it is unknown whether the lock was held until the release began.
    /// Either an earlier try of this release may have ended the grant, and its reply was lost. Or a
    /// ticket's release began within the lease, and the reply came after the lease had expired.
    Over,
}

/// The channel for the answer to a release.
type ReleaseReply = oneshot::Sender<Result<ReleaseOutcome, Error>>;

/// The caller of a release. After a change of leader the release may be sent to the new leader,
/// too; both tries share the caller, and the first answer is the one that counts.
#[derive(Clone)]
pub(crate) struct ReleaseCaller(Arc<Mutex<Option<ReleaseReply>>>);

impl ReleaseCaller {
    pub(crate) fn new(reply: ReleaseReply) -> Self {
        Self(Arc::new(Mutex::new(Some(reply))))
    }

    /// Answers the caller unless another try did. `was_sent` tells whether a try before this one
    /// may have ended the grant.
    pub(crate) fn answer(&self, answer: Result<ReleaseOutcome, Error>, was_sent: bool) {
        let answer = match answer {
            Ok(ReleaseOutcome::NotCurrent) if was_sent => Ok(ReleaseOutcome::Over),
            answer => answer,
        };
        let reply = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(reply) = reply {
            // A caller that is gone needs no answer.
            let _ = reply.send(answer);
        }
    }
}

/// A release without an answer.
pub(crate) struct ReleaseCall {
    pub(crate) key: Key,
    pub(crate) token: Token,
    /// With it, the release cannot end another holder's grant that has the same token, as happens
    /// after a single server has restarted.
    pub(crate) claim: Option<EndingClaim>,
    /// For a release with a claim. Drawn anew whenever the call is submitted.
    pub(crate) owner: Owner,
    /// The time at which it is given up; the backlog or the lease ends the grant then.
    pub(crate) deadline: Instant,
    /// True if a byte of it may have been sent, on any connection.
    pub(crate) sent: bool,
    /// `None` for a release in the background.
    pub(crate) caller: Option<ReleaseCaller>,
    pub(crate) _permit: Permit,
}

impl ReleaseCall {
    pub(crate) fn answer(self, answer: Result<ReleaseOutcome, Error>) {
        if let (Err(_), Some(claim)) = (&answer, &self.claim) {
            claim.move_to_backlog(&self.key, Some(self.token));
        }
        if let Some(caller) = self.caller {
            caller.answer(answer, self.sent);
        }
    }

    /// Ends the call without an answer from a server.
    pub(crate) fn give_up(self) {
        let error = if self.sent {
            Error::Indeterminate
        } else {
            Error::NotConnected
        };
        self.answer(Err(error));
    }
}

/// A request that is safe to repeat, with the channel for its answer.
pub(crate) enum Repeatable {
    Renew {
        token: Token,
        claim: Claim,
        lease: Lease,
        /// The time without any answered renewal after which its connection is replaced.
        patience: Duration,
        reply: oneshot::Sender<Result<LeaseValidity, Error>>,
    },
    Withdraw {
        claim: EndingClaim,
    },
    /// A release or withdrawal from the [`Backlog`].
    Backlogged {
        token: Option<Token>,
        claim: Claim,
    },
    Watch {
        after: Version,
        /// True for a user's watch, which reports lost contact.
        needs_contact: bool,
        reply: oneshot::Sender<Result<Arc<Holders>, Error>>,
    },
    /// An `s`, `x` or `u`, whose owner is set when it is written.
    Sticky {
        request: Request,
        attributes: Attributes,
        reply: oneshot::Sender<Result<StickyAnswer, Error>>,
    },
}

/// The server's reply to a [`Repeatable::Sticky`].
pub(crate) struct StickyAnswer {
    pub(crate) reply: Reply,
    pub(crate) attributes: Attributes,
    /// The time at which the answered request was written.
    pub(crate) since: ClockReading,
    /// True if an earlier try may have taken effect.
    pub(crate) is_repeat: bool,
}

impl Repeatable {
    /// Answers the caller, if there is one.
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Renew { reply, .. } => drop(reply.send(Err(error))),
            Self::Watch { reply, .. } => drop(reply.send(Err(error))),
            Self::Sticky { reply, .. } => drop(reply.send(Err(error))),
            Self::Withdraw { .. } | Self::Backlogged { .. } => {}
        }
    }
}

/// A [`Repeatable`] without an answer.
pub(crate) struct RepeatableCall {
    /// Drawn anew whenever the call is submitted: a session that had it before may still be owed
    /// an answer under the old one.
    pub(crate) owner: Owner,
    pub(crate) key: Key,
    pub(crate) request: Repeatable,
    /// The time at which it is given up.
    pub(crate) deadline: Instant,
    /// True if a byte of it may have been sent, on any connection.
    pub(crate) sent: bool,
    pub(crate) permit: Arc<Permit>,
}

impl RepeatableCall {
    /// Returns whether the caller has dropped its future.
    pub(crate) fn is_cancelled(&self) -> bool {
        match &self.request {
            Repeatable::Renew { reply, .. } => reply.is_closed(),
            Repeatable::Watch { reply, .. } => reply.is_closed(),
            Repeatable::Sticky { reply, .. } => reply.is_closed(),
            Repeatable::Withdraw { .. } | Repeatable::Backlogged { .. } => false,
        }
    }

    /// Returns whether it continues while a closed client works only for its running jobs.
    pub(crate) fn outlasts_close(&self, limits: &CallLimits) -> bool {
        limits.is_for_job(&self.permit) || matches!(self.request, Repeatable::Withdraw { .. })
    }

    /// Returns whether an earlier try may have changed something. A watch or look-up only reads.
    pub(crate) fn may_be_done(&self) -> bool {
        match &self.request {
            Repeatable::Watch { .. } => false,
            Repeatable::Sticky {
                request: Request::Stick(stick),
                ..
            } if StickForm::of(stick.short) == StickForm::LookUp => false,
            Repeatable::Sticky { attributes, .. } if attributes.get(name::SCHEDULE).is_some() => {
                false
            }
            _ => self.sent,
        }
    }

    /// Ends the call without an answer from a server.
    pub(crate) fn give_up(self, error: Error) {
        if let Repeatable::Withdraw { claim } = &self.request {
            claim.move_to_backlog(&self.key, None);
        }
        let may_be_done = self.may_be_done();
        self.request.fail(match may_be_done {
            true => Error::Indeterminate,
            false => error,
        });
    }
}

/// Returns the duration in seconds, rounded up; `None` if that exceeds a `u64`.
pub(crate) fn whole_seconds(duration: Duration) -> Option<u64> {
    duration
        .as_secs()
        .checked_add(u64::from(duration.subsec_nanos() > 0))
}

/// Releases grants that no caller has any more. The dispatcher does it; calls, which the dispatcher
/// is made of, know it only as this.
pub(crate) trait BackgroundRelease: Send + Sync {
    fn release_in_background(&self, key: Key, token: Token, claim: Option<EndingClaim>);
}

/// A grant that cannot get lost: unless it is disarmed, its drop releases it in the background. So
/// it is released wherever it is dropped between the server's `A` and the end of the work.
///
/// A grant under a claim starts disarmed. Until the caller takes it, a withdrawal ends it.
pub(crate) struct Grant {
    releaser: Arc<dyn BackgroundRelease>,
    pub(crate) key: Key,
    pub(crate) token: Token,
    pub(crate) claim: Option<Claim>,
    pub(crate) validity: LeaseValidity,
    pub(crate) slot: Option<u16>,
    /// Where its release continues without an answer.
    pub(crate) backlog: Option<Arc<Backlog>>,
    armed: bool,
}

impl Grant {
    pub(crate) fn new(
        releaser: Arc<dyn BackgroundRelease>,
        key: Key,
        token: Token,
        claim: Option<Claim>,
        validity: LeaseValidity,
    ) -> Self {
        Self {
            releaser,
            key,
            token,
            claim,
            validity,
            slot: None,
            backlog: None,
            armed: claim.is_none(),
        }
    }

    /// Returns the claim for its release.
    pub(crate) fn ending_claim(&self) -> Option<EndingClaim> {
        let (secret, backlog) = (self.claim?, self.backlog.clone());
        Some(EndingClaim { secret, backlog })
    }

    pub(crate) fn arm(&mut self) {
        self.armed = true;
    }

    /// Returns false if a release could end the next holder's grant: there is no claim to tell the
    /// two apart, and the lease has expired.
    pub(crate) fn is_safe_to_release(&self) -> bool {
        self.claim.is_some() || !self.validity.remaining().is_zero()
    }

    /// Leaves the release to the caller of this function.
    pub(crate) fn disarm(&mut self) {
        self.armed = false;
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        if self.armed {
            self.releaser
                .release_in_background(self.key.clone(), self.token, self.ending_claim());
        }
    }
}
