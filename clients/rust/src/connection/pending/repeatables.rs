//! The repeatable requests of one session that have no reply yet: renewals, withdrawals, polls of
//! watches, and requests about sticky locks and runs. Repeating one does no harm, so they move to
//! the next leader whether they were sent or not. A sent request keeps its entry here even after
//! its call has moved or failed, because its reply may still arrive.
//!
//! Handles: a lock that is lost because its renewal went to a node that has gone silent. A renewal
//! has a *patience*: if no renewal succeeds for that long, the session is closed. It is a third of
//! the time until the *lost signal*, which tells the holder to stop working. With a lease of 30 s
//! and that signal 10 s before its end, the patience is 20 s / 3 = 6.7 s.
//!
//! Handles: a *release by name*, which ends a holder's sticky lock, that has failed and that the
//! kernel delivers after the name has acquired the lock again. The session ends as soon as such a
//! call's deadline passes without a reply. Its socket is then reset, which discards the frame.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use wire::{
    Attributes, Cause, Key, Owner, Renew, Reply, Request, Wait, Watch, Withdraw, encode_request,
};

use crate::Error;
use crate::call::request::{
    LATE_ANSWER_TIMEOUT, RELEASE_TIMEOUT, Repeatable, RepeatableCall, SentFrame, StickyAnswer,
    whole_seconds,
};
use crate::clock::{Clock, LeaseValidity};
use crate::error::DisconnectReason;

struct PendingRepeatable {
    key: Key,
    /// `None` once the call has failed, or has moved to another session.
    call: Option<RepeatableCall>,
    sent: Option<SentRequest>,
}

#[derive(Clone, Copy)]
struct SentRequest {
    frame: SentFrame,
    /// The time at which the session is closed if no reply has arrived.
    overdue: Instant,
    /// If this is set, each successful renewal on the session moves `overdue` to this long after
    /// it. Renewals, requests from the backlog, and sticky requests other than a release by name
    /// have it.
    patience: Option<Duration>,
}

impl PendingRepeatable {
    /// Returns the call's deadline or the time at which the reply is overdue, whichever is first.
    fn next_deadline(&self) -> Option<Instant> {
        let call = self.call.as_ref().map(|call| call.deadline);
        let overdue = self.sent.map(|sent| sent.overdue);
        call.into_iter().chain(overdue).min()
    }

    fn is_watch(&self) -> bool {
        let request = self.call.as_ref().map(|call| &call.request);
        matches!(request, Some(Repeatable::Watch { .. }))
    }

    /// Takes the call out, to end it or to try it elsewhere. Marks it as sent if its frame began
    /// within the `bytes_taken` that the socket accepted. Callers pass `u64::MAX` while the
    /// connection is open, because the frame may still leave.
    fn take_call(&mut self, bytes_taken: u64) -> Option<RepeatableCall> {
        let mut call = self.call.take()?;
        let frame = self.sent.map(|sent| sent.frame);
        call.sent |= frame.is_some_and(|frame| frame.is_possible(bytes_taken));
        Some(call)
    }
}

#[derive(Default)]
pub(super) struct PendingRepeatables {
    entries: BTreeMap<Owner, PendingRepeatable>,
    deadlines: BTreeSet<(Instant, Owner)>,
    /// The releases by name that were sent here and have no reply, with or without their calls.
    releases_by_name: BTreeSet<Owner>,
    /// The time at which the server last confirmed a renewal.
    last_renewal: Option<Instant>,
}

impl PendingRepeatables {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn contains(&self, owner: Owner) -> bool {
        self.entries.contains_key(&owner)
    }

    pub(super) fn is_watch(&self, owner: Owner) -> bool {
        self.entries
            .get(&owner)
            .is_some_and(PendingRepeatable::is_watch)
    }

    pub(super) fn has_watches(&self) -> bool {
        self.entries.values().any(PendingRepeatable::is_watch)
    }

    pub(super) fn has_sent_release_by_name(&self) -> bool {
        !self.releases_by_name.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(super) fn insert(&mut self, call: RepeatableCall) {
        let (owner, key) = (call.owner, call.key.clone());
        let (call, sent) = (Some(call), None);
        self.put(owner, PendingRepeatable { key, call, sent });
    }

    /// Adds an entry, unless it has neither a call nor a reply to wait for.
    fn put(&mut self, owner: Owner, entry: PendingRepeatable) {
        if let Some(deadline) = entry.next_deadline() {
            self.deadlines.insert((deadline, owner));
            self.entries.insert(owner, entry);
        }
    }

    fn remove(&mut self, owner: Owner) -> Option<PendingRepeatable> {
        let entry = self.entries.remove(&owner)?;
        self.deadlines.remove(&(entry.next_deadline()?, owner));
        Some(entry)
    }

    /// Fails a call that this session has not sent.
    pub(super) fn fail(&mut self, owner: Owner, error: Error) {
        if let Some(call) = self.remove(owner).and_then(|entry| entry.call) {
            call.give_up(error);
        }
    }

    /// Appends the frame of a request to `out`, unless its caller is gone.
    pub(super) fn encode(
        &mut self,
        owner: Owner,
        out: &mut Vec<u8>,
        now: Instant,
        frame: SentFrame,
    ) {
        let Some(mut entry) = self.remove(owner) else {
            return;
        };
        let Some(call) = entry.call.as_ref().filter(|call| !call.is_cancelled()) else {
            return;
        };
        let (key, mut patience) = (entry.key.clone(), None);
        let request = match call.request {
            Repeatable::Renew {
                token,
                claim,
                lease,
                patience: third,
                ..
            } => {
                patience = Some(third);
                Request::Renew(Renew {
                    lease,
                    owner,
                    token,
                    claim,
                    key,
                })
            }
            Repeatable::Withdraw { ref claim } => Request::Withdraw(Withdraw {
                owner,
                token: None,
                claim: claim.secret,
                key,
            }),
            Repeatable::Backlogged { token, claim } => {
                // A release or withdrawal from the backlog is repeated for minutes, and a dead
                // connection must not keep it that long.
                patience = Some(RELEASE_TIMEOUT + LATE_ANSWER_TIMEOUT);
                Request::Withdraw(Withdraw {
                    owner,
                    token,
                    claim,
                    key,
                })
            }
            Repeatable::Sticky {
                ref request,
                ref attributes,
                ..
            } => {
                out.extend_from_slice(attributes.frames().as_bytes());
                patience = Some(RELEASE_TIMEOUT);
                let mut request = request.clone();
                match &mut request {
                    Request::Stick(request) => request.owner = owner,
                    Request::Unstick(request) => request.owner = owner,
                    Request::Run(request) => request.owner = owner,
                    _ => unreachable!("no other request is sticky"),
                }
                request
            }
            Repeatable::Watch { after, .. } => {
                // The server's wait ends 5 s before the call's, which leaves time for the reply.
                let left = call
                    .deadline
                    .saturating_duration_since(now + RELEASE_TIMEOUT);
                let seconds = whole_seconds(left).and_then(|seconds| seconds.try_into().ok());
                Request::Watch(Watch {
                    wait: Wait(seconds.unwrap_or(u8::MAX)),
                    owner,
                    after,
                    key,
                })
            }
        };
        encode_request(&request, out);
        let mut overdue = patience.map_or(call.deadline + LATE_ANSWER_TIMEOUT, |third| now + third);
        // A release by name must not arrive after its call has failed, so the session ends at the
        // call's deadline.
        if let Request::Unstick(_) = request {
            self.releases_by_name.insert(owner);
            (overdue, patience) = (call.deadline, None);
        }
        entry.sent = Some(SentRequest {
            frame,
            overdue,
            patience,
        });
        self.put(owner, entry);
    }

    /// Fails the calls whose deadline has passed. Returns an error, which ends the session, if a
    /// reply is overdue.
    pub(super) fn tick(&mut self, now: Instant) -> Result<(), DisconnectReason> {
        while let Some((deadline, owner)) = self.deadlines.first().copied() {
            if deadline > now {
                break;
            }
            let mut entry = self.remove(owner).expect("each deadline has its entry");
            if entry.call.as_ref().is_some_and(|call| call.deadline <= now) {
                let call = entry.take_call(u64::MAX).expect("it has a call");
                call.give_up(Error::NoLeader);
            }
            if let Some(sent) = &mut entry.sent {
                // A server that confirms other renewals is only slow, and keeps its connection.
                let extended = self.last_renewal.zip(sent.patience);
                let extended = extended.map(|(answered, patience)| answered + patience);
                sent.overdue = extended.map_or(sent.overdue, |time| time.max(sent.overdue));
            }
            let is_overdue = entry.sent.is_some_and(|sent| sent.overdue <= now);
            self.put(owner, entry);
            if is_overdue {
                return Err(DisconnectReason::Lost);
            }
        }
        Ok(())
    }

    /// Handles the reply to the request with this owner and key. A reply that fits no sent request
    /// is a protocol error.
    pub(super) fn answer(
        &mut self,
        owner: Owner,
        key: &Key,
        reply: &Reply,
        attributes: Attributes,
        clock: Clock,
        now: Instant,
    ) -> Result<(), DisconnectReason> {
        let entry = self.entries.get(&owner).filter(|entry| entry.key == *key);
        let entry = entry.ok_or(DisconnectReason::Protocol)?;
        let since = entry.sent.ok_or(DisconnectReason::Protocol)?.frame.at;
        let request = entry.call.as_ref().map(|call| &call.request);
        if request.is_some_and(|request| !is_answered_by(request, reply)) {
            return Err(DisconnectReason::Protocol);
        }
        if matches!(reply, Reply::Renewed { .. }) {
            self.last_renewal = Some(now);
        }
        self.releases_by_name.remove(&owner);
        // Without a call, the request has already failed or moved to another session.
        let Some(call) = self.remove(owner).and_then(|entry| entry.call) else {
            return Ok(());
        };
        let is_repeat = call.may_be_done();
        // A caller that is gone needs no result.
        match (call.request, reply) {
            (Repeatable::Renew { reply, .. }, Reply::Renewed { lease_ms, .. }) => {
                let length = Duration::from_millis((*lease_ms).into());
                let _ = reply.send(Ok(LeaseValidity {
                    since,
                    length,
                    clock,
                }));
            }
            (Repeatable::Watch { reply, .. }, Reply::Holders { holders, .. }) => {
                let _ = reply.send(Ok(holders.clone()));
            }
            (Repeatable::Sticky { reply: caller, .. }, reply) => {
                let _ = caller.send(Ok(StickyAnswer {
                    reply: reply.clone(),
                    attributes,
                    since,
                    is_repeat,
                }));
            }
            (request, Reply::Refused { cause, .. }) => {
                let error = match (&request, cause) {
                    (_, Cause::Forbidden) => Error::Forbidden,
                    (Repeatable::Renew { .. }, _) => Error::LockLost,
                    _ => Error::Busy,
                };
                request.fail(error);
            }
            _ => {}
        }
        Ok(())
    }

    /// Fails the calls that `stays` does not select, because the client is closed. The replies to
    /// sent requests are still expected.
    pub(super) fn close_unless(&mut self, stays: impl Fn(&RepeatableCall) -> bool) {
        self.deadlines.clear();
        for (owner, mut entry) in std::mem::take(&mut self.entries) {
            if entry.call.as_ref().is_some_and(|call| !stays(call)) {
                let call = entry.take_call(u64::MAX).expect("it has a call");
                call.give_up(Error::Closed);
            }
            self.put(owner, entry);
        }
    }

    /// Returns all calls, to be tried elsewhere. The replies to sent requests are still expected.
    pub(super) fn take_calls(&mut self, bytes_taken: u64) -> Vec<RepeatableCall> {
        self.deadlines.clear();
        let mut calls = Vec::new();
        for (owner, mut entry) in std::mem::take(&mut self.entries) {
            calls.extend(entry.take_call(bytes_taken));
            self.put(owner, entry);
        }
        calls
    }
}

/// Returns whether `reply` is of a kind that the server may send for `request`.
fn is_answered_by(request: &Repeatable, reply: &Reply) -> bool {
    matches!(
        (request, reply),
        (_, Reply::Refused { .. })
            | (
                Repeatable::Sticky {
                    request: Request::Stick(_),
                    ..
                },
                Reply::Sticky { .. }
            )
            | (
                Repeatable::Sticky {
                    request: Request::Unstick(_),
                    ..
                },
                Reply::Withdrawn { .. }
            )
            | (
                Repeatable::Sticky {
                    request: Request::Run(_),
                    ..
                },
                Reply::Run { .. }
            )
            | (Repeatable::Renew { .. }, Reply::Renewed { .. })
            | (Repeatable::Withdraw { .. }, Reply::Withdrawn { .. })
            | (Repeatable::Backlogged { .. }, Reply::Withdrawn { .. })
            | (Repeatable::Watch { .. }, Reply::Holders { .. })
    )
}
