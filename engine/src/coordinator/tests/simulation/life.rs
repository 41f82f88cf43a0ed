//! One life of a cluster, with everything that watches it.

use std::collections::{BTreeMap, BTreeSet};

use crate::coordinator::tests::consistency;
use crate::coordinator::tests::gates::Gates;
use crate::coordinator::tests::observer::{Answers, Input, Observer, is_over};
use crate::coordinator::tests::world::{AppliedEntry, NODES, World, opened};
use crate::coordinator::{Effect, Event, Limits, SessionId};
use crate::lock_table::{Listed, STAMP_MAX};
use wire::level3::{Reason, Reply, Request};
use wire::{Acquire, Key, Lease, Owner, Release, Token, Wait};

use super::plan::{KEYS, Plan, SESSIONS_RECENT, Step};

const SECOND: u64 = 1_000_000_000;

/// A lease ends at most so much later in a cluster that works, in nanoseconds: ends that lie close
/// together share a stamp.
const END_LATE_NANOS_MAX: u64 = 5_000_000;

/// A new leader may not know of so much time, in nanoseconds: the longest between two stamps.
const FAILOVER_NANOS_MAX: u64 = 900_000_000;

/// After all requests, time passes in steps of so many nanoseconds until nothing is held, and in so
/// many steps at most: longer than the longest wait and the longest lease together.
const END_STEP_NANOS: u64 = 60 * SECOND;
const END_STEPS_MAX: usize = 10;

/// The numbers of one life.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LifeReport {
    pub(super) answers: Answers,
    pub(super) elections: u64,
    /// Nanoseconds that passed in the world.
    pub(super) nanos: u64,
}

impl LifeReport {
    pub(super) fn add(&mut self, other: Self) {
        self.answers.add(other.answers);
        self.elections += other.elections;
        self.nanos += other.nanos;
    }

    /// Checks that everything has happened that the promises are about.
    pub(super) fn check_all_seen(&self) {
        assert!(
            self.answers.are_all_seen() && self.elections > 0,
            "{self:?}"
        );
    }
}

/// When a grant was made.
#[derive(Clone, Copy)]
struct GrantStart {
    /// See [`Life::worked`].
    worked: u64,
    /// Elections until then.
    elections: u64,
}

/// See the module's documentation.
#[derive(Clone)]
pub(super) struct Life {
    pub(super) world: World,
    pub(super) observer: Observer,
    gates: [Gates; NODES],
    limits: Limits,
    active_keys_max: u32,
    /// Cluster time comes to its end: nothing is granted behind it, and what is held stays so.
    is_time_short: bool,
    pub(super) keys: Vec<Key>,
    /// The sessions of processes that still run, and their nodes.
    pub(super) sessions: Vec<(SessionId, usize)>,
    pub(super) sessions_opened: u64,
    owners: u64,
    /// Processes that were told to stop.
    stopped: [bool; NODES],
    /// The newest token when the node's epoch began: older ones are not its coordinator's to give
    /// back.
    first_tokens: [Token; NODES],
    /// Nanoseconds in which the cluster worked.
    worked: u64,
    elections: u64,
    /// The grants that may still be held.
    grants: BTreeMap<Token, GrantStart>,
}

impl Life {
    /// A cluster without a leader.
    pub(super) fn new(plan: &Plan) -> Self {
        let (limits, active_keys_max) = (plan.limits, plan.active_keys_max);
        let key = |index: usize| ["a", "b", "c", "d"][index].parse().expect("a key");
        Self {
            world: World::new(Some("me:1"), limits, active_keys_max),
            observer: Observer::new(active_keys_max),
            gates: std::array::from_fn(|_| Gates::new(limits, active_keys_max)),
            limits,
            active_keys_max,
            is_time_short: plan.is_time_short,
            keys: (0..KEYS).map(key).collect(),
            sessions: Vec::new(),
            sessions_opened: 0,
            owners: 0,
            stopped: [false; NODES],
            first_tokens: [Token::new(0); NODES],
            worked: 0,
            elections: 0,
            grants: BTreeMap::new(),
        }
    }

    /// Lives the whole plan.
    pub(super) fn live(&mut self, plan: &Plan) -> LifeReport {
        if self.is_time_short {
            let mut stamp = STAMP_MAX;
            stamp.0 -= SECOND;
            self.world.append_foreign(stamp);
        }
        self.begin();
        for step in &plan.steps {
            self.step(step);
        }
        self.end();
        LifeReport {
            answers: self.observer.answers,
            elections: self.elections,
            nanos: self.world.now,
        }
    }

    /// Has the first node serve two sessions.
    pub(super) fn begin(&mut self) {
        let elect = Step::Elect { node: 0, lost: 0 };
        let open = Step::Open { node: 0 };
        for step in [elect, Step::Run { nanos: 1 }, open.clone(), open] {
            self.step(&step);
        }
    }

    pub(super) fn step(&mut self, step: &Step) {
        match *step {
            Step::Open { node } => self.at(node).open(),
            Step::Acquire {
                session,
                key,
                wait,
                lease,
                late,
            } => self.acquire(session, key, Wait(wait), lease, late),
            Step::Release {
                session,
                key,
                token,
            } => self.release(session, key, token),
            Step::EndInput { session, malformed } => self.end_input(session, malformed),
            Step::Close { session } => {
                if let Some(id) = self.session(session) {
                    self.close(id);
                }
            }
            Step::Undelivered { token } => self.undelivered(token),
            Step::Take { node, commands_max } => drop(self.at(node).take(commands_max)),
            Step::Apply { node } => drop(self.at(node).apply()),
            Step::Pass { nanos } => self.world.now += nanos,
            Step::Wake { node } => drop(self.at(node).wake()),
            Step::Run { nanos } => self.run(nanos),
            Step::Elect { node, lost } => {
                self.world.lose(lost);
                self.elections += 1;
                self.at(node).world.elect();
            }
            Step::Hear { node } => self.at(node).hear(),
            Step::Revoke { node } => self.at(node).ending(World::revoke),
            Step::Restart { node } => self.at(node).restart(),
            Step::Stop { node } => {
                self.stopped[node] = true;
                self.at(node).ending(|world| world.handle(Event::Stopping));
            }
            Step::Install { node } => {
                self.at(node).world.install();
                self.look();
            }
            Step::FillDisk { node, is_low } => {
                let effects = self.at(node).world.fill_disk(is_low);
                self.observe(&effects);
            }
        }
    }

    /// Goes to a node, at which the next thing happens.
    pub(super) fn at(&mut self, node: usize) -> &mut Self {
        self.world.here = node;
        self
    }

    /// Looks into the node after something happened there.
    fn look(&mut self) {
        consistency::check(&self.world, &self.keys);
        self.gates[self.world.here].look(&self.world, &self.keys);
    }

    fn observe(&mut self, effects: &[Effect]) {
        let (node, now) = (self.world.here, self.world.clock());
        self.observer.observe(node, now, effects, None);
        self.look();
    }

    fn handle(&mut self, event: Event) -> Vec<Effect> {
        let effects = self.world.handle(event);
        self.observe(&effects);
        effects
    }

    /// Something that ends the epoch, if there is one.
    fn ending(&mut self, event: impl FnOnce(&mut World) -> Vec<Effect>) {
        // Waits that are over end first, and may end sessions with them.
        self.handle(Event::Tick);
        let proposed = consistency::proposed_sessions(&self.world);
        let was_serving = self.world.node().coordinator.is_active();
        let effects = event(&mut self.world);
        let ends = was_serving.then_some(&proposed);
        let (node, now) = (self.world.here, self.world.clock());
        self.observer.observe(node, now, &effects, ends);
        self.look();
    }

    /// Goes to the node of one of the newest sessions.
    fn session(&mut self, index: usize) -> Option<SessionId> {
        let recent = self.sessions.iter().rev().take(SESSIONS_RECENT);
        let (id, node) = recent.copied().nth(index)?;
        self.at(node);
        Some(id)
    }

    fn open(&mut self) {
        self.sessions_opened += 1;
        let id = SessionId(self.sessions_opened);
        let node = self.world.here;
        self.sessions.push((id, node));
        self.observer.opened(node, id);
        self.handle(opened(id));
    }

    fn close(&mut self, id: SessionId) {
        self.handle(Event::Tick);
        self.observer.closed(id);
        self.handle(Event::Closed(id));
    }

    fn acquire(&mut self, session: usize, key: usize, wait: Wait, lease: u8, late: u64) {
        let Some(session) = self.session(session) else {
            return;
        };
        self.owners += 1;
        let acquire = Acquire {
            wait,
            lease: Lease::from_seconds(lease).expect("a lease"),
            owner: Owner(self.owners),
            key: self.keys[key].clone(),
        };
        // What is due ends before the request is looked at.
        self.handle(Event::Tick);
        let now = self.world.clock();
        let arrived = now.saturating_sub(late);
        let led = self.world.is_served_by_leader();
        self.observer.acquired(session, arrived, &acquire, led);
        let key = acquire.key.clone();
        let gates = &self.gates[self.world.here];
        let place = gates.judge(&self.world, &self.keys, &key, is_over(arrived, wait, now));
        let place = place.filter(|_| !self.world.is_disk_low());
        let effects = self.handle(Event::Request {
            session,
            arrived,
            request: Request::Acquire(acquire),
        });
        let owner = self.owners;
        self.observer
            .settle_refused_request(session, &effects, Some(owner));
        let is_busy = effects.iter().any(is_busy);
        if is_busy || self.is_unanswered(owner) {
            assert_eq!(place.is_none(), is_busy, "{owner} for {key}, {wait:?}");
        }
        if let Some(waits) = place {
            self.gates[self.world.here].enter(owner, waits);
            self.look();
        }
    }

    fn is_unanswered(&self, owner: u64) -> bool {
        let serving = self.world.node().coordinator.serving.iter();
        let mut acquires = serving.flat_map(|serving| consistency::unanswered(serving, &self.keys));
        acquires.any(|waiter| waiter.owner == Owner(owner))
    }

    fn release(&mut self, session: usize, key: usize, token: Option<usize>) {
        let Some(session) = self.session(session) else {
            return;
        };
        let mut newest = self.observer.granted.iter().rev();
        let chosen = token.and_then(|back| newest.nth(back));
        let (token, key) = match chosen {
            Some((token, granted)) => (*token, granted.key.clone()),
            None => (Token::new(0), self.keys[key].clone()),
        };
        if token.get() > self.world.node().table().tokens_granted() {
            // Another node has applied the grant before this one. A client could only guess the
            // token, and the limits have no rule for the place of an acquire behind such a release.
            return;
        }
        let release = Release { token, key };
        self.handle(Event::Tick);
        self.observer.released(self.world.here, session, &release);
        let effects = self.handle(Event::Request {
            session,
            arrived: 0,
            request: Request::Release(release),
        });
        self.observer
            .settle_refused_request(session, &effects, None);
    }

    fn end_input(&mut self, session: usize, malformed: bool) {
        let Some(session) = self.session(session) else {
            return;
        };
        self.handle(Event::Tick);
        let (input, last) = match malformed {
            true => (Input::Malformed, Some(Reason::BadOp)),
            false => (Input::Closed, None),
        };
        self.observer.input_ended(session, input);
        self.handle(Event::InputEnded { session, last });
    }

    fn undelivered(&mut self, back: usize) {
        let told = self.observer.told.iter().rev().nth(back);
        let Some((token, node)) = told.map(|(token, node)| (*token, *node)) else {
            return;
        };
        self.observer.told.remove(&token);
        let key = self.observer.granted[&token].key.clone();
        self.at(node).handle(Event::Undelivered { key, token });
    }

    fn take(&mut self, commands_max: usize) -> bool {
        let Some(batch) = self.world.take(commands_max) else {
            self.look();
            return false;
        };
        assert!(batch.commands.len() <= commands_max);
        let requesters = consistency::requesters_of_newest(&self.world);
        self.observer.proposed(&batch, requesters);
        self.look();
        true
    }

    fn apply(&mut self) -> bool {
        if self.world.is_about_to_serve() {
            self.first_tokens[self.world.here] =
                Token::new(self.world.node().table().tokens_granted());
            self.ending(|world| world.apply().expect("there is an entry").effects);
            return true;
        }
        let Some(applied) = self.world.apply() else {
            return false;
        };
        let AppliedEntry {
            batch,
            made_at,
            is_first,
            effects,
        } = applied;
        if let Some((batch, applied)) = &batch
            && is_first
        {
            let granted = self.observer.granted.len();
            self.observer.committed(made_at, batch, applied);
            let start = GrantStart {
                worked: self.worked,
                elections: self.elections,
            };
            let new = self.observer.granted.len() - granted;
            let tokens = self.observer.granted.keys().rev().take(new);
            self.grants.extend(tokens.map(|token| (*token, start)));
        }
        assert!(!effects.iter().any(is_busy), "let in and turned away");
        self.observe(&effects);
        true
    }

    fn wake(&mut self) -> bool {
        let Some(at) = self.world.wakeup() else {
            return false;
        };
        self.world.now = self.world.now.max(at);
        self.handle(Event::Tick);
        true
    }

    /// The node hears who leads, and then that its former epochs are over.
    fn hear(&mut self) {
        let effects = self.world.name_leader();
        self.observe(&effects);
        if self.world.leader() != Some(self.world.here) {
            self.ending(World::revoke);
        } else if self.world.node().coordinator.is_active() && !self.world.is_served_by_leader() {
            self.ending(World::revoke_former);
        }
    }

    fn restart(&mut self) {
        let node = self.world.here;
        self.observer.restarted(node);
        self.sessions.retain(|(_, at)| *at != node);
        self.gates[node] = Gates::new(self.limits, self.active_keys_max);
        self.stopped[node] = false;
        self.world.restart();
        self.look();
    }

    /// All that was proposed is committed, applied everywhere and answered.
    fn drain(&mut self, leader: usize) {
        loop {
            let mut is_done = !self.at(leader).take(usize::MAX);
            for node in 0..NODES {
                while self.at(node).apply() {
                    is_done = false;
                }
            }
            if is_done {
                return;
            }
        }
    }

    /// Time passes, and all works: every node hears who leads and applies what there is, the leader
    /// has its timers and its batches are committed at once.
    fn run(&mut self, nanos: u64) {
        for node in 0..NODES {
            while self.at(node).apply() {}
            self.hear();
        }
        let end = self.world.now + nanos;
        let mut leader = None;
        for node in 0..NODES {
            if self.at(node).world.node().coordinator.is_active() {
                assert!(self.world.is_served_by_leader(), "{node} serves in vain");
                leader = Some(node);
            }
        }
        let Some(leader) = leader else {
            self.world.now = end;
            return;
        };
        self.drain(leader);
        while self.at(leader).world.wakeup().is_some_and(|at| at <= end) {
            let before = self.world.now;
            self.wake();
            self.worked += self.world.now - before;
            self.drain(leader);
            let next = self.at(leader).world.wakeup();
            assert!(
                next.is_none_or(|at| at > self.world.now),
                "a tick without end"
            );
        }
        self.worked += end - self.world.now;
        self.world.now = end;
        self.at(leader).check_served();
    }

    /// The node leads, and nothing is left to be done: no lease lasts longer than it should, and no
    /// request waits that could be answered.
    fn check_served(&mut self) {
        let table = self.world.node().table();
        let listed = table.list("", usize::MAX, table.now()).locks;
        for Listed { lock, lease, .. } in &listed {
            let start = &self.grants[&lock.grant.token];
            let elections = self.elections - start.elections;
            let late_max = END_LATE_NANOS_MAX + elections * FAILOVER_NANOS_MAX;
            let worked = self.worked - start.worked;
            assert!(
                self.is_time_short || worked <= lease.nanos() + late_max,
                "{lock:?} is held for {worked} ns, {elections} elections ago"
            );
        }
        let held: BTreeSet<Token> = listed.iter().map(|held| held.lock.grant.token).collect();
        self.grants.retain(|token, _| held.contains(token));
        let held: BTreeSet<Key> = listed.into_iter().map(|held| held.lock.key).collect();
        let (node, now) = (self.world.here, self.world.clock());
        self.observer.check_served(node, now, &held);
    }

    /// The faults end. Everything is decided, then all time passes, then each key can be taken, and
    /// when all have gone nothing is left.
    pub(super) fn end(&mut self) {
        for node in 0..NODES {
            if self.stopped[node] {
                self.at(node).restart();
            }
            self.step(&Step::FillDisk {
                node,
                is_low: false,
            });
        }
        if self.world.leader().is_none() {
            self.step(&Step::Elect { node: 0, lost: 0 });
        }
        self.run(1);
        let leader = self.world.leader().expect("there is one");
        for lock in self.at(leader).world.node().table().held() {
            let is_own = lock.grant.token > self.first_tokens[leader];
            let is_told = self.observer.told.contains_key(&lock.grant.token);
            assert!(is_told || !is_own, "{lock:?} is held by no client");
        }
        if !self.is_time_short {
            self.end_all_leases(leader);
            for key in 0..KEYS {
                self.take_and_free(leader, key);
            }
        }
        for (id, node) in std::mem::take(&mut self.sessions) {
            self.at(node).close(id);
        }
        self.drain(leader);
        for node in 0..NODES {
            self.at(node);
            match self.is_time_short {
                true => consistency::check_no_requests(&self.world),
                false => consistency::check_empty(&self.world),
            }
        }
    }

    /// Time passes until no key is held and no request waits.
    fn end_all_leases(&mut self, leader: usize) {
        let mut steps = 0;
        while self.at(leader).world.wakeup().is_some() {
            self.run(END_STEP_NANOS);
            steps += 1;
            assert!(steps <= END_STEPS_MAX, "time does not come to an end");
        }
        self.observer.check_all_answered();
    }

    /// A new client gets the key at once, and releases it.
    fn take_and_free(&mut self, leader: usize, key: usize) {
        let granted = self.observer.answers.granted;
        self.at(leader).open();
        self.acquire(0, key, Wait(0), 1, 0);
        self.run(1);
        assert_eq!(
            self.observer.answers.granted,
            granted + 1,
            "the key is free"
        );
        self.release(0, key, Some(0));
        self.run(1);
    }
}

fn is_busy(effect: &Effect) -> bool {
    matches!(effect, Effect::Reply(_, Reply::Busy { .. }))
}
