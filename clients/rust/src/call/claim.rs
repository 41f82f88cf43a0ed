//! The claim of one call: a random secret that all its attempts carry. The caller shares it with
//! the sessions that send those attempts.
//!
//! Handles: a grant that no caller received, which blocks its key for a whole lease. An attempt is
//! *open* from the moment it is written until it is certain that it was not granted. If the call
//! ends without a ticket while an attempt is open, the claim is *withdrawn* in the background: the
//! leader is asked to end whatever the claim holds or waits for.
//!
//! A withdrawal would also end the grant of a ticket, so a call must never have both. One mutex
//! decides between [`CallClaim::end_with_ticket`] and [`CallClaim::end_without_ticket`], and the
//! first one wins.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wire::{Attributes, CLAIM_BYTES, Cause, Claim, HolderName, Key, Label, Limit, name};

use crate::Error;
use crate::call::backlog::{Backlog, EndingClaim};

/// Withdraws claims. The dispatcher implements it, so that this module need not depend on that.
pub(crate) trait BackgroundWithdrawal: Send + Sync {
    fn withdraw_in_background(&self, key: Key, claim: EndingClaim);
}

/// The settings that all attempts of a call share.
#[derive(Clone, Debug)]
pub(crate) struct ClaimTerms {
    /// The maximum number of holders that the key may have: 1 for an exclusive lock.
    pub(crate) limit: Limit,
    pub(crate) label: Label,
    /// True if the call needs protocol level 4. Otherwise it may be sent to an old server, without
    /// its claim.
    pub(crate) needs_claim: bool,
    /// The name under which the grant is to become sticky.
    pub(crate) holder: Option<HolderName>,
    /// True if the caller sends another attempt when one gets no reply.
    pub(crate) retries: bool,
    /// The backlog in which the call's release or withdrawal continues if it gets no reply.
    pub(crate) backlog: Option<Arc<Backlog>>,
    pub(crate) is_urgent: bool,
    /// `Some` if the call waits without a time limit. From the attempt with this number on,
    /// requests carry the attribute `forever`, which changes only how the server lists the waiter.
    /// An earlier attempt carries it only if it has other attributes anyway.
    pub(crate) forever_from: Option<u32>,
}

impl ClaimTerms {
    /// Returns the attributes of an attempt. An ordinary lock has none.
    pub(crate) fn attributes(&self, attempt: u32) -> Attributes {
        let mut attributes = Attributes::default();
        if self.is_urgent {
            attributes = attributes.with(name::URGENT, "");
        } else if self.limit != Limit::EXCLUSIVE {
            // The grant reports its slot only if the request has an attribute.
            attributes = attributes.with(name::DETAILS, "");
        }
        match self.forever_from {
            Some(first) if attempt >= first || !attributes.is_empty() => {
                attributes.with(name::FOREVER, "")
            }
            _ => attributes,
        }
    }
}

/// A claim, with what is known about the attempts that were made under it.
pub(crate) struct CallClaim {
    pub(crate) key: Key,
    pub(crate) secret: Claim,
    pub(crate) terms: ClaimTerms,
    withdrawer: Arc<dyn BackgroundWithdrawal>,
    state: Mutex<ClaimState>,
}

#[derive(Default)]
struct ClaimState {
    phase: ClaimPhase,
    /// The number of attempts that were written, and may hold the key or wait for it.
    open_attempts: u32,
    /// The newest attempt that was written with the claim in its frame.
    newest_sent: Option<u32>,
    /// The cause with which the server refused the attempt that the caller waits for.
    refusal: Option<Cause>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ClaimPhase {
    #[default]
    InProgress,
    /// The call returned a ticket.
    Kept,
    /// The call ended without a ticket.
    Ended,
}

impl CallClaim {
    /// Draws a claim from the random source of the operating system.
    pub(crate) fn draw(
        withdrawer: Arc<dyn BackgroundWithdrawal>,
        key: Key,
        terms: ClaimTerms,
    ) -> Result<Arc<Self>, Error> {
        let mut bytes = [0; CLAIM_BYTES];
        getrandom::fill(&mut bytes).map_err(|error| Error::Io(error.into()))?;
        let no_randomness = || std::io::Error::other("the random source returned only zeros");
        Ok(Arc::new(Self {
            key,
            secret: Claim::new(bytes).ok_or_else(|| Error::Io(no_randomness()))?,
            terms,
            withdrawer,
            state: Mutex::default(),
        }))
    }

    /// Opens an attempt that is about to be written. Returns false if the call has ended: the
    /// attempt must not be written then, because nothing would withdraw it.
    pub(crate) fn open_attempt(&self, attempt: u32) -> bool {
        let mut state = self.state();
        if state.phase != ClaimPhase::InProgress {
            return false;
        }
        state.open_attempts += 1;
        state.newest_sent = state.newest_sent.max(Some(attempt));
        true
    }

    /// Closes an open attempt, once it is certain that it was not granted and never will be.
    pub(crate) fn close_attempt(&self) {
        self.state().open_attempts -= 1;
    }

    /// Notes the cause of a refusal that the caller is about to receive.
    pub(crate) fn note_refusal(&self, cause: Cause) {
        self.state().refusal = Some(cause);
    }

    pub(crate) fn take_refusal(&self) -> Option<Cause> {
        self.state().refusal.take()
    }

    /// Returns whether the caller may follow the attempt that has just failed with another. Even a
    /// call without retries does so if the server dropped the attempt because this client was
    /// silent.
    pub(crate) fn may_continue(&self) -> bool {
        self.terms.retries || self.state().refusal == Some(Cause::Silent)
    }

    /// Returns whether the claim may hold the key or wait for it.
    pub(crate) fn has_open_attempt(&self) -> bool {
        self.state().open_attempts > 0
    }

    /// Returns whether this attempt, the newest one, was written under the claim.
    pub(crate) fn was_sent(&self, attempt: u32) -> bool {
        self.state().newest_sent == Some(attempt)
    }

    /// Ends the call with a ticket. Returns false if it has already ended without one.
    pub(crate) fn end_with_ticket(&self) -> bool {
        let mut state = self.state();
        if state.phase == ClaimPhase::InProgress {
            state.phase = ClaimPhase::Kept;
        }
        state.phase == ClaimPhase::Kept
    }

    /// Ends the call without a ticket, unless it has already ended. Withdraws the claim if an
    /// attempt is open.
    pub(crate) fn end_without_ticket(&self) {
        let mut state = self.state();
        if state.phase == ClaimPhase::InProgress {
            state.phase = ClaimPhase::Ended;
            let is_open = state.open_attempts > 0;
            drop(state);
            if is_open {
                self.withdraw();
            }
        }
    }

    /// Handles the grant of an attempt that no caller waits for. While the call is in progress, a
    /// newer attempt replaces that grant or the final withdrawal ends it. If the call has ended
    /// without a ticket, the claim is withdrawn again, because the first withdrawal may have
    /// overtaken the attempt.
    pub(crate) fn discard_grant(&self) {
        let has_ended = self.state().phase == ClaimPhase::Ended;
        if has_ended {
            self.withdraw();
        }
    }

    fn withdraw(&self) {
        let (secret, backlog) = (self.secret, self.terms.backlog.clone());
        self.withdrawer
            .withdraw_in_background(self.key.clone(), EndingClaim { secret, backlog });
    }

    fn state(&self) -> MutexGuard<'_, ClaimState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
