//! The claim of one call, shared by its caller and by the sessions that carry its attempts.
//!
//! Fault answered: a grant that no caller received, which blocks its key for a whole lease. An
//! attempt is *open* from the moment it is written until the server refuses it. If the call ends
//! without a ticket while an attempt is open, the claim is withdrawn in the background.
//!
//! A withdrawal ends whatever the claim holds, so it must never meet a ticket. One lock decides
//! between [`CallClaim::end_with_ticket`] and [`CallClaim::end_without_ticket`], and the first one
//! wins.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wire::{Attributes, CLAIM_BYTES, Cause, Claim, HolderName, Key, Label, Limit, name};

use crate::Error;
use crate::call::backlog::{Backlog, EndingClaim};

/// Withdraws claims. The dispatcher does it; a claim knows it only as this.
pub(crate) trait BackgroundWithdrawal: Send + Sync {
    fn withdraw_in_background(&self, key: Key, claim: EndingClaim);
}

/// The settings that all attempts of a call share.
#[derive(Clone, Debug)]
pub(crate) struct ClaimTerms {
    pub(crate) limit: Limit,
    pub(crate) label: Label,
    /// False if an old server may get the call, without its claim.
    pub(crate) needs_claim: bool,
    /// The name under which the grant is to become sticky.
    pub(crate) holder: Option<HolderName>,
    /// True if the caller sends another attempt when one gets no answer.
    pub(crate) retries: bool,
    /// Where its release or withdrawal continues without an answer.
    pub(crate) backlog: Option<Arc<Backlog>>,
    pub(crate) is_urgent: bool,
    /// For a wait without an end: the first attempt that reports this even if it has no other
    /// attribute.
    pub(crate) forever_from: Option<u32>,
}

impl ClaimTerms {
    /// Returns the attributes of an attempt. An ordinary lock has none.
    pub(crate) fn attributes(&self, attempt: u32) -> Attributes {
        let mut attributes = Attributes::default();
        if self.is_urgent {
            attributes = attributes.with(name::URGENT, "");
        } else if self.limit != Limit::EXCLUSIVE {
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

    /// Notes that an open attempt was not granted and never will be.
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

    /// Returns whether the caller may follow the attempt that has just failed with another.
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

    /// Ends the call without a ticket, unless it has already ended.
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
    /// newer attempt replaces that grant or the final withdrawal ends it. Afterwards the claim is
    /// withdrawn again, because the first withdrawal may have overtaken the attempt.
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
