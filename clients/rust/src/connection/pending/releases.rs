//! The releases of one session that have no reply yet, with their deadlines.
//!
//! A *claim* is the secret under which a call acquires at protocol level 4. A release with a claim
//! is matched to its reply by its owner id. A release by token alone has no such id, and is matched
//! by token and key. So this table gives each release a *number* of its own. A *local* release has
//! no call behind it, and never moves to another connection. It is the hello or a probe, sent as a
//! release of token 0, or it gives back a grant from a single server where a cluster is required.
//!
//! A sent release stays here until its reply, even after its call has failed or moved to a new
//! leader, because a reply that matches no request would be a protocol error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;
use wire::{Claim, Key, Owner, Release, Request, Token, Withdraw, encode_request};

use crate::Error;
use crate::call::limits::Permit;
use crate::call::request::{
    LATE_ANSWER_TIMEOUT, RELEASE_TIMEOUT, ReleaseCall, ReleaseCaller, ReleaseOutcome, SentFrame,
};
use crate::error::DisconnectReason;

struct PendingRelease {
    key: Key,
    token: Token,
    /// `Some` if the release names a claim. It is then sent as a withdrawal of its token, and the
    /// reply names this owner.
    claim: Option<(Owner, Claim)>,
    deadline: Instant,
    sent: Option<SentFrame>,
    /// `None` for a local release, and for one that was given up or is tried elsewhere.
    call: Option<ReleaseCall>,
    /// `Some` if the release was sent here, and is also being tried at a new leader. The caller
    /// gets the first reply of either. The flag is true if a try before this one was sent.
    shared_caller: Option<(ReleaseCaller, bool)>,
    /// For a local release: the permit that makes a closing client wait for it.
    _permit: Option<Arc<Permit>>,
}

impl PendingRelease {
    /// Takes the call out, to end it or to try it elsewhere. Marks it as sent if its frame began
    /// within the `bytes_taken` that the socket accepted. Callers pass `u64::MAX` while the
    /// connection is open, because the frame may still leave.
    fn take_call(&mut self, bytes_taken: u64) -> Option<ReleaseCall> {
        let mut call = self.call.take()?;
        call.sent |= self.sent.is_some_and(|sent| sent.is_possible(bytes_taken));
        Some(call)
    }
}

#[derive(Default)]
pub(super) struct PendingReleases {
    /// The releases, by a number that grows in the order of arrival.
    entries: BTreeMap<u64, PendingRelease>,
    next_number: u64,
    deadlines: BTreeSet<(Instant, u64)>,
}

impl PendingReleases {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.entries.contains_key(&number)
    }

    pub(super) fn has_claim(&self, number: u64) -> bool {
        self.entries
            .get(&number)
            .is_some_and(|entry| entry.claim.is_some())
    }

    /// Fails a release that this session has not sent. If an earlier session may have sent it, the
    /// outcome is indeterminate.
    pub(super) fn fail(&mut self, number: u64, error: Error) {
        match self.remove(number).and_then(|entry| entry.call) {
            Some(call) if call.sent => call.give_up(),
            Some(call) => call.answer(Err(error)),
            None => {}
        }
    }

    fn remove(&mut self, number: u64) -> Option<PendingRelease> {
        let entry = self.entries.remove(&number)?;
        // The entry is listed under its own deadline, or under the later one for its reply.
        self.deadlines.remove(&(entry.deadline, number));
        self.deadlines
            .remove(&(entry.deadline + LATE_ANSWER_TIMEOUT, number));
        Some(entry)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Adds a release and returns its number.
    pub(super) fn insert(&mut self, call: ReleaseCall) -> u64 {
        self.insert_entry(PendingRelease {
            key: call.key.clone(),
            token: call.token,
            claim: call.claim.as_ref().map(|claim| (call.owner, claim.secret)),
            deadline: call.deadline,
            sent: None,
            call: Some(call),
            _permit: None,
            shared_caller: None,
        })
    }

    /// Adds a release that has no caller and ends with this connection, and returns its number.
    /// Closing waits for it if it has a `permit`.
    pub(super) fn insert_local(
        &mut self,
        key: Key,
        token: Token,
        permit: Option<Arc<Permit>>,
        now: Instant,
    ) -> u64 {
        self.insert_entry(PendingRelease {
            key,
            token,
            _permit: permit,
            claim: None,
            deadline: now + RELEASE_TIMEOUT,
            sent: None,
            call: None,
            shared_caller: None,
        })
    }

    fn insert_entry(&mut self, entry: PendingRelease) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        self.deadlines.insert((entry.deadline, number));
        self.entries.insert(number, entry);
        number
    }

    /// Appends the frame of a release to `out`. Returns false if the release is gone.
    pub(super) fn encode(&mut self, number: u64, out: &mut Vec<u8>, sent: SentFrame) -> bool {
        let Some(entry) = self.entries.get_mut(&number) else {
            return false;
        };
        entry.sent = Some(sent);
        let (key, token) = (entry.key.clone(), entry.token);
        let request = match entry.claim {
            Some((owner, claim)) => Request::Withdraw(Withdraw {
                owner,
                token: Some(token),
                claim,
                key,
            }),
            None => Request::Release(Release { token, key }),
        };
        encode_request(&request, out);
        true
    }

    /// Fails the calls whose deadline has passed. If one was sent, its reply has another
    /// [`LATE_ANSWER_TIMEOUT`] to arrive. After that this returns an error, which ends the session.
    pub(super) fn tick(&mut self, now: Instant) -> Result<(), DisconnectReason> {
        while let Some((deadline, number)) = self.deadlines.first().copied() {
            if deadline > now {
                break;
            }
            self.deadlines.remove(&(deadline, number));
            let Some(entry) = self.entries.get_mut(&number) else {
                continue;
            };
            let last_deadline = entry.deadline + LATE_ANSWER_TIMEOUT;
            if let Some(call) = entry.take_call(u64::MAX) {
                call.give_up();
            }
            if entry.sent.is_none() {
                self.entries.remove(&number);
            } else if deadline >= last_deadline {
                return Err(DisconnectReason::Lost);
            } else {
                self.deadlines.insert((last_deadline, number));
            }
        }
        Ok(())
    }

    /// Handles the reply to a release by token, and returns when and where that release was sent.
    pub(super) fn answer(
        &mut self,
        token: Token,
        key: &Key,
        outcome: ReleaseOutcome,
    ) -> Result<SentFrame, DisconnectReason> {
        let is_meant = |entry: &PendingRelease| entry.claim.is_none() && entry.token == token;
        self.answer_oldest(is_meant, key, outcome)
    }

    /// Handles the reply to a release with a claim, and returns when and where that was sent.
    pub(super) fn answer_claimed(
        &mut self,
        owner: Owner,
        key: &Key,
        outcome: ReleaseOutcome,
    ) -> Result<SentFrame, DisconnectReason> {
        let is_meant = |entry: &PendingRelease| entry.claim.is_some_and(|(own, _)| own == owner);
        self.answer_oldest(is_meant, key, outcome)
    }

    /// Completes the oldest sent release of `key` that `is_meant` selects. If there is none, the
    /// server has broken the protocol.
    fn answer_oldest(
        &mut self,
        is_meant: impl Fn(&PendingRelease) -> bool,
        key: &Key,
        outcome: ReleaseOutcome,
    ) -> Result<SentFrame, DisconnectReason> {
        // Replies arrive in the order of sending, so the match is nearly always the first entry.
        let mut sent = self
            .entries
            .iter()
            .filter_map(|(number, entry)| Some((*number, entry, entry.sent?)));
        let found = sent.find(|(_, entry, _)| is_meant(entry) && entry.key == *key);
        let (number, _, sent) = found.ok_or(DisconnectReason::Protocol)?;
        let entry = self.remove(number).expect("it was just found");
        if let Some(call) = entry.call {
            call.answer(Ok(outcome));
        } else if let Some((caller, was_sent)) = entry.shared_caller {
            caller.answer(Ok(outcome), was_sent);
        }
        Ok(sent)
    }

    /// Returns all calls, to be tried at the next leader. A sent release also keeps its entry here,
    /// because its reply may still arrive. The caller gets the first reply of either leader.
    pub(super) fn take_calls(&mut self) -> Vec<ReleaseCall> {
        let mut calls = Vec::new();
        self.entries.retain(|number, entry| {
            // A local release has no call, and stays.
            let moves = entry.sent.is_none() && entry.call.is_some();
            if moves {
                self.deadlines.remove(&(entry.deadline, *number));
                calls.extend(entry.call.take());
            }
            !moves
        });
        // The calls that are left were sent here, so both tries share their callers.
        for entry in self.entries.values_mut() {
            let caller = entry.call.as_ref().and_then(|call| {
                let caller = call.caller.clone()?;
                Some((caller, call.sent))
            });
            entry.shared_caller = entry.shared_caller.take().or(caller);
            calls.extend(entry.take_call(u64::MAX));
        }
        calls
    }

    /// Ends all releases with the session and returns their calls, to be tried elsewhere.
    pub(super) fn end(self, bytes_taken: u64) -> impl Iterator<Item = ReleaseCall> {
        let entries = self.entries.into_values();
        entries.filter_map(move |mut entry| entry.take_call(bytes_taken))
    }
}
