//! The clients' view: keeps account of every request at every node, and checks each effect against
//! it and against the log.
//!
//! An answer is right if the log, as a sequential history, explains it. A grant and the answer to a
//! release say what became of just this request in the log. The wait of a `T` is over, and if there
//! was none, its key was held at a moment between the request and the answer. A refusal is for
//! requests that the log never grants.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::lock_table::{Applied, Attempt, Batch, Command};
use crate::witness::Witness;
use wire::level3::{Reason, Reply};
use wire::{Acquire, Key, Release, Token, Wait};

use super::consistency::Requesters;
use super::world::NODES;
use crate::coordinator::{Effect, SessionId};

/// The least time before its end at which a wait may be over, in nanoseconds.
const MARGIN: u64 = 100_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    Open,
    Closed,
    Malformed,
}

/// A session that the coordinator has not been told to forget, and has not told to go.
#[derive(Clone, Debug)]
struct Session {
    node: usize,
    input: Input,
    refused: bool,
    /// Unanswered, in order of arrival.
    releases: VecDeque<Release>,
    /// The releases that the log has decided and that are not answered; true for one that counted.
    decided: VecDeque<(Release, bool)>,
    /// Refusals of acquires that can't be told apart.
    acquires_refused: usize,
}

/// An unanswered acquire. Its owner is its number in order of arrival.
#[derive(Clone, Debug)]
struct Asked {
    session: SessionId,
    key: Key,
    wait: Wait,
    arrived: u64,
    /// The place in the log when it was asked.
    place: u64,
    /// Its node led when it was asked.
    led: bool,
}

/// True if a wait that began at `arrived` may end in `T` at `now`.
pub(super) fn is_over(arrived: u64, wait: Wait, now: u64) -> bool {
    now >= arrived + wait.nanos().saturating_sub(MARGIN)
}

/// A grant of the lock table.
#[derive(Clone, Debug)]
pub(super) struct Granted {
    pub(super) key: Key,
    owner: u64,
}

/// The number of answers of each kind, and of leases that ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Answers {
    pub(super) granted: u64,
    timed_out: u64,
    busy: u64,
    released: u64,
    not_current: u64,
    refused: u64,
    /// Sessions that were closed without an answer.
    closed: u64,
    expired: u64,
}

impl Answers {
    fn counts(&mut self) -> [&mut u64; 8] {
        [
            &mut self.granted,
            &mut self.timed_out,
            &mut self.busy,
            &mut self.released,
            &mut self.not_current,
            &mut self.refused,
            &mut self.closed,
            &mut self.expired,
        ]
    }

    pub(super) fn add(&mut self, mut other: Self) {
        for (sum, count) in self.counts().into_iter().zip(other.counts()) {
            *sum += *count;
        }
    }

    /// True if there was at least one of each kind.
    pub(super) fn are_all_seen(mut self) -> bool {
        self.counts().into_iter().all(|count| *count > 0)
    }
}

/// Everything that was asked and answered.
#[derive(Clone)]
pub(super) struct Observer {
    witness: Witness,
    sessions: BTreeMap<SessionId, Session>,
    acquires: BTreeMap<u64, Asked>,
    /// Owners whose acquires were refused: never to be granted.
    refused: BTreeSet<u64>,
    /// The requesters of each batch that was taken, by its origin and sequence.
    proposed: BTreeMap<(u64, u64), Vec<Requesters>>,
    /// All grants of the table, in order.
    pub(super) granted: BTreeMap<Token, Granted>,
    /// Owners that have a grant.
    owners_granted: BTreeSet<u64>,
    /// Grants that were told with an `A` and did not come back undelivered, with the node that told
    /// them.
    pub(super) told: BTreeMap<Token, usize>,
    newest_told: [Token; NODES],
    /// Releases that are not settled, by node.
    releases: [usize; NODES],
    pub(super) answers: Answers,
}

impl Observer {
    pub(super) fn new(active_keys_max: u32) -> Self {
        Self {
            witness: Witness::new(active_keys_max),
            sessions: BTreeMap::new(),
            acquires: BTreeMap::new(),
            refused: BTreeSet::new(),
            proposed: BTreeMap::new(),
            granted: BTreeMap::new(),
            owners_granted: BTreeSet::new(),
            told: BTreeMap::new(),
            newest_told: [Token::new(0); NODES],
            releases: [0; NODES],
            answers: Answers::default(),
        }
    }

    pub(super) fn opened(&mut self, node: usize, id: SessionId) {
        self.sessions.insert(
            id,
            Session {
                node,
                input: Input::Open,
                refused: false,
                releases: VecDeque::new(),
                decided: VecDeque::new(),
                acquires_refused: 0,
            },
        );
    }

    pub(super) fn asks(&self, id: SessionId) -> bool {
        self.sessions
            .get(&id)
            .is_some_and(|session| session.input == Input::Open)
    }

    /// A session asks for a lock; `led` says if its node leads.
    pub(super) fn acquired(
        &mut self,
        session: SessionId,
        arrived: u64,
        acquire: &Acquire,
        led: bool,
    ) {
        if self.asks(session) {
            let asked = Asked {
                session,
                key: acquire.key.clone(),
                wait: acquire.wait,
                arrived,
                place: self.witness.place(),
                led,
            };
            self.acquires.insert(acquire.owner.0, asked);
        }
    }

    pub(super) fn released(&mut self, node: usize, id: SessionId, release: &Release) {
        self.releases[node] += 1;
        if self.asks(id) {
            let session = self.sessions.get_mut(&id).expect("it asks");
            session.releases.push_back(release.clone());
        }
    }

    pub(super) fn input_ended(&mut self, id: SessionId, input: Input) {
        if !self.asks(id) {
            return;
        }
        self.sessions.get_mut(&id).expect("it asks").input = input;
        if input == Input::Closed {
            // No client waits for these, and no answer may come.
            self.acquires.retain(|_, asked| asked.session != id);
        }
    }

    pub(super) fn closed(&mut self, id: SessionId) {
        self.sessions.remove(&id);
        self.acquires.retain(|_, asked| asked.session != id);
    }

    /// The process of `node` is gone, and so are its sessions.
    pub(super) fn restarted(&mut self, node: usize) {
        let there = |(id, session): (&SessionId, &Session)| (session.node == node).then_some(*id);
        let sessions: Vec<SessionId> = self.sessions.iter().filter_map(there).collect();
        for id in sessions {
            self.closed(id);
        }
        self.releases[node] = 0;
    }

    /// A batch was taken with commands of these requesters.
    pub(super) fn proposed(&mut self, batch: &Batch, requesters: Vec<Requesters>) {
        assert_eq!(requesters.len(), batch.commands.len());
        if !requesters.is_empty() {
            let id = (batch.origin, batch.sequence);
            self.proposed.insert(id, requesters);
        }
    }

    /// The first node has applied a batch whose stamp was read at `taken_at`, by the world's time.
    pub(super) fn committed(&mut self, taken_at: u64, batch: &Batch, applied: &Applied) {
        self.witness.observe(taken_at, batch, applied);
        self.answers.expired += applied.ended.len() as u64;
        if batch.commands.is_empty() {
            return;
        }
        let id = (batch.origin, batch.sequence);
        let requesters = self.proposed.remove(&id).expect("it was taken");
        let results = batch.commands.iter().zip(&applied.outcomes);
        for ((command, outcome), requesters) in results.zip(requesters) {
            let key = command.key();
            if let Command::Release { token, .. } = command
                && let Some(session) = requesters.release
                && let Some(session) = self.sessions.get_mut(&session)
            {
                let (token, key) = (*token, key.clone());
                let decided = (Release { token, key }, outcome.is_released());
                session.decided.push_back(decided);
            }
            match outcome.attempt() {
                Some(Attempt::Held(_) | Attempt::Repeated | Attempt::HeldTooLong) => {
                    panic!("{key} was asked for while it was held")
                }
                Some(Attempt::Granted(grant)) => {
                    let owner = requesters.acquire.expect("only acquires are granted").0;
                    assert!(!self.refused.contains(&owner), "{owner} was refused");
                    assert!(self.owners_granted.insert(owner), "{owner} has a grant");
                    let key = key.clone();
                    self.granted.insert(grant.token, Granted { key, owner });
                }
                Some(Attempt::KeysFull | Attempt::Quarantined | Attempt::TokensExhausted)
                | None => {}
            }
        }
    }

    /// Checks what an event at `node` led to; `proposed` are the sessions that must be closed if it
    /// ended the epoch.
    pub(super) fn observe(
        &mut self,
        node: usize,
        now: u64,
        effects: &[Effect],
        ends: Option<&BTreeSet<SessionId>>,
    ) {
        let mut closed = BTreeSet::new();
        for effect in effects {
            match effect {
                Effect::Reply(id, reply) => {
                    self.observe_reply(node, now, *id, reply, ends.is_some());
                }
                Effect::Finish(id, last) => self.observe_finish(*id, last.as_ref()),
                Effect::Close(id) => {
                    assert!(self.sessions.contains_key(id), "{id:?} was closed before");
                    self.closed(*id);
                    self.answers.closed += 1;
                    closed.insert(*id);
                }
                Effect::Denied { .. } => panic!("these sessions may do everything"),
                Effect::Expired { .. } | Effect::Waited(_) => {}
                Effect::ReleaseSettled => {
                    let left = self.releases[node].checked_sub(1);
                    self.releases[node] = left.expect("each release is settled once");
                }
            }
        }
        match ends {
            Some(proposed) => {
                let here = |id: &&SessionId| closed.contains(id) || self.sessions.contains_key(id);
                let expected: BTreeSet<SessionId> = proposed.iter().filter(here).copied().collect();
                assert_eq!(
                    closed, expected,
                    "silence is for who was proposed, and only for them"
                );
                self.check_all_refused(node);
            }
            None => assert!(
                closed.is_empty(),
                "only the end of an epoch closes sessions"
            ),
        }
    }

    fn observe_reply(&mut self, node: usize, now: u64, id: SessionId, reply: &Reply, lost: bool) {
        let session = self.sessions.get_mut(&id);
        let session = session.unwrap_or_else(|| panic!("{reply:?} to {id:?}, which is gone"));
        assert_eq!(session.node, node);
        match reply {
            Reply::Leader(_) => assert_eq!(session.input, Input::Open),
            Reply::Moved(_) | Reply::Error(Reason::NoLeader | Reason::NotActive) => {
                session.refused = true;
                if lost && !session.releases.is_empty() {
                    session.releases.pop_front();
                } else {
                    session.acquires_refused += 1;
                }
                self.answers.refused += 1;
                let acquires = self.acquires.iter();
                for (owner, _) in acquires.filter(|(_, asked)| asked.session == id) {
                    let is_granted = self.owners_granted.contains(owner);
                    assert!(!is_granted, "{owner} is refused and has a grant");
                    self.refused.insert(*owner);
                }
            }
            Reply::Released { token, key } | Reply::NotCurrent { token, key } => {
                let release = Release {
                    token: *token,
                    key: key.clone(),
                };
                assert_eq!(session.releases.pop_front().as_ref(), Some(&release));
                let is_released = matches!(reply, Reply::Released { .. });
                let decided = session.decided.pop_front();
                assert_eq!(decided, Some((release, is_released)), "as the log has it");
                match is_released {
                    true => self.answers.released += 1,
                    false => self.answers.not_current += 1,
                }
            }
            Reply::Granted { token, owner, key } => {
                assert!(!session.refused, "a grant after a refusal");
                let asked = self.answered(id, owner.0, key);
                self.check_grant(node, *token, owner.0, &asked);
                self.answers.granted += 1;
            }
            Reply::TimedOut { owner, key } => {
                assert!(!session.refused, "an answer after a refusal");
                let asked = self.answered(id, owner.0, key);
                let is_over = is_over(asked.arrived, asked.wait, now);
                assert!(is_over, "{asked:?} timed out at {now}");
                assert!(asked.led, "{asked:?} timed out by a deposed leader");
                let was_held = self.witness.was_held_since(asked.place, key);
                let was_in_vain = was_held || asked.wait > Wait(0);
                assert!(was_in_vain, "{asked:?} timed out on a free key");
                self.answers.timed_out += 1;
            }
            Reply::Busy { owner, key } => {
                assert!(!session.refused, "an answer after a refusal");
                self.answered(id, owner.0, key);
                self.answers.busy += 1;
            }
            Reply::Level(_)
            | Reply::Claimed { .. }
            | Reply::Refused { .. }
            | Reply::Renewed { .. }
            | Reply::Withdrawn { .. }
            | Reply::Sticky { .. }
            | Reply::Run { .. }
            | Reply::Holders { .. } => panic!("{reply:?} at level 1"),
            Reply::Error(other) => panic!("{other:?} is not for the coordinator to say"),
        }
    }

    /// The one answer to an acquire.
    fn answered(&mut self, id: SessionId, owner: u64, key: &Key) -> Asked {
        let asked = self.acquires.remove(&owner);
        let asked = asked.unwrap_or_else(|| panic!("{owner} has no answer to get"));
        assert_eq!((asked.session, &asked.key), (id, key));
        asked
    }

    fn check_grant(&mut self, node: usize, token: Token, owner: u64, asked: &Asked) {
        let granted = self.granted.get(&token);
        let granted = granted.map(|granted| (&granted.key, granted.owner));
        assert_eq!(granted, Some((&asked.key, owner)), "granted by the table");
        assert!(token > self.newest_told[node], "tokens are told in order");
        self.newest_told[node] = token;
        self.told.insert(token, node);
        let ahead = self.acquires.range(..owner).find(|(_, other)| {
            let session = &self.sessions[&other.session];
            other.key == asked.key && session.node == node && session.input == Input::Open
        });
        assert!(ahead.is_none(), "{owner} overtook {ahead:?}");
    }

    fn observe_finish(&mut self, id: SessionId, last: Option<&Reply>) {
        let session = self.sessions.remove(&id);
        let session = session.unwrap_or_else(|| panic!("{id:?} is gone"));
        match session.input {
            Input::Open => panic!("{id:?} may still ask"),
            Input::Closed => assert_eq!(last, None),
            Input::Malformed => assert_eq!(last, Some(&Reply::Error(Reason::BadOp))),
        }
        assert!(session.releases.is_empty(), "every release is answered");
        self.closed(id);
    }

    /// One refusal has come for the one request of an event, or for every request at a loss.
    fn check_all_refused(&mut self, node: usize) {
        for (id, session) in &mut self.sessions {
            if session.node != node {
                continue;
            }
            let asked = |asked: &&Asked| asked.session == *id;
            let acquires = self.acquires.values().filter(asked).count();
            let dropped_silently = session.input == Input::Malformed;
            assert!(
                session.acquires_refused == acquires
                    || dropped_silently && session.acquires_refused < acquires,
                "{id:?}: {} refusals for {acquires} acquires",
                session.acquires_refused,
            );
            assert!(session.releases.is_empty());
            session.acquires_refused = 0;
        }
        let sessions = &self.sessions;
        self.acquires
            .retain(|_, asked| sessions[&asked.session].node != node);
    }

    /// A request was made that was refused at once, if it was: it has its answer.
    pub(super) fn settle_refused_request(
        &mut self,
        id: SessionId,
        effects: &[Effect],
        owner: Option<u64>,
    ) {
        let is_refusal = |effect: &Effect| {
            matches!(
                effect,
                Effect::Reply(to, Reply::Moved(_) | Reply::Error(_)) if *to == id
            )
        };
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        match effects.iter().filter(|effect| is_refusal(effect)).count() {
            0 => assert!(
                !session.refused || session.input != Input::Open,
                "it is sticky"
            ),
            1 => {
                session.acquires_refused -= 1;
                match owner {
                    Some(owner) => drop(self.acquires.remove(&owner)),
                    None => drop(session.releases.pop_back()),
                }
            }
            more => panic!("{more} refusals for one request"),
        }
    }

    /// `node` leads and has done all that there is to do at `now`: no request is unanswered, but
    /// for acquires whose wait goes on because their key is one of `held`.
    pub(super) fn check_served(&self, node: usize, now: u64, held: &BTreeSet<Key>) {
        for (owner, asked) in &self.acquires {
            let session = &self.sessions[&asked.session];
            if session.node != node || session.refused || session.input != Input::Open {
                continue;
            }
            let is_over = is_over(asked.arrived, asked.wait, now);
            assert!(
                !is_over,
                "{owner} should have its answer at {now}: {asked:?}"
            );
            assert!(held.contains(&asked.key), "{owner} is stranded: {asked:?}");
        }
        let mut sessions = self
            .sessions
            .values()
            .filter(|session| session.node == node);
        assert!(sessions.all(|session| session.releases.is_empty()));
        assert_eq!(self.releases[node], 0, "every release is settled");
    }

    /// All time has passed: every acquire has had its answer.
    pub(super) fn check_all_answered(&self) {
        for (id, session) in &self.sessions {
            assert_eq!(
                session.input,
                Input::Open,
                "{id:?} should have been told to finish"
            );
            let acquires = self.acquires.values().filter(|asked| asked.session == *id);
            assert_eq!(
                acquires.count(),
                session.acquires_refused,
                "{id:?} waits for answers"
            );
        }
    }
}
