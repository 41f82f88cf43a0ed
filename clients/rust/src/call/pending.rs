//! The acquires of one session that have no reply yet, with their deadlines. Each entry is one
//! attempt of a call, and is found by its *owner*, the id that the server's reply repeats.
//!
//! The table in [`call::state`](crate::call::state) decides what an event does to an attempt. This
//! file derives the state from an entry's fields, and carries out the actions for timers,
//! cancellations and the end of the session. The session's `PendingRequests` handles the replies.
//!
//! An attempt is *abandoned* when its caller stops waiting. It stays here until its reply arrives,
//! because that may be a grant which has to be released. An attempt is *open* while it may hold the
//! key or wait for it under its *claim*, the secret that all attempts of a call share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use wire::envelope::encode_request;
use wire::{ClaimedAcquire, Envelope, Key, Lease, Named, Owner, Request};

use crate::Error;
use crate::call::claim::CallClaim;
use crate::call::limits::Permit;
use crate::call::request::{AcquireCall, LATE_ANSWER_TIMEOUT, SentFrame};
use crate::call::state::{AcquireAction, AcquireEvent, AcquireFailure, AcquireState, react};
use crate::clock::ClockReading;
use crate::error::DisconnectReason;
use crate::level1;

/// The maximum time after its deadline for which a caller waits for the server's refusal.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// One attempt that has no reply yet.
pub(crate) struct PendingAcquire {
    pub(crate) claim: Arc<CallClaim>,
    /// True once the attempt has been encoded with its claim. An old server gets it without.
    is_claimed: bool,
    pub(crate) lease: Lease,
    /// The time of its next [`AcquireEvent::Deadline`].
    deadline: Instant,
    /// The time at which the request's wait expires on the server.
    server_wait_end: Instant,
    /// `None` until the attempt is encoded for the socket.
    pub(crate) sent: Option<SentFrame>,
    /// True once the call's deadline has passed.
    is_late: bool,
    pub(crate) caller: AcquireCaller,
}

pub(crate) enum AcquireCaller {
    Waiting(AcquireCall),
    /// The caller is gone. Its place under the limit stays taken, as the server still has the
    /// request.
    Gone {
        permit: Arc<Permit>,
    },
}

impl PendingAcquire {
    fn state(&self) -> AcquireState {
        match (&self.caller, self.sent) {
            (AcquireCaller::Gone { .. }, _) => AcquireState::Abandoned,
            (AcquireCaller::Waiting(_), None) => AcquireState::Unsent,
            (AcquireCaller::Waiting(_), Some(_)) if self.is_late => AcquireState::Late,
            (AcquireCaller::Waiting(_), Some(_)) if self.is_replaceable() => {
                AcquireState::Replaceable
            }
            (AcquireCaller::Waiting(_), Some(_)) => AcquireState::MaybeSent,
        }
    }

    /// Returns how long after its deadline the caller waits for a refusal that may be in transit.
    fn patience(&self, round_trip: Duration) -> Duration {
        match &self.caller {
            // With `await_answer`, the call is meant to end with the server's reply, so it gets the
            // maximum. A round trip that was measured earlier is too short if the machine is busy
            // now.
            AcquireCaller::Waiting(call) if call.await_answer => ROUND_TRIP_MAX,
            _ => round_trip.min(ROUND_TRIP_MAX),
        }
    }

    /// Returns whether the attempt was sent at level 1, without its claim.
    fn is_unclaimed(&self) -> bool {
        self.sent.is_some() && !self.is_claimed
    }

    /// Returns whether the caller would follow this attempt with one that replaces its grant.
    fn is_replaceable(&self) -> bool {
        self.is_claimed && self.claim.terms.retries
    }

    /// Records that the attempt was not granted and never will be, so it needs no withdrawal.
    pub(crate) fn mark_not_granted(&self) {
        if self.is_claimed {
            self.claim.close_attempt();
        }
    }

    /// Returns the call's permit, which counts it against the limit on acquires.
    pub(crate) fn permit(&self) -> Arc<Permit> {
        match &self.caller {
            AcquireCaller::Waiting(AcquireCall { permit, .. }) | AcquireCaller::Gone { permit } => {
                Arc::clone(permit)
            }
        }
    }

    /// Returns `error` to the caller, if that is still waiting.
    pub(crate) fn fail(self, error: Error) {
        if let AcquireCaller::Waiting(call) = self.caller {
            call.fail(error);
        }
    }
}

/// The attempts of one session.
pub(crate) struct PendingAcquires {
    entries: BTreeMap<Owner, PendingAcquire>,
    deadlines: BTreeSet<(Instant, Owner)>,
    /// The number of entries whose caller waits.
    callers: usize,
    /// The number of entries that were sent without their claim.
    unclaimed: usize,
    /// The newest round trip that was measured on this connection.
    pub(crate) round_trip: Duration,
}

impl PendingAcquires {
    pub(crate) fn new(round_trip: Duration) -> Self {
        Self {
            entries: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            callers: 0,
            unclaimed: 0,
            round_trip,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn contains(&self, owner: Owner) -> bool {
        self.entries.contains_key(&owner)
    }

    pub(crate) fn has_callers(&self) -> bool {
        self.callers > 0
    }

    pub(crate) fn has_sent(&self) -> bool {
        self.entries.values().any(|entry| entry.sent.is_some())
    }

    pub(crate) fn has_unclaimed(&self) -> bool {
        self.unclaimed > 0
    }

    /// Returns whether this attempt needs protocol level 4, or `None` if it is gone or already
    /// sent.
    pub(crate) fn needs_level_4(&self, owner: Owner) -> Option<bool> {
        let entry = self.entries.get(&owner)?;
        entry.sent.is_none().then(|| entry.claim.terms.needs_claim)
    }

    /// Returns whether this acquire is for a sticky grant.
    pub(crate) fn is_named(&self, owner: Owner) -> bool {
        let entry = self.entries.get(&owner);
        entry.is_some_and(|entry| entry.claim.terms.holder.is_some())
    }

    /// Returns whether this acquire was sent with its claim.
    pub(crate) fn is_claimed(&self, owner: Owner) -> bool {
        self.entries
            .get(&owner)
            .is_some_and(|entry| entry.is_claimed)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn insert(&mut self, call: AcquireCall) {
        self.callers += 1;
        let owner = call.owner;
        let entry = PendingAcquire {
            claim: Arc::clone(&call.claim),
            is_claimed: false,
            lease: call.lease,
            deadline: call.deadline,
            server_wait_end: call.deadline,
            sent: None,
            is_late: false,
            caller: AcquireCaller::Waiting(call),
        };
        self.deadlines.insert((entry.deadline, owner));
        self.entries.insert(owner, entry);
    }

    pub(crate) fn remove(&mut self, owner: Owner) -> Option<PendingAcquire> {
        let entry = self.entries.remove(&owner)?;
        self.deadlines.remove(&(entry.deadline, owner));
        self.callers -= usize::from(matches!(entry.caller, AcquireCaller::Waiting(_)));
        self.unclaimed -= usize::from(entry.is_unclaimed());
        Some(entry)
    }

    /// Returns the state of the attempt that a reply names, if both its owner and its key match.
    pub(crate) fn state(&self, owner: Owner, key: &Key) -> Option<AcquireState> {
        let entry = self.entries.get(&owner)?;
        (entry.claim.key == *key).then(|| entry.state())
    }

    /// Appends an attempt's frame to `out`, if its caller still waits and has time. From then on
    /// the attempt counts as `sent`. `is_claimed` is true if the server supports claims.
    pub(crate) fn encode(
        &mut self,
        owner: Owner,
        out: &mut Vec<u8>,
        now: Instant,
        sent: SentFrame,
        is_claimed: bool,
    ) {
        // A call that moved to another leader and came back is in the write queue twice, and must
        // be sent only once.
        let entry = self.entries.get_mut(&owner);
        let Some(entry) = entry.filter(|entry| entry.sent.is_none()) else {
            return;
        };
        let AcquireCaller::Waiting(call) = &entry.caller else {
            return;
        };
        if call.is_cancelled() || call.deadline <= now {
            let event = match call.is_cancelled() {
                true => AcquireEvent::CallerDropped,
                false => AcquireEvent::Deadline,
            };
            // The end of an unsent request does not end the session.
            let _ = self.apply_event(owner, event, now);
            return;
        }
        // If the call has ended meanwhile, nothing would withdraw this attempt, so do not send it.
        if is_claimed && !entry.claim.open_attempt(call.attempt) {
            let _ = self.apply_event(owner, AcquireEvent::Closing, now);
            return;
        }
        let (wait, lease, key) = (call.wait(now), entry.lease, entry.claim.key.clone());
        let acquire = ClaimedAcquire {
            wait,
            lease,
            owner,
            limit: entry.claim.terms.limit,
            claim: entry.claim.secret,
            attempt: call.attempt,
            key,
            label: entry.claim.terms.label.clone(),
        };
        let mut request = Envelope::from(match entry.claim.terms.holder.clone() {
            Some(holder) => Request::Named(Box::new(Named { acquire, holder })),
            None if is_claimed => Request::Claim(acquire),
            None => level1::unclaimed(acquire),
        });
        if is_claimed {
            request.attributes = entry.claim.terms.attributes(call.attempt);
        }
        let server_wait_end = now + Duration::from_secs(wait.0.into());
        // The frame's wait is rounded up to seconds, so it can end after the call's deadline.
        let deadline = call
            .await_answer
            .then(|| server_wait_end.max(call.deadline));
        entry.sent = Some(sent);
        entry.server_wait_end = server_wait_end;
        entry.is_claimed = is_claimed;
        self.unclaimed += usize::from(entry.is_unclaimed());
        encode_request(&request, out);
        if let Some(deadline) = deadline {
            self.set_deadline(owner, deadline);
        }
    }

    /// Applies the deadlines that have passed, and returns an error if the session must be closed.
    /// `has_others` is true if other kinds of request are in flight on the same connection.
    pub(crate) fn tick(&mut self, now: Instant, has_others: bool) -> Result<(), DisconnectReason> {
        while let Some((deadline, owner)) = self.deadlines.first().copied() {
            if deadline > now {
                break;
            }
            // Closing the session would cost other acquires their places in the queues, and
            // releases their replies. So postpone it until they have ended, or until the abandoned
            // attempt's own reply is overdue.
            if (self.has_callers() || has_others) && self.is_abandoned_early(owner, now) {
                self.set_deadline(owner, now + LATE_ANSWER_TIMEOUT);
            } else {
                self.apply_event(owner, AcquireEvent::Deadline, now)?;
            }
        }
        Ok(())
    }

    /// Returns true for an abandoned attempt whose reply is not overdue yet.
    fn is_abandoned_early(&self, owner: Owner, now: Instant) -> bool {
        self.entries.get(&owner).is_some_and(|entry| {
            entry.state() == AcquireState::Abandoned
                && now < entry.server_wait_end + LATE_ANSWER_TIMEOUT
        })
    }

    /// Handles a caller that has dropped its future. An unsent attempt is removed, and a sent one
    /// is abandoned.
    pub(crate) fn cancel(&mut self, owner: Owner, now: Instant) {
        // This event does not end the session.
        let _ = self.apply_event(owner, AcquireEvent::CallerDropped, now);
    }

    /// Ends every caller's wait, because the client is closing, and withdraws the open attempts.
    pub(crate) fn close(&mut self, now: Instant) {
        let owners: Vec<_> = self.entries.keys().copied().collect();
        for owner in owners {
            // This event does not end the session.
            let _ = self.apply_event(owner, AcquireEvent::Closing, now);
        }
        // No caller will retry, so the withdrawals can follow on this connection.
        self.entries
            .values()
            .for_each(|entry| entry.claim.end_without_ticket());
    }

    /// Handles a change of leader. Returns the unsent calls, which move to the new leader. A sent
    /// attempt is abandoned if its caller can replace it, and otherwise keeps waiting here.
    pub(crate) fn leader_changed(&mut self, now: Instant) -> Vec<AcquireCall> {
        let states = self
            .entries
            .iter()
            .map(|(owner, entry)| (*owner, entry.state()));
        let mut rerouted = Vec::new();
        for (owner, state) in states.collect::<Vec<_>>() {
            if react(state, AcquireEvent::LeaderChanged) != AcquireAction::Reroute {
                // This event does not end the session.
                let _ = self.apply_event(owner, AcquireEvent::LeaderChanged, now);
            } else if let Some(AcquireCaller::Waiting(call)) =
                self.remove(owner).map(|entry| entry.caller)
            {
                rerouted.push(call);
            }
        }
        rerouted
    }

    /// Carries out the table's action for an event other than a reply or the end of the session.
    /// Returns an error if the session must be closed.
    fn apply_event(
        &mut self,
        owner: Owner,
        event: AcquireEvent,
        now: Instant,
    ) -> Result<(), DisconnectReason> {
        let Some(entry) = self.entries.get_mut(&owner) else {
            return Ok(());
        };
        match react(entry.state(), event) {
            AcquireAction::AwaitRefusal => {
                let patience = entry.patience(self.round_trip);
                entry.is_late = true;
                self.set_deadline(owner, now + patience);
            }
            AcquireAction::Keep => {}
            AcquireAction::Abandon => self.abandon(owner, now),
            AcquireAction::Fail(failure) => {
                if let Some(entry) = self.remove(owner) {
                    entry.fail(failure.into());
                }
            }
            AcquireAction::Forget => drop(self.remove(owner)),
            AcquireAction::CloseSession => return Err(DisconnectReason::Lost),
            AcquireAction::Deliver
            | AcquireAction::ReleaseGrant
            | AcquireAction::Reroute
            | AcquireAction::ProtocolError => {
                unreachable!("only an answer or the session's end leads to these")
            }
        }
        Ok(())
    }

    fn set_deadline(&mut self, owner: Owner, deadline: Instant) {
        if let Some(entry) = self.entries.get_mut(&owner) {
            self.deadlines.remove(&(entry.deadline, owner));
            entry.deadline = deadline;
            self.deadlines.insert((deadline, owner));
        }
    }

    /// Returns `Indeterminate` to the caller, if that is still waiting, and keeps the attempt for a
    /// late reply.
    fn abandon(&mut self, owner: Owner, now: Instant) {
        let Some(mut entry) = self.remove(owner) else {
            return;
        };
        if let AcquireCaller::Waiting(call) = entry.caller {
            entry.caller = AcquireCaller::Gone {
                permit: call.answer(Err(Error::Indeterminate)),
            };
            entry.deadline = now + LATE_ANSWER_TIMEOUT;
        }
        self.unclaimed += usize::from(entry.is_unclaimed());
        self.deadlines.insert((entry.deadline, owner));
        self.entries.insert(owner, entry);
    }

    /// Ends all attempts, because the session has ended. Returns the calls that can safely move to
    /// another connection, and fails the others.
    ///
    /// `answered` is the time at which the newest release that got a reply was sent. `bytes_taken`
    /// is the total number of bytes that the socket accepted.
    pub(crate) fn end(
        self,
        reason: &DisconnectReason,
        answered: Option<ClockReading>,
        bytes_taken: u64,
    ) -> Vec<AcquireCall> {
        let event = match reason {
            DisconnectReason::Refused | DisconnectReason::NotLeading => {
                AcquireEvent::SessionRefused
            }
            DisconnectReason::Auth => AcquireEvent::AuthRefused,
            DisconnectReason::Lost
            | DisconnectReason::Dead
            | DisconnectReason::Certificate
            | DisconnectReason::Protocol
            | DisconnectReason::UnknownReason(_)
            | DisconnectReason::Closed => AcquireEvent::SessionLost,
        };
        let mut rerouted = Vec::new();
        for mut entry in self.entries.into_values() {
            // A frame that was encoded, but that the socket never accepted, is unsent after all.
            entry.sent = entry.sent.filter(|sent| sent.is_possible(bytes_taken));
            // Only a sent attempt on a lost connection may have been granted.
            if entry.sent.is_none() || event != AcquireEvent::SessionLost {
                entry.mark_not_granted();
            }
            if let (AcquireCaller::Waiting(call), Some(sent)) = (&mut entry.caller, entry.sent) {
                // If the lock table replied to a later request, a leader had queued this one.
                call.was_queued |= answered > Some(sent.at);
            }
            match (react(entry.state(), event), entry.caller) {
                (AcquireAction::Reroute, AcquireCaller::Waiting(call)) => rerouted.push(call),
                (AcquireAction::Fail(failure), AcquireCaller::Waiting(call)) => {
                    call.fail(error_with_reason(failure, reason));
                }
                _ => {}
            }
        }
        rerouted
    }
}

/// Returns the error for a request that may have been sent. It names the server's reason for ending
/// the session if that is one that this version does not know.
fn error_with_reason(failure: AcquireFailure, reason: &DisconnectReason) -> Error {
    match (failure, reason) {
        (AcquireFailure::Indeterminate, DisconnectReason::UnknownReason(reason)) => {
            Error::UnknownReason {
                reason: reason.clone(),
                sent: true,
            }
        }
        (failure, _) => failure.into(),
    }
}
