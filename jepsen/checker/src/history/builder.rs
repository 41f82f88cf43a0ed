//! Histories written by hand, for the checkers' tests. Times are in milliseconds.

use std::ops::Range;

use super::event::{
    Answer, Call, ClientKind, Damage, Event, EventKind, FaultBegan, FaultEnded, MS, NodeStatus,
    Probe, Refusal, RegisterAccess, Sighting, Terms, UnknownReason,
};
use super::name::Name;
use super::operation::{Operation, Outcome};
use super::reader::History;
use super::sink::Record;

/// The records of a history. Calls are numbered from 1 in the order in which they are added.
#[derive(Default)]
pub struct HistoryBuilder {
    events: Vec<Event>,
    operations: Vec<Operation>,
}

impl HistoryBuilder {
    fn add(mut self, ms: u64, kind: EventKind) -> Self {
        self.events.push(Event { at: ms * MS, kind });
        self
    }

    fn invoke(mut self, called: u64, call: Call) -> Self {
        let number = self.operations.len() as u32 + 1;
        let operation = Operation::open(number.into(), number, call, called * MS);
        self.operations.push(operation);
        self
    }

    /// Returns the call that was added last.
    fn last(&mut self) -> &mut Operation {
        self.operations.last_mut().expect("a call was added")
    }

    /// Ends the call that was added last.
    fn end(mut self, ended: u64, outcome: Outcome) -> Self {
        let operation = self.last();
        (operation.ended, operation.outcome) = (ended * MS, outcome);
        self
    }

    fn ask(self, key: &str, wait_s: u8, lease_s: u8, called: u64, by: ClientKind) -> Self {
        let call = Call::Acquire {
            key: key.into(),
            wait_s,
            lease_s,
            by,
            node: Name::from(if by == ClientKind::Raw { "a" } else { "" }),
            // Unless it is said otherwise, each raw acquire has a session of its own.
            session: if by == ClientKind::Raw {
                self.operations.len() as u64 + 1
            } else {
                0
            },
            terms: Terms::default(),
        };
        self.invoke(called, call)
    }

    fn answer(self, ended: u64, answer: Answer) -> Self {
        self.end(ended, Outcome::Ok(answer))
    }

    /// Adds a grant to a raw client that asked with a wait of 60 s.
    pub fn grant(self, key: &str, lease_s: u8, called: u64, ended: u64, token: u64) -> Self {
        let answer = Answer::Granted {
            token,
            valid_until: None,
        };
        self.ask(key, 60, lease_s, called, ClientKind::Raw)
            .answer(ended, answer)
    }

    /// Adds a grant to the official client.
    pub fn ticket(
        self,
        key: &str,
        lease_s: u8,
        (called, ended): (u64, u64),
        token: u64,
        valid_until: u64,
    ) -> Self {
        let answer = Answer::Granted {
            token,
            valid_until: Some(valid_until * MS),
        };
        self.ask(key, 60, lease_s, called, ClientKind::Official)
            .answer(ended, answer)
    }

    /// Puts the acquire that was added last into this session of a raw client.
    pub fn in_session(mut self, number: u64) -> Self {
        if let Call::Acquire { session, .. } = &mut self.last().call {
            *session = number;
        }
        self
    }

    /// Has the raw acquire that was added last go to this node.
    pub fn at_node(mut self, name: &str) -> Self {
        if let Call::Acquire { node, .. } = &mut self.last().call {
            *node = name.into();
        }
        self
    }

    /// Has the acquire that was added last go over HTTP.
    pub fn over_http(mut self) -> Self {
        if let Call::Acquire { by, .. } = &mut self.last().call {
            *by = ClientKind::Http;
        }
        self
    }

    /// Puts the acquire that was added last under a claim.
    pub fn claimed(mut self, claim: u32, attempt: u8) -> Self {
        if let Call::Acquire { terms, .. } = &mut self.last().call {
            (terms.claim, terms.attempt) = (claim, attempt);
        }
        self
    }

    /// Makes the acquire that was added last an urgent one, or an ordinary one.
    pub fn urgent(mut self, urgent: bool) -> Self {
        if let Call::Acquire { terms, .. } = &mut self.last().call {
            terms.urgent = urgent;
        }
        self
    }

    /// Gives the acquire that was added last a limit.
    pub fn limit(mut self, limit: u16) -> Self {
        if let Call::Acquire { terms, .. } = &mut self.last().call {
            terms.limit = limit;
        }
        self
    }

    /// Makes the call that was added last one of this client.
    pub fn by_client(mut self, client: u32) -> Self {
        self.last().client = client;
        self
    }

    /// Replaces the outcome of the call that was added last.
    pub fn outcome(mut self, outcome: Outcome) -> Self {
        self.last().outcome = outcome;
        self
    }

    /// Adds a raw client's renewal of 10 s that succeeded.
    pub fn renewed(self, key: &str, token: u64, claim: u32, (called, ended): (u64, u64)) -> Self {
        let call = Call::Renew {
            key: key.into(),
            token,
            lease_s: 10,
            claim,
            by: ClientKind::Raw,
            automatic: false,
            node: "a".into(),
        };
        let valid_until = (called + 10_000) * MS;
        self.invoke(called, call)
            .answer(ended, Answer::Renewed { valid_until })
    }

    /// Adds an automatic renewal whose lease expired.
    pub fn expired(self, key: &str, token: u64, lease_s: u8, (called, ended): (u64, u64)) -> Self {
        let call = Call::Renew {
            key: key.into(),
            token,
            lease_s,
            claim: 0,
            by: ClientKind::Official,
            automatic: true,
            node: Name::default(),
        };
        self.invoke(called, call)
            .end(ended, Outcome::Info(UnknownReason::Expired))
    }

    /// Adds probes that node `a` answered in a row, for the first thousand clients.
    pub fn probes(self, times: impl Iterator<Item = u64>, is_new_connection: bool) -> Self {
        times.zip(0..).fold(self, |build, (ms, served_before)| {
            let probe = Probe {
                clients: 0..1000,
                node: "a".into(),
                is_new_connection,
                served_before,
            };
            build.add(ms, EventKind::Probe(probe))
        })
    }

    /// Adds the end of the host of these clients.
    pub fn vanished(self, ms: u64, clients: Range<u32>) -> Self {
        self.add(ms, EventKind::Vanished { clients })
    }

    /// Adds a withdrawal of a whole claim.
    pub fn withdrawn(
        self,
        key: &str,
        claim: u32,
        (called, ended): (u64, u64),
        answer: Answer,
    ) -> Self {
        let (key, token, by, node) = (key.into(), 0, ClientKind::Raw, "a".into());
        self.invoke(
            called,
            Call::Withdraw {
                key,
                claim,
                token,
                by,
                node,
            },
        )
        .answer(ended, answer)
    }

    /// Adds what a raw watcher knew at `ms`, after a poll that began at `since`.
    pub fn saw(self, key: &str, (since, ms): (u64, u64), holders: &[(u64, u32)]) -> Self {
        let sighting = Sighting {
            key: key.into(),
            node: "a".into(),
            since: since * MS,
            holders: holders.to_vec(),
        };
        self.add(ms, EventKind::Saw(sighting))
    }

    /// Adds a change of leader.
    pub fn leader(self, ms: u64, node: &str) -> Self {
        let node = Some(node.into());
        self.add(ms, EventKind::Leader { node })
    }

    /// Adds a timer that fired `late` ms late.
    pub fn stalled(self, ms: u64, late: u64) -> Self {
        self.add(ms, EventKind::Stalled { late: late * MS })
    }

    /// Proves that the operation added last had arrived at `ms`.
    pub fn arrived(mut self, ms: u64) -> Self {
        self.last().arrived = Some(ms * MS);
        self
    }

    /// Adds a raw acquire that was not granted.
    pub fn refused(self, key: &str, wait_s: u8, called: u64, ended: u64, why: Refusal) -> Self {
        self.ask(key, wait_s, 10, called, ClientKind::Raw)
            .end(ended, Outcome::Fail(why))
    }

    /// Adds an acquire of the official client whose wait was over.
    pub fn timeout(self, key: &str, wait_s: u8, called: u64, ended: u64) -> Self {
        self.ask(key, wait_s, 10, called, ClientKind::Official)
            .end(ended, Outcome::Fail(Refusal::TimedOut))
    }

    /// Adds an acquire of the official client of unknown outcome.
    pub fn indeterminate(self, key: &str, wait_s: u8, called: u64, ended: u64) -> Self {
        self.ask(key, wait_s, 10, called, ClientKind::Official)
            .end(ended, Outcome::Info(UnknownReason::Indeterminate))
    }

    /// Adds a raw acquire of unknown outcome, with a wait of 5 s.
    pub fn unknown(
        self,
        key: &str,
        lease_s: u8,
        called: u64,
        ended: u64,
        why: UnknownReason,
    ) -> Self {
        self.ask(key, 5, lease_s, called, ClientKind::Raw)
            .end(ended, Outcome::Info(why))
    }

    /// Adds a raw acquire that has no end.
    pub fn open(self, key: &str, lease_s: u8, called: u64) -> Self {
        self.ask(key, 5, lease_s, called, ClientKind::Raw)
    }

    /// Adds a release that was answered.
    pub fn release(
        self,
        by: ClientKind,
        key: &str,
        token: u64,
        (called, ended): (u64, u64),
        answer: Answer,
    ) -> Self {
        let key = key.into();
        self.invoke(called, Call::Release { key, token, by })
            .answer(ended, answer)
    }

    /// Adds a raw client's release with `R`.
    pub fn released(self, key: &str, token: u64, called: u64, ended: u64) -> Self {
        self.release(
            ClientKind::Raw,
            key,
            token,
            (called, ended),
            Answer::Released,
        )
    }

    /// Adds a raw client's release with `N`.
    pub fn not_current(self, key: &str, token: u64, called: u64, ended: u64) -> Self {
        self.release(
            ClientKind::Raw,
            key,
            token,
            (called, ended),
            Answer::NotCurrent,
        )
    }

    /// Adds a release of unknown outcome.
    pub fn release_lost(self, key: &str, token: u64, called: u64, ended: u64) -> Self {
        let (key, by) = (key.into(), ClientKind::Raw);
        self.invoke(called, Call::Release { key, token, by })
            .end(ended, Outcome::Info(UnknownReason::Lost))
    }

    /// Adds a reply to no request.
    pub fn stray(self, ms: u64) -> Self {
        let frame = "A".into();
        self.add(ms, EventKind::Stray { session: 1, frame })
    }

    /// Adds a fault that hit `target`; no node led if `leader` is `None`.
    pub fn fault(
        self,
        kind: &str,
        target: &str,
        leader: Option<&str>,
        (began, ended): (u64, u64),
        evidence: u64,
    ) -> Self {
        let fault = began;
        let begin = FaultBegan {
            fault,
            kind: kind.into(),
            aim: String::new(),
            targets: vec![target.into()],
            leader: leader.map(str::to_owned),
        };
        let end = FaultEnded {
            fault,
            evidence,
            counted: "packets".into(),
        };
        self.add(began, EventKind::Began(begin))
            .add(ended, EventKind::Ended(end))
    }

    /// Adds the end of a node that ended by itself.
    pub fn died(self, ms: u64, node: &str, how: &str) -> Self {
        let (node, how) = (node.into(), how.into());
        self.add(ms, EventKind::Died { node, how })
    }

    /// Adds damage to a node's data.
    pub fn damaged(self, ms: u64, node: &str, damage: Damage) -> Self {
        let (node, place) = (node.into(), String::new());
        let event = EventKind::Damaged {
            node,
            damage,
            place,
        };
        self.add(ms, event)
    }

    /// Adds a move of the token counter.
    pub fn token_floor(self, token: u64) -> Self {
        self.add(0, EventKind::TokenFloor { token })
    }

    /// Adds the moment from which on nothing is broken.
    pub fn healed(self, ms: u64) -> Self {
        self.add(ms, EventKind::Healed)
    }

    /// Adds the use of a register.
    pub fn access(self, ms: u64, access: RegisterAccess) -> Self {
        self.add(ms, EventKind::Store(access))
    }

    /// Adds a node's state.
    pub fn status(self, ms: u64, node: &str, applied: u64, state_hash: &str) -> Self {
        let status = NodeStatus {
            node: node.into(),
            applied,
            state_hash: state_hash.into(),
            ..NodeStatus::default()
        };
        self.add(ms, EventKind::Status(status))
    }

    /// Adds the state of a node that leads `term`.
    pub fn leads(self, ms: u64, node: &str, term: u64) -> Self {
        let status = NodeStatus {
            names_itself: true,
            node: node.into(),
            term,
            role: "leader".into(),
            ..NodeStatus::default()
        };
        self.add(ms, EventKind::Status(status))
    }

    /// Returns the history of what was added, in order of time.
    pub fn history(mut self) -> History {
        self.events.sort_by_key(|event| event.at);
        let events = self.events.into_iter().map(Record::Event);
        let operations = self.operations.into_iter().map(Record::Operation);
        let mut history = History::of(events.chain(operations).collect()).unwrap();
        history.info.election_ms = 1000;
        history.info.nodes = 3;
        history
    }
}
