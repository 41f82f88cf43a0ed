//! Matches the replies of a session with its calls, and records the end of each call.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{Key, Owner, Reason, Reply, Token};

use checker::history::{Answer, EventKind, OpId, Outcome, Recorder, Refusal, UnknownReason};

/// Receives the outcome of a call.
pub(super) type Caller = oneshot::Sender<Outcome>;

/// The calls of a session that are not answered yet.
pub(super) struct PendingCalls {
    /// Number of the session.
    session: u64,
    recorder: Arc<Recorder>,
    acquires: BTreeMap<Owner, Caller>,
    releases: BTreeMap<(Token, Key), VecDeque<PendingRelease>>,
    /// The node that was named as the leader last.
    pub(super) leader: Option<String>,
    /// Nothing can be sent any more.
    pub(super) is_over: bool,
    /// When every call is due that was sent.
    pub(super) due: Instant,
    /// All calls have ended: a reply that comes late is neither recorded nor one to no request.
    is_closed: bool,
    /// Why the outcome of calls is unknown that are not answered when the connection ends.
    pub(super) reason_at_end: UnknownReason,
}

/// A release that is not answered yet.
enum PendingRelease {
    Call(OpId, Caller),
    /// It only shows when this acquire has arrived.
    Arrival(OpId),
}

impl PendingCalls {
    pub(super) fn new(session: u64, recorder: Arc<Recorder>) -> Self {
        Self {
            session,
            recorder,
            acquires: BTreeMap::new(),
            releases: BTreeMap::new(),
            leader: None,
            is_over: false,
            due: Instant::now(),
            is_closed: false,
            reason_at_end: UnknownReason::Lost,
        }
    }

    /// Expects the answer to an acquire, whose owner is its number.
    pub(super) fn expect_acquire(&mut self, op: OpId, caller: Caller) {
        self.acquires.insert(Owner(op), caller);
    }

    /// Expects the answer to a release.
    pub(super) fn expect_release(&mut self, op: OpId, token: Token, key: Key, caller: Caller) {
        let pending = self.releases.entry((token, key)).or_default();
        pending.push_back(PendingRelease::Call(op, caller));
    }

    /// Expects the answer to a release of no token that was sent behind the acquire `op`.
    pub(super) fn expect_arrival(&mut self, op: OpId, key: Key) {
        let pending = self.releases.entry((Token::new(0), key)).or_default();
        pending.push_back(PendingRelease::Arrival(op));
    }

    /// Ends every call that is not answered: its outcome will never be known.
    pub(super) fn close(&mut self, why: UnknownReason) {
        (self.is_over, self.is_closed) = (true, true);
        self.end_acquires(Outcome::Info(why));
        self.end_releases(why);
    }

    /// Ends every call after the node said that it does not serve. That is definitive for acquires.
    fn refuse(&mut self, why: Refusal) {
        self.is_over = true;
        self.end_acquires(Outcome::Fail(why));
        self.end_releases(UnknownReason::Refused);
    }

    fn end_acquires(&mut self, outcome: Outcome) {
        for (owner, caller) in mem::take(&mut self.acquires) {
            self.finish(owner.0, outcome, caller);
        }
    }

    fn end_releases(&mut self, why: UnknownReason) {
        for pending in mem::take(&mut self.releases).into_values().flatten() {
            if let PendingRelease::Call(op, caller) = pending {
                self.finish(op, Outcome::Info(why), caller);
            }
        }
    }

    fn finish(&self, op: OpId, outcome: Outcome, caller: Caller) {
        self.recorder.finish(op, outcome);
        // The caller need not wait for it.
        let _ = caller.send(outcome);
    }

    /// Takes in the next reply.
    pub(super) fn receive(&mut self, reply: Reply) {
        if self.is_closed {
            return;
        }
        let was_expected = match &reply {
            Reply::Granted { token, owner, .. } => {
                let answer = Answer::Granted {
                    token: token.get(),
                    valid_until: None,
                };
                self.acquired(*owner, Outcome::Ok(answer))
            }
            Reply::TimedOut { owner, .. } => {
                self.acquired(*owner, Outcome::Fail(Refusal::TimedOut))
            }
            Reply::Busy { owner, .. } => self.acquired(*owner, Outcome::Fail(Refusal::Busy)),
            Reply::Released { token, key } => self.released(*token, key, Answer::Released),
            Reply::NotCurrent { token, key } => self.released(*token, key, Answer::NotCurrent),
            Reply::Leader(address) => {
                self.leader = Some(address.clone());
                true
            }
            Reply::Moved(address) => {
                self.leader = Some(address.clone());
                self.refuse(Refusal::Moved);
                true
            }
            Reply::Error(Reason::NoLeader) => {
                self.refuse(Refusal::NoLeader);
                true
            }
            Reply::Error(Reason::NotActive) => {
                self.refuse(Refusal::NotActive);
                true
            }
            // The link or this process stood still inside a frame. In quiet times a checker reports
            // the calls that are lost by it.
            Reply::Error(Reason::BadRequest) => {
                self.close(UnknownReason::Lost);
                true
            }
            Reply::Error(_) => false,
        };
        if !was_expected {
            self.record_stray(format!("{reply:?}"));
        }
    }

    /// Records something that is no answer to any call.
    pub(super) fn record_stray(&self, frame: String) {
        let session = self.session;
        self.recorder.write(EventKind::Stray { session, frame });
    }

    /// Returns false if there is no such acquire.
    fn acquired(&mut self, owner: Owner, outcome: Outcome) -> bool {
        let Some(caller) = self.acquires.remove(&owner) else {
            return false;
        };
        self.finish(owner.0, outcome, caller);
        true
    }

    /// Returns false if there is no such release.
    fn released(&mut self, token: Token, key: &Key, answer: Answer) -> bool {
        let Entry::Occupied(mut equal) = self.releases.entry((token, key.clone())) else {
            return false;
        };
        let first = equal.get_mut().pop_front();
        if equal.get().is_empty() {
            equal.remove();
        }
        match first {
            None => return false,
            Some(PendingRelease::Arrival(op)) => {
                // An acquire that is answered already needs no proof.
                if self.acquires.contains_key(&Owner(op)) {
                    self.recorder.arrived(op);
                }
            }
            Some(PendingRelease::Call(op, caller)) => {
                self.finish(op, Outcome::Ok(answer), caller);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use checker::history::{Call, ClientKind, History, HistoryRecords, RunInfo};

    /// Returns the history of a session with these calls and then these replies.
    fn history(calls: impl FnOnce(&mut PendingCalls), replies: Vec<Reply>) -> History {
        let records = HistoryRecords::default();
        let recorder = Recorder::new(|| 0, records.clone(), RunInfo::default());
        let recorder = Arc::new(recorder);
        let mut pending = PendingCalls::new(1, Arc::clone(&recorder));
        calls(&mut pending);
        for reply in replies {
            pending.receive(reply);
        }
        recorder.flush().unwrap();
        History::of(records.take()).unwrap()
    }

    fn acquire(pending: &mut PendingCalls) {
        let call = Call::Acquire {
            key: "k".into(),
            wait_s: 1,
            lease_s: 1,
            by: ClientKind::Raw,
            node: "a".into(),
            session: 1,
        };
        let op = pending.recorder.invoke(1, call);
        pending.expect_acquire(op, oneshot::channel().0);
    }

    fn granted(owner: u64) -> Reply {
        Reply::Granted {
            token: Token::new(9),
            owner: Owner(owner),
            key: "k".parse().unwrap(),
        }
    }

    #[test]
    fn an_answer_ends_its_call_and_a_second_one_is_astray() {
        let history = history(acquire, vec![granted(1), granted(1)]);
        assert_eq!(history.operations[0].grant().unwrap().token, 9);
        assert_eq!(history.strays.len(), 1);
    }

    #[test]
    fn what_comes_after_a_client_gave_up_is_not_astray() {
        let calls = |pending: &mut PendingCalls| {
            acquire(pending);
            pending.close(UnknownReason::Silent);
        };
        let history = history(calls, vec![granted(1)]);
        let silent = Outcome::Info(UnknownReason::Silent);
        assert_eq!(history.operations[0].outcome, silent);
        assert_eq!(history.strays, []);
    }

    #[test]
    fn a_frame_that_took_too_long_loses_the_calls_and_any_other_error_is_astray() {
        let stalled = history(acquire, vec![Reply::Error(Reason::BadRequest)]);
        let lost = Outcome::Info(UnknownReason::Lost);
        assert_eq!(stalled.operations[0].outcome, lost);
        assert_eq!(stalled.strays, []);
        let malformed = history(acquire, vec![Reply::Error(Reason::BadOp)]);
        assert_eq!(malformed.strays.len(), 1);
    }

    #[test]
    fn a_refusal_is_definitive_for_all_acquires_and_a_grant_behind_it_is_astray() {
        let calls = |pending: &mut PendingCalls| {
            acquire(pending);
            acquire(pending);
        };
        let history = history(calls, vec![Reply::Moved("b".into()), granted(2)]);
        let refused = Outcome::Fail(Refusal::Moved);
        assert!(history.operations.iter().all(|op| op.outcome == refused));
        assert_eq!(history.strays.len(), 1);
    }
}
