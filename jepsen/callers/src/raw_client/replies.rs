//! Matches the replies of a session with its calls, and records the end of each call.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use wire::{Cause, Envelope, Holders, Key, Level, Owner, Reason, Reply, Token, name};

use checker::history::{Answer, EventKind, MS, OpId, Outcome, Recorder, Refusal, S, UnknownReason};

/// Receives the outcome of a call.
pub(super) type Caller = oneshot::Sender<Outcome>;

/// The calls of a session that are not answered yet.
pub(super) struct PendingCalls {
    /// Number of the session.
    session: u64,
    recorder: Arc<Recorder>,
    /// The calls that replies name by their owner, which is their number.
    owned: BTreeMap<Owner, (Expected, Caller)>,
    watches: BTreeMap<Owner, oneshot::Sender<Arc<Holders>>>,
    /// The level that the node announced last; `None` before a hello is answered.
    pub(super) level: watch::Sender<Option<Level>>,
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

/// The kind of a call that has an owner. Times are those of the history, from before it was sent.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    Acquire,
    Claim { sent: u64, lease_s: u8 },
    Renewal { sent: u64 },
    Withdrawal,
}

impl Expected {
    /// Returns the outcome that a reply stands for; `None` if it cannot answer this call.
    fn outcome(self, reply: &Reply) -> Option<Outcome> {
        let granted = |token: &Token, valid_until| {
            let token = token.get();
            Outcome::Ok(Answer::Granted { token, valid_until })
        };
        Some(match (self, reply) {
            (Self::Acquire, Reply::Granted { token, .. }) => granted(token, None),
            (Self::Acquire, Reply::Busy { .. }) => Outcome::Fail(Refusal::Busy),
            (Self::Acquire | Self::Claim { .. }, Reply::TimedOut { .. }) => {
                Outcome::Fail(Refusal::TimedOut)
            }
            (
                Self::Claim { sent, lease_s },
                Reply::Claimed {
                    token, waited_ms, ..
                },
            ) => {
                let length = u64::from(*waited_ms) * MS + u64::from(lease_s) * S;
                granted(token, Some(sent + length))
            }
            (Self::Renewal { sent }, Reply::Renewed { lease_ms, .. }) => {
                let valid_until = sent + u64::from(*lease_ms) * MS;
                Outcome::Ok(Answer::Renewed { valid_until })
            }
            (Self::Withdrawal, Reply::Withdrawn { released, .. }) => Outcome::Ok(match released {
                true => Answer::Released,
                false => Answer::NotCurrent,
            }),
            (Self::Acquire, _) => return None,
            (_, Reply::Refused { cause, .. }) => match (self, cause) {
                (_, Cause::Limit | Cause::Quarantine | Cause::DiskFull) => {
                    Outcome::Fail(Refusal::Busy)
                }
                (Self::Claim { .. }, Cause::Repeated) => Outcome::Fail(Refusal::Repeated),
                (Self::Claim { .. }, Cause::Superseded) => Outcome::Fail(Refusal::Superseded),
                (Self::Renewal { .. }, Cause::Ended) => Outcome::Ok(Answer::NotCurrent),
                _ => return None,
            },
            _ => return None,
        })
    }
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
            owned: BTreeMap::new(),
            watches: BTreeMap::new(),
            level: watch::Sender::default(),
            releases: BTreeMap::new(),
            leader: None,
            is_over: false,
            due: Instant::now(),
            is_closed: false,
            reason_at_end: UnknownReason::Lost,
        }
    }

    /// Expects the answer to a call whose owner is its number.
    pub(super) fn expect(&mut self, op: OpId, expected: Expected, caller: Caller) {
        self.owned.insert(Owner(op), (expected, caller));
    }

    /// Expects the answer to a watch. Returns an owner that no other request has.
    pub(super) fn expect_holders(&mut self, watcher: oneshot::Sender<Arc<Holders>>) -> Owner {
        let least = self.watches.keys().next();
        let owner = Owner(least.map_or(u64::MAX, |least| least.0 - 1));
        self.watches.insert(owner, watcher);
        owner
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
        self.end_calls(Outcome::Info(why), why);
    }

    /// Ends every call after the node said that it does not serve. That is definitive for acquires.
    fn refuse(&mut self, why: Refusal) {
        self.is_over = true;
        self.end_calls(Outcome::Fail(why), UnknownReason::Refused);
    }

    /// Ends the acquires with one outcome, and all other calls as unknown.
    fn end_calls(&mut self, of_acquires: Outcome, why: UnknownReason) {
        self.watches.clear();
        for (owner, (expected, caller)) in mem::take(&mut self.owned) {
            let outcome = match expected {
                Expected::Acquire | Expected::Claim { .. } => of_acquires,
                Expected::Renewal { .. } | Expected::Withdrawal => Outcome::Info(why),
            };
            self.finish(owner.0, outcome, caller);
        }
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
    pub(super) fn receive(&mut self, envelope: Envelope<Reply>) {
        if self.is_closed {
            return;
        }
        let reply = envelope.message;
        if let Some((key, token)) = reply.grant() {
            let slot = envelope.attributes.parse(name::SLOT);
            self.recorder.slot(key.as_str(), token.get(), slot);
        }
        let was_expected = match &reply {
            Reply::Granted { owner, .. }
            | Reply::TimedOut { owner, .. }
            | Reply::Busy { owner, .. }
            | Reply::Claimed { owner, .. }
            | Reply::Refused { owner, .. }
            | Reply::Renewed { owner, .. }
            | Reply::Withdrawn { owner, .. } => self.answered(*owner, &reply),
            Reply::Holders { owner, holders, .. } => {
                let watcher = self.watches.remove(owner);
                watcher
                    .map(|watcher| watcher.send(Arc::clone(holders)))
                    .is_some()
            }
            // A level never falls.
            Reply::Level(level) => self.level.send_replace(Some(*level)) <= Some(*level),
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
            Reply::Error(_) | Reply::Sticky { .. } | Reply::Run { .. } => false,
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

    /// Returns false if there is no call that `reply` can answer.
    fn answered(&mut self, owner: Owner, reply: &Reply) -> bool {
        let Entry::Occupied(call) = self.owned.entry(owner) else {
            return false;
        };
        let Some(outcome) = call.get().0.outcome(reply) else {
            return false;
        };
        let (_, caller) = call.remove();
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
                if self.owned.contains_key(&Owner(op)) {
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
    use checker::history::{Call, ClientKind, History, HistoryRecords, RunInfo, Terms};

    /// Returns the history of a session with these calls and then these replies.
    fn history(calls: impl FnOnce(&mut PendingCalls), replies: Vec<Reply>) -> History {
        let records = HistoryRecords::default();
        let recorder = Recorder::new(|| 0, records.clone(), RunInfo::default());
        let recorder = Arc::new(recorder);
        let mut pending = PendingCalls::new(1, Arc::clone(&recorder));
        calls(&mut pending);
        for reply in replies {
            pending.receive(reply.into());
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
            terms: Terms::default(),
        };
        let op = pending.recorder.invoke(1, call);
        pending.expect(op, Expected::Acquire, oneshot::channel().0);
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
    fn a_grant_counts_from_the_sending_and_answers_only_its_own_level() {
        let reply = Reply::Claimed {
            token: Token::new(9),
            owner: Owner(1),
            waited_ms: 30,
            key: "k".parse().unwrap(),
        };
        let claim = Expected::Claim {
            sent: 5,
            lease_s: 2,
        };
        let valid_until = Some(5 + 2_030 * MS);
        let answer = Answer::Granted {
            token: 9,
            valid_until,
        };
        assert_eq!(claim.outcome(&reply), Some(Outcome::Ok(answer)));
        assert_eq!(claim.outcome(&granted(1)), None);
        assert_eq!(history(acquire, vec![reply]).strays.len(), 1);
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
