//! The values that carry a call from its caller to a session, and its result back: an acquire, a
//! release, or a [`Repeatable`] such as a renewal. A successful acquire returns a [`Grant`].
//!
//! A call is always in exactly one place: the dispatcher's queue, or the pending requests of one
//! session. That place either completes the call or passes it on. So the client knows for certain
//! when no byte of a call was sent.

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

/// The time for which a session waits for the reply to an abandoned request, before it closes the
/// connection. While other calls use the session, it waits until this long after the request's own
/// wait.
pub(crate) const LATE_ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);

/// A call that is ready to be passed to a session.
pub(crate) enum Call {
    Acquire(AcquireCall),
    Release(ReleaseCall),
    Repeatable(RepeatableCall),
}

/// One attempt of an acquire.
pub(crate) struct AcquireCall {
    /// The id by which the server's reply is matched to this attempt.
    pub(crate) owner: Owner,
    /// The key and the claim.
    pub(crate) claim: Arc<CallClaim>,
    /// The attempt's number within its call, from 1.
    pub(crate) attempt: u32,
    pub(crate) lease: Lease,
    /// True for one immediate try: the wait in the frame is 0.
    pub(crate) immediate: bool,
    /// The end of this attempt's wait.
    pub(crate) deadline: Instant,
    /// True if the call, once it is sent, ends when the server's wait does. The server counts whole
    /// seconds, so that can be later than the deadline.
    pub(crate) await_answer: bool,
    /// True if the request had waited in a leader's queue when that node refused the session.
    pub(crate) was_queued: bool,
    pub(crate) reply: oneshot::Sender<Result<Grant, Error>>,
    /// The call's place under the limit on acquires, which its attempts share.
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

    /// Passes the result to the caller. Returns the permit, so that an abandoned attempt can keep
    /// its place under the limit.
    pub(crate) fn answer(self, answer: Result<Grant, Error>) -> Arc<Permit> {
        if answer.is_err() && !self.claim.may_continue() {
            // Withdraw now: the caller's task may not run again until the client has closed.
            self.claim.end_without_ticket();
        }
        // If the caller is gone, the result is dropped here, and a grant in it is given back.
        let _ = self.reply.send(answer);
        self.permit
    }

    /// Fails the attempt with `error`. If it finds no leader in the end, but had waited in an
    /// earlier leader's queue, then others held the lock, and the error becomes a timeout.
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

/// The time at which a session encoded a request, and its position in the connection's bytes.
#[derive(Clone, Copy)]
pub(crate) struct SentFrame {
    pub(crate) at: ClockReading,
    /// The number of bytes on the connection before it.
    pub(crate) offset: u64,
}

impl SentFrame {
    /// Returns whether a byte of the frame may have been sent, given that the socket accepted
    /// `bytes_taken` bytes in total.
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

/// The channel for the result of a release.
type ReleaseReply = oneshot::Sender<Result<ReleaseOutcome, Error>>;

/// The caller of a release. After a change of leader the release may be sent to the new leader,
/// too. Both tries share the caller, which gets the first result.
#[derive(Clone)]
pub(crate) struct ReleaseCaller(Arc<Mutex<Option<ReleaseReply>>>);

impl ReleaseCaller {
    pub(crate) fn new(reply: ReleaseReply) -> Self {
        Self(Arc::new(Mutex::new(Some(reply))))
    }

    /// Passes the result to the caller, unless another try already did. `was_sent` is true if an
    /// earlier try may have ended the grant, in which case "not current" proves nothing.
    pub(crate) fn answer(&self, answer: Result<ReleaseOutcome, Error>, was_sent: bool) {
        let answer = match answer {
            Ok(ReleaseOutcome::NotCurrent) if was_sent => Ok(ReleaseOutcome::Over),
            answer => answer,
        };
        let reply = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(reply) = reply {
            // A caller that is gone needs no result.
            let _ = reply.send(answer);
        }
    }
}

/// A release that has no result yet.
pub(crate) struct ReleaseCall {
    pub(crate) key: Key,
    pub(crate) token: Token,
    /// With a claim, the release cannot end another holder's grant that has the same token, as
    /// happens after a single server has restarted.
    pub(crate) claim: Option<EndingClaim>,
    /// The id that matches the reply to a release with a claim. Each submission gets a new one.
    pub(crate) owner: Owner,
    /// The time at which the call fails. The backlog or the lease then ends the grant.
    pub(crate) deadline: Instant,
    /// True if a byte of it may have been sent, on any connection.
    pub(crate) sent: bool,
    /// `None` for a release in the background.
    pub(crate) caller: Option<ReleaseCaller>,
    pub(crate) _permit: Permit,
}

impl ReleaseCall {
    /// Passes the result to the caller, if there is one. A failed release moves to the backlog, if
    /// its call has one.
    pub(crate) fn answer(self, answer: Result<ReleaseOutcome, Error>) {
        if let (Err(_), Some(claim)) = (&answer, &self.claim) {
            claim.move_to_backlog(&self.key, Some(self.token));
        }
        if let Some(caller) = self.caller {
            caller.answer(answer, self.sent);
        }
    }

    /// Fails a call that got no reply. The outcome is indeterminate if it may have taken effect.
    pub(crate) fn give_up(self) {
        let error = if self.sent {
            Error::Indeterminate
        } else {
            Error::NotConnected
        };
        self.answer(Err(error));
    }
}

/// A request that is safe to repeat on any connection, with the channel for its result. The other
/// libraries call it a *query*.
pub(crate) enum Repeatable {
    Renew {
        token: Token,
        claim: Claim,
        lease: Lease,
        /// The connection is replaced if no renewal on it succeeds for this long.
        patience: Duration,
        reply: oneshot::Sender<Result<LeaseValidity, Error>>,
    },
    /// Ends whatever a claim holds or waits for. No caller waits for the result.
    Withdraw { claim: EndingClaim },
    /// A release or withdrawal from the [`Backlog`].
    Backlogged { token: Option<Token>, claim: Claim },
    /// A long poll, to which the server replies when the key's holders differ from version `after`.
    Watch {
        after: Version,
        /// True for a user's watch, which reports lost contact.
        needs_contact: bool,
        reply: oneshot::Sender<Result<Arc<Holders>, Error>>,
    },
    /// A request about a sticky lock, or a step of a run. Its owner id is set when it is written.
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
    /// The time at which the request was written.
    pub(crate) since: ClockReading,
    /// True if an earlier try may have taken effect.
    pub(crate) is_repeat: bool,
}

impl Repeatable {
    /// Returns `error` to the caller, if there is one.
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Renew { reply, .. } => drop(reply.send(Err(error))),
            Self::Watch { reply, .. } => drop(reply.send(Err(error))),
            Self::Sticky { reply, .. } => drop(reply.send(Err(error))),
            Self::Withdraw { .. } | Self::Backlogged { .. } => {}
        }
    }
}

/// A [`Repeatable`] that has no result yet.
pub(crate) struct RepeatableCall {
    /// The id that matches the reply. Each submission gets a new one, because a session that had
    /// the call before may still receive a reply under the old id.
    pub(crate) owner: Owner,
    pub(crate) key: Key,
    pub(crate) request: Repeatable,
    /// The time at which the call fails.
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

    /// Returns whether the call continues while a closed client works only for its running jobs.
    /// That is true of those jobs' renewals and finishes, and of every withdrawal.
    pub(crate) fn outlasts_close(&self, limits: &CallLimits) -> bool {
        limits.is_for_job(&self.permit) || matches!(self.request, Repeatable::Withdraw { .. })
    }

    /// Returns whether an earlier try may have changed something. A watch, a look-up and a request
    /// to name a schedule's run only read.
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

    /// Fails a call that got no reply. The outcome is indeterminate if it may have taken effect.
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

/// Releases grants that no caller has any more. The dispatcher implements it, so that this module
/// need not depend on that.
pub(crate) trait BackgroundRelease: Send + Sync {
    fn release_in_background(&self, key: Key, token: Token, claim: Option<EndingClaim>);
}

/// A lock as the server gave it. While it is *armed*, dropping it releases it in the background. So
/// it cannot leak, wherever a future is dropped between the server's reply and the end of the work.
///
/// A grant with a claim starts disarmed, because until the caller takes it, the claim's withdrawal
/// is responsible for ending it.
pub(crate) struct Grant {
    releaser: Arc<dyn BackgroundRelease>,
    pub(crate) key: Key,
    pub(crate) token: Token,
    pub(crate) claim: Option<Claim>,
    pub(crate) validity: LeaseValidity,
    pub(crate) slot: Option<u16>,
    /// The backlog in which its release continues if that gets no reply.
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

    /// Makes a drop release the grant.
    pub(crate) fn arm(&mut self) {
        self.armed = true;
    }

    /// Returns false if a release could end the next holder's grant: there is no claim to tell the
    /// two apart, and the lease has expired.
    pub(crate) fn is_safe_to_release(&self) -> bool {
        self.claim.is_some() || !self.validity.remaining().is_zero()
    }

    /// Keeps a drop from releasing the grant.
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
