//! Checks the cluster from the clients' side. It tracks every request at every node, and checks
//! each effect against those requests and the log.
//!
//! Each request gets exactly one reply, which the log must explain (see `replies`). If a session is
//! refused, the log must never grant any of its unanswered acquires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::{Claim, Envelope, Holders, Key, Reason, Reply, Request, Token};

use super::callers::Callers;
use super::replies::Asked;
use crate::coordinator::sessions::Input;
use crate::coordinator::tests::consistency::Requesters;
use crate::coordinator::tests::world::{NODES, World};
use crate::coordinator::{Effect, SessionId, uses_release_lane};
use crate::lock_table::{Applied, Attempt, Batch, Command, Lock, Outcome, fits};
use crate::testscripts::claim;
use crate::witness::Witness;

/// The number of replies and other events of each kind.
pub(super) type Counts = BTreeMap<&'static str, u64>;

/// A session that neither side has closed.
#[derive(Clone, Debug)]
struct Session {
    node: usize,
    input: Input,
    refused: bool,
    knows_leader: bool,
    /// The number of refusals that cannot be matched to a request, because they name none.
    refusals: usize,
}

/// A grant that the lock table has made for an acquire.
#[derive(Clone, Debug)]
pub(super) struct Granted {
    pub(super) key: Key,
    pub(super) claim: Option<Claim>,
    owner: u64,
}

/// The record of all requests and replies.
#[derive(Clone, Default)]
pub(super) struct Observer {
    pub(super) witness: Witness,
    pub(super) callers: Callers,
    sessions: BTreeMap<SessionId, Session>,
    /// The unanswered requests, by their number in order of arrival, which is also their owner.
    pub(super) asked: BTreeMap<u64, Asked>,
    /// Owners whose sessions were refused: never to be granted.
    refused: BTreeSet<u64>,
    /// The requesters of each batch that was taken, by its origin and sequence.
    proposed: BTreeMap<(u64, u64), Vec<Requesters>>,
    pub(super) granted: BTreeMap<Token, Granted>,
    /// The first slot that each grant had.
    slots: BTreeMap<Token, u16>,
    owners_granted: BTreeSet<u64>,
    /// The grants that have become sticky.
    stuck: BTreeSet<Token>,
    /// The grants that were sent to a client and not reported as undelivered, with the node that
    /// sent each.
    pub(super) told: BTreeMap<Token, usize>,
    newest_told: [Token; NODES],
    /// The newest answer to a watch of each key.
    pub(super) holders: BTreeMap<Key, Arc<Holders>>,
    /// The places that are taken in the release lane, by node.
    lane: [usize; NODES],
    pub(super) counts: Counts,
}

impl Observer {
    pub(super) fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }

    pub(super) fn opened(&mut self, node: usize, id: SessionId) {
        let session = Session {
            node,
            input: Input::Open,
            refused: false,
            knows_leader: false,
            refusals: 0,
        };
        self.sessions.insert(id, session);
    }

    /// Checks that each grant keeps a slot of its own, below its limit.
    pub(super) fn check_slots(&mut self, held: &[Lock]) {
        let mut taken = BTreeSet::new();
        for lock in held {
            let slot = lock.slot.expect("the table has switched");
            assert!(taken.insert((&lock.key, slot)), "{lock:?} shares its slot");
            assert!(slot < lock.applicant.limit.get(), "{lock:?}");
            match self.slots.insert(lock.grant.token, slot) {
                Some(before) => assert_eq!(slot, before, "{lock:?} has moved"),
                None if slot > 0 => self.count("slot from the switch"),
                None => {}
            }
        }
    }

    fn asks(&self, id: SessionId) -> bool {
        let session = self.sessions.get(&id);
        session.is_some_and(|session| session.input == Input::Open)
    }

    /// Returns true if a client would still use the session.
    pub(super) fn is_usable(&self, id: SessionId) -> bool {
        self.asks(id) && !self.sessions[&id].refused
    }

    fn asked_by(&self, id: SessionId) -> impl Iterator<Item = (&u64, &Asked)> {
        self.asked.iter().filter(move |(_, one)| one.session == id)
    }

    /// Returns the number of the session's oldest unanswered request that `picks` accepts.
    fn oldest(&self, id: SessionId, picks: impl Fn(&Request) -> bool) -> Option<u64> {
        let found = self.asked_by(id).find(|(_, asked)| picks(&asked.request));
        found.map(|(number, _)| *number)
    }

    /// Notes a request, and checks the effects of its arrival.
    pub(super) fn requested(&mut self, world: &World, owner: u64, asked: Asked, then: &[Effect]) {
        self.lane[world.here] += usize::from(uses_release_lane(&asked.request));
        let id = asked.session;
        if !self.asks(id) {
            return self.observe(world, then, None);
        }
        let before = self.sessions[&id].refusals;
        self.asked.insert(owner, asked);
        self.observe(world, then, None);
        let session = self.sessions.get_mut(&id).expect("it asks");
        // A refusal is final, and comes once for each later request.
        assert_eq!(session.refusals, before + usize::from(session.refused));
        if session.refused {
            session.refusals = before;
            self.asked.remove(&owner);
        }
    }

    pub(super) fn input_ended(&mut self, id: SessionId, input: Input) {
        if !self.asks(id) {
            return;
        }
        self.sessions.get_mut(&id).expect("it asks").input = input;
        if input == Input::Closed {
            // The client waits for no reply to its acquires and watches, and must get none.
            self.asked
                .retain(|_, asked| asked.session != id || uses_release_lane(&asked.request));
        }
    }

    pub(super) fn closed(&mut self, id: SessionId) {
        self.sessions.remove(&id);
        self.asked.retain(|_, asked| asked.session != id);
    }

    /// The process of `node` is gone, and so are its sessions.
    pub(super) fn restarted(&mut self, node: usize) {
        self.sessions.retain(|_, session| session.node != node);
        self.asked
            .retain(|_, asked| self.sessions.contains_key(&asked.session));
        self.lane[node] = 0;
    }

    /// A batch was taken with commands of these requesters.
    pub(super) fn proposed(&mut self, batch: &Batch, requesters: Vec<Requesters>) {
        assert_eq!(requesters.len(), batch.commands.len());
        if !requesters.is_empty() {
            let id = (batch.origin, batch.sequence);
            self.proposed.insert(id, requesters);
        }
    }

    /// Checks a batch when it is applied for the first time, on any node. Its stamp was read at
    /// `taken_at`, by the world's time.
    pub(super) fn committed(&mut self, taken_at: u64, batch: &Batch, applied: &Applied) {
        self.witness.observe(taken_at, batch, applied);
        applied.ended.iter().for_each(|_| self.count("expired"));
        if batch.commands.is_empty() {
            return;
        }
        let id = (batch.origin, batch.sequence);
        let requesters = self.proposed.remove(&id).expect("it was taken");
        let results = batch.commands.iter().zip(&applied.outcomes);
        for ((command, outcome), requesters) in results.zip(requesters) {
            match (command, outcome) {
                (Command::Release { token, .. }, Outcome::Released { .. }) => {
                    let is_right = requesters.lane.is_some() || !self.stuck.contains(token);
                    assert!(is_right, "the leader's own {command:?} ends a sticky grant");
                }
                (_, Outcome::Changed(Ok(change))) => {
                    self.stuck
                        .extend(change.sticky.as_ref().map(|lock| lock.grant.token));
                }
                _ => {}
            }
            if let Some(session) = requesters.lane {
                self.decided(session, outcome);
            }
            let key = command.key().clone();
            match outcome.attempt() {
                Some(Attempt::Held(_)) => panic!("{key} was asked for while it was held"),
                Some(Attempt::Granted(grant)) => {
                    let owner = requesters.acquire.expect("only acquires are granted").0;
                    assert!(!self.refused.contains(&owner), "{owner} was refused");
                    assert!(self.owners_granted.insert(owner), "{owner} has a grant");
                    let claim = match outcome {
                        Outcome::AcquiredAs(_, applicant, slot) => {
                            self.slots.extend(slot.map(|slot| (grant.token, slot)));
                            applicant.claim
                        }
                        _ => None,
                    };
                    self.granted
                        .insert(grant.token, Granted { key, claim, owner });
                }
                _ => {}
            }
        }
    }

    /// Notes the outcome of a session's next request in the release lane, which keeps their order.
    fn decided(&mut self, id: SessionId, outcome: &Outcome) {
        let next = self.asked.values_mut().find(|asked| {
            asked.session == id && uses_release_lane(&asked.request) && asked.took_effect.is_none()
        });
        let Some(asked) = next else { return };
        asked.took_effect = Some(match outcome {
            // A refused convert may free its short grant.
            Outcome::Withdrawn(Some(_)) => !matches!(asked.request, Request::Stick(_)),
            Outcome::Renewed(Some(_)) | Outcome::Changed(Ok(_)) => true,
            _ => outcome.is_released(),
        });
    }

    /// Checks the effects of an event. If it ended the epoch, `ends` are the sessions that must be
    /// closed.
    pub(super) fn observe(
        &mut self,
        world: &World,
        effects: &[Effect],
        ends: Option<&BTreeSet<SessionId>>,
    ) {
        let mut closed = BTreeSet::new();
        for effect in effects {
            match effect {
                Effect::Reply(id, reply) => self.observe_reply(world, *id, reply, ends.is_some()),
                Effect::Finish(id, last) => self.observe_finish(*id, last.as_ref()),
                Effect::Close(id) => {
                    assert!(self.sessions.contains_key(id), "{id:?} was closed before");
                    self.closed(*id);
                    self.count("closed");
                    closed.insert(*id);
                }
                Effect::Denied { denial, .. } => assert_eq!(denial.as_str(), "max_hold_seconds"),
                Effect::Name(_) => unreachable!("no life has a schedule"),
                Effect::Expired { .. } | Effect::Waited(_) => {}
                Effect::ReleaseSettled => {
                    let left = self.lane[world.here].checked_sub(1);
                    self.lane[world.here] = left.expect("each release is settled once");
                }
            }
        }
        let here = |id: &&SessionId| closed.contains(id) || self.sessions.contains_key(id);
        let expected = BTreeSet::from_iter(ends.into_iter().flatten().filter(here).copied());
        assert_eq!(closed, expected, "silence is for the proposed acquires");
        if ends.is_some() {
            self.check_all_refused(world.here);
        }
    }

    fn observe_reply(&mut self, world: &World, id: SessionId, sent: &Envelope<Reply>, lost: bool) {
        let reply = &sent.message;
        let session = self.sessions.get_mut(&id);
        let session = session.unwrap_or_else(|| panic!("{reply:?} to {id:?}, which is gone"));
        assert_eq!(session.node, world.here);
        session.knows_leader |= matches!(reply, Reply::Leader(_));
        let session = &self.sessions[&id];
        if let Reply::Granted { .. } | Reply::Claimed { .. } | Reply::TimedOut { .. } = reply {
            // Clients would take this node for a single server.
            assert!(session.knows_leader, "{reply:?} before any L");
        }
        let (owner, key) = match reply {
            Reply::Leader(_) => return assert_eq!(session.input, Input::Open),
            Reply::Moved(_) | Reply::Error(Reason::NoLeader | Reason::NotActive) => {
                return self.observe_refusal(id, lost);
            }
            Reply::Error(other) => panic!("{other:?} is not for the coordinator to say"),
            // A format switch announces the new level unasked. A hello would be request number 0.
            Reply::Level(_) if !self.asked.contains_key(&0) => return,
            Reply::Level(_) | Reply::Released { .. } | Reply::NotCurrent { .. } => {
                let has_no_owner = |one: &_| matches!(one, Request::Hello | Request::Release(_));
                (self.oldest(id, has_no_owner).expect("it was asked"), None)
            }
            Reply::Granted { owner, key, .. }
            | Reply::TimedOut { owner, key }
            | Reply::Busy { owner, key }
            | Reply::Claimed { owner, key, .. }
            | Reply::Refused { owner, key, .. }
            | Reply::Renewed { owner, key, .. }
            | Reply::Withdrawn { owner, key, .. }
            | Reply::Sticky { owner, key, .. }
            | Reply::Run { owner, key, .. }
            | Reply::Holders { owner, key, .. } => (owner.0, Some(key)),
        };
        let asked = self.asked.remove(&owner).expect("one answer each");
        assert_eq!(asked.session, id);
        if let Some((wanted, ..)) = asked.acquire() {
            assert!(!session.refused, "an answer after a refusal");
            assert_eq!(key, Some(wanted));
        }
        let kind = asked.judge(reply, world.now, &mut self.witness);
        self.count(kind);
        let detail = sent.attributes.iter().next();
        assert_eq!(
            detail.map(|(name, _)| name),
            asked.detail(reply),
            "{sent:?}"
        );
        if let Reply::Claimed { token, .. } | Reply::Sticky { token, .. } = reply
            && let Some(slot) = sent.attributes.parse::<u16>("slot")
        {
            assert_eq!(slot, self.slots[token]);
            self.count(if slot == 0 { "slot 0" } else { "higher slot" });
        }
        if let Some(grant) = reply.grant() {
            self.check_grant(world.here, grant, owner, &asked);
        }
        if let Reply::Holders { holders, key, .. } = reply {
            self.holders.insert(key.clone(), Arc::clone(holders));
        }
        self.callers.receive(owner, reply, asked.sent, world.term);
        self.callers.check(world.now);
    }

    /// Notes the refusal of a session, which came at the end of an epoch if `lost`.
    fn observe_refusal(&mut self, id: SessionId, lost: bool) {
        self.count("refused");
        let release = self.oldest(id, uses_release_lane).filter(|_| lost);
        let session = self.sessions.get_mut(&id).expect("it has a reply");
        session.refused = true;
        match release {
            Some(number) => drop(self.asked.remove(&number)),
            None => session.refusals += 1,
        }
        for (owner, _) in self.asked.iter().filter(|(_, asked)| asked.session == id) {
            let is_granted = self.owners_granted.contains(owner);
            assert!(!is_granted, "{owner} is refused and has a grant");
            self.refused.insert(*owner);
        }
    }

    fn check_grant(&mut self, node: usize, (key, token): (&Key, Token), owner: u64, asked: &Asked) {
        let granted = self.granted.get(&token);
        let granted = granted.map(|granted| (&granted.key, granted.owner));
        assert_eq!(granted, Some((key, owner)), "granted by the table");
        assert!(token > self.newest_told[node], "tokens are told in order");
        self.newest_told[node] = token;
        self.told.insert(token, node);
        let mut passed = self.asked.range(..owner).filter(|(_, other)| {
            let is_rival = other.acquire().is_some_and(|(wanted, ..)| wanted == key);
            is_rival && self.asks(other.session) && self.sessions[&other.session].node == node
        });
        let is_urgent = asked.has("urgent") && passed.clone().next().is_some();
        let ahead = passed.find(|(_, other)| !is_urgent || other.has("urgent"));
        let may_pass = is_repeat(asked.claimed().map(|asked| asked.claim), owner);
        assert!(may_pass || ahead.is_none(), "{owner} overtook {ahead:?}");
        if is_urgent {
            self.count("urgent went first");
        }
    }

    fn observe_finish(&mut self, id: SessionId, last: Option<&Reply>) {
        match self.sessions[&id].input {
            Input::Open => panic!("{id:?} may still ask"),
            Input::Closed => assert_eq!(last, None),
            Input::Malformed(reason) => assert_eq!(last, Some(&Reply::Error(reason))),
        }
        assert_eq!(self.oldest(id, uses_release_lane), None, "it has no answer");
        self.closed(id);
    }

    /// Checks that the end of an epoch has brought one refusal for every request.
    fn check_all_refused(&mut self, node: usize) {
        for (id, session) in self.sessions.iter_mut().filter(|(_, at)| at.node == node) {
            let (before, refusals) = (self.asked.len(), std::mem::take(&mut session.refusals));
            let mut own = self.asked.values().filter(|asked| asked.session == *id);
            assert!(!own.any(|asked| uses_release_lane(&asked.request)));
            self.asked.retain(|_, asked| asked.session != *id);
            let requests = before - self.asked.len();
            let drops_silently = matches!(session.input, Input::Malformed(_));
            let is_right = refusals == requests || drops_silently && refusals < requests;
            assert!(is_right, "{id:?}: {refusals} refusals of {requests}");
        }
    }

    /// Checks a leader that is idle at `now`. The only unanswered requests may be watches, and
    /// acquires in a queue that `held` blocks.
    pub(super) fn check_served(&self, now: u64, held: &[Lock]) {
        assert_eq!(self.lane, [0; NODES], "the lane has all its places back");
        let mut queues = BTreeMap::new();
        for asked in self.asked.values() {
            assert!(!uses_release_lane(&asked.request), "{asked:?} is left");
            let acquire = asked.acquire().filter(|_| self.is_usable(asked.session));
            if let Some((key, _, limit)) = acquire {
                assert!(!asked.is_over(now), "{asked:?} still waits at {now}");
                let holders = held.iter().filter(|lock| lock.key == *key);
                let is_blocked = !fits(limit, holders.map(|lock| lock.applicant.limit));
                *queues.entry(key).or_insert(false) |= is_blocked;
            }
        }
        assert!(queues.values().all(|is| *is), "stranded: {queues:?}");
    }

    /// Checks that every request was answered, after all waits have expired.
    pub(super) fn check_all_answered(&self) {
        for (id, session) in &self.sessions {
            assert_eq!(session.input, Input::Open, "{id:?} was not told to finish");
            assert_eq!(self.asked_by(*id).count(), session.refusals, "{id:?} waits");
        }
    }
}

/// Returns true for a later attempt of a call, which may have kept the place of the first. A
/// claim's number is the owner of its first attempt.
pub(super) fn is_repeat(own: Option<Claim>, owner: u64) -> bool {
    own.is_some_and(|own| own != claim(owner))
}
