//! Runs one *life*, a simulated cluster from its start to its end, and calls the checks after each
//! step.

mod clients;

use std::collections::BTreeMap;

use wire::{ClaimedAcquire, Key, Level, Reason, Reply, Token};

use super::callers;
use super::observer::{Observer, is_repeat};
use super::plan::{KEYS, LEADER, RECORDS, SECOND, Setup, Step};
use crate::coordinator::admission::CountedAs;
use crate::coordinator::tests::consistency;
use crate::coordinator::tests::gates::Gates;
use crate::coordinator::tests::world::{NODES, World};
use crate::coordinator::{Effect, Event, SessionId, is_long_list};
use crate::lock_table::{Listed, STAMP_MAX, Stamp, Sticky, hold_end};
use crate::witness::Witness;

/// How late a lease may expire in a healthy cluster, in nanoseconds. Deadlines that are close
/// together share a stamp.
const END_LATE_NANOS_MAX: u64 = 5_000_000;

/// How much time a failover may add to a lease, in nanoseconds: the longest gap between two stamps.
const FAILOVER_NANOS_MAX: u64 = 900_000_000;

/// At the end of a life, time passes in steps of this size until nothing is held. `END_STEPS_MAX`
/// of them outlast the longest wait and the longest lease together.
const END_STEP_NANOS: u64 = 60 * SECOND;
const END_STEPS_MAX: usize = 10;

/// When a grant was made or extended.
#[derive(Clone, Copy)]
struct GrantStart {
    /// See [`Life::worked`].
    worked: u64,
    /// The number of elections until then.
    elections: u64,
}

/// A simulated cluster, its clients and its checkers.
#[derive(Clone)]
pub(super) struct Life {
    pub(super) world: World,
    pub(super) observer: Observer,
    /// The model of each node's limits. It is used only at level 1.
    gates: [Gates; NODES],
    setup: Setup,
    pub(super) keys: Vec<Key>,
    /// The sessions of processes that still run, and their nodes.
    pub(super) sessions: Vec<(SessionId, usize)>,
    sessions_opened: u64,
    owners: u64,
    /// The acquires with a claim of their own, each with its highest attempt.
    calls: Vec<ClaimedAcquire>,
    /// Processes that were told to stop.
    stopped: [bool; NODES],
    /// For each node, the highest token when its epoch began. Its coordinator cannot know whether
    /// older grants were delivered, so it need not release them.
    first_tokens: [Token; NODES],
    /// The time for which the cluster has been healthy, in nanoseconds.
    worked: u64,
    /// The grants that are held, with their deadlines.
    grants: BTreeMap<(Token, Stamp), GrantStart>,
}

impl Life {
    /// A cluster without a leader.
    pub(super) fn new(setup: Setup) -> Self {
        let keys = match setup.level {
            Level::One | Level::Two => KEYS.to_vec(),
            _ => [&KEYS[..2], &RECORDS, &[callers::KEY]].concat(),
        };
        let mut observer = Observer::default();
        observer.witness = Witness::new(setup.active_keys_max);
        observer.callers.flaw = setup.flaw;
        Self {
            world: World::new(Some("me:1"), setup.limits, setup.active_keys_max),
            observer,
            gates: std::array::from_fn(|_| Gates::new(setup.limits, setup.active_keys_max)),
            setup,
            keys: keys.iter().map(|key| key.parse().expect("a key")).collect(),
            calls: Vec::new(),
            sessions: Vec::new(),
            sessions_opened: 0,
            owners: 0,
            stopped: [false; NODES],
            first_tokens: [Token::new(0); NODES],
            worked: 0,
            grants: BTreeMap::new(),
        }
    }

    /// Elects the first node, and opens two sessions to it.
    pub(super) fn begin(&mut self) {
        if self.setup.is_time_short {
            self.world.append_foreign(Stamp(STAMP_MAX.0 - SECOND));
        }
        if self.setup.switches {
            self.world.begin_in_format_3();
        }
        (0..NODES).for_each(|node| self.at(node).switch());
        let elect = Step::Elect { node: 0, lost: 0 };
        let open = Step::Open { node: 0 };
        for step in [elect, Step::Run { nanos: 1 }, open.clone(), open] {
            self.step(&step);
        }
    }

    pub(super) fn step(&mut self, step: &Step) {
        match *step {
            Step::Open { node } => drop(self.at(node).open()),
            Step::Request {
                session,
                ref command,
                back,
                late,
            } => drop(self.request(session, command, back, late)),
            Step::Call { name, call } => {
                let World { now, term, .. } = self.world;
                self.observer.callers.call(name, call, now, term);
            }
            Step::Arrive { back } => self.arrive(back),
            Step::Silent { session } => {
                if let Some(id) = self.session(session) {
                    self.handle(Event::Silent(id));
                }
            }
            Step::EndInput { session, malformed } => {
                self.end_input(session, malformed.then_some(Reason::BadOp))
            }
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
                self.observer.count("election");
                self.at(node).world.elect();
            }
            Step::Hear { node } => self.at(node).hear(),
            Step::Revoke { node } => self.at(node).ending(World::revoke),
            Step::Restart { node } => self.at(node).restart(),
            Step::Stop { node } => {
                self.at(node).ending(|world| world.handle(Event::Stopping));
                self.stopped[self.world.here] = true;
            }
            Step::Install { node } => {
                self.at(node).world.install();
                self.switch();
                self.look();
            }
            Step::Switch => self.world.append_switch(),
            Step::FillDisk { node, is_low } => {
                let effects = self.at(node).world.fill_disk(is_low);
                self.observe(&effects);
            }
        }
        self.send_for_callers();
    }

    /// Selects the node on which the next action happens.
    pub(super) fn at(&mut self, node: usize) -> &mut Self {
        let leader = self.world.leader().unwrap_or(0);
        self.world.here = if node == LEADER { leader } else { node };
        self
    }

    /// Checks the current node's invariants, and updates the model of its limits.
    fn look(&mut self) {
        consistency::check(&self.world, &self.keys);
        if self.setup.level == Level::One {
            self.gates[self.world.here].look(&self.world, &self.keys);
        }
    }

    fn switch(&mut self) {
        if self.setup.level == Level::Four && self.world.node().version >= 4 {
            self.handle(Event::FormatVersion(self.world.node().version));
        } else if self.setup.level > Level::One {
            let effects = self.world.switch();
            self.observe(&effects);
        }
    }

    fn observe(&mut self, effects: &[Effect]) {
        self.observer.observe(&self.world, effects, None);
        self.settle(effects);
    }

    /// Checks the node after these effects, and has the sessions write their long lists.
    fn settle(&mut self, effects: &[Effect]) {
        self.look();
        for effect in effects {
            if let Effect::Reply(id, reply) = effect
                && let Reply::Holders { holders, .. } = &reply.message
                && is_long_list(holders)
            {
                self.handle(Event::ListWritten(*id));
            }
        }
    }

    fn handle(&mut self, event: Event) {
        let effects = self.world.handle(event);
        self.observe(&effects);
    }

    /// Applies an event that ends the node's epoch, if it has one, and checks which sessions are
    /// closed.
    fn ending(&mut self, event: impl FnOnce(&mut World) -> Vec<Effect>) {
        // Time out the expired waits first, since that may finish their sessions.
        self.handle(Event::Tick);
        let proposed = consistency::proposed_sessions(&self.world);
        let was_serving = self.world.node().coordinator.is_active();
        let effects = event(&mut self.world);
        let ends = was_serving.then_some(&proposed);
        self.observer.observe(&self.world, &effects, ends);
        self.settle(&effects);
    }

    fn take(&mut self, commands_max: usize) -> bool {
        let Some(batch) = self.world.take(commands_max) else {
            self.look();
            return false;
        };
        assert!(batch.commands.len() <= commands_max);
        let requesters = consistency::requesters_of_newest(&self.world);
        let serving = self.world.node().coordinator.serving.as_ref();
        let waiters = || consistency::unanswered(serving.expect("it has a batch"), &self.keys);
        for one in waiters().filter(|one| one.proposed && !is_repeat(one.claim(), one.owner.0)) {
            let mut queued = waiters().filter(|other| other.key == one.key && !other.proposed);
            let is_new = requesters.iter().any(|it| it.acquire == Some(one.owner));
            let ahead = queued.find(|other| {
                let is_earlier = other.owner < one.owner;
                let is_due =
                    other.counted_as == CountedAs::InFlight && other.deadline > self.world.clock();
                match (one.flags.is_urgent, other.flags.is_urgent) {
                    (true, false) => is_earlier && is_due,
                    (false, true) => is_earlier || is_new && one.counted_as == CountedAs::Waiter,
                    _ => is_earlier,
                }
            });
            assert!(ahead.is_none(), "{one:?} overtook {ahead:?}");
        }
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
        let Some(entry) = self.world.apply() else {
            return false;
        };
        if let Some((batch, applied)) = entry.batch.filter(|_| entry.is_first) {
            self.observer.committed(entry.made_at, &batch, &applied);
            self.note_grants();
        }
        if entry.is_first && self.world.node().version >= 4 {
            self.observer.check_slots(&self.world.node().table().held());
        }
        // A record passes no gate, so it can take the last active key from an acquire that was
        // admitted.
        let is_right = self.setup.level >= Level::Three || !entry.effects.iter().any(is_busy);
        assert!(is_right, "let in and turned away");
        self.observe(&entry.effects);
        true
    }

    /// Notes when each deadline was set, and checks that only records outlast the maximum hold.
    fn note_grants(&mut self) {
        let (worked, elections) = (self.worked, self.world.term);
        let known = std::mem::take(&mut self.grants);
        for lock in self.world.node().table().held() {
            let id @ (_, deadline) = (lock.grant.token, lock.grant.deadline);
            let start = known.get(&id).copied();
            self.grants
                .insert(id, start.unwrap_or(GrantStart { worked, elections }));
            let is_within = deadline <= hold_end(lock.since, self.setup.hold_seconds_max);
            let is_record = lock.sticky().is_some_and(Sticky::is_record);
            assert!(is_within || is_record, "{lock:?} outlasts the maximum hold");
        }
    }

    fn wake(&mut self) -> bool {
        let Some(at) = self.world.wakeup() else {
            return false;
        };
        self.world.now = self.world.now.max(at);
        self.handle(Event::Tick);
        true
    }

    /// Sends the node the current leader, and then revokes its epochs that have ended.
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
        self.gates[node] = Gates::new(self.setup.limits, self.setup.active_keys_max);
        self.stopped[node] = false;
        self.world.restart();
        self.switch();
        self.look();
    }

    /// Proposes, commits and applies on all nodes, until nothing is left to do.
    fn drain(&mut self, leader: usize) {
        loop {
            let mut is_done = !self.send_for_callers();
            is_done &= !self.at(leader).take(usize::MAX);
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

    /// Lets time pass without faults. Every node learns of the leader and applies the whole log.
    /// The leader gets its ticks on time, and its batches commit at once.
    fn run(&mut self, nanos: u64) {
        if self.setup.recovers {
            self.recover();
        }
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

    /// Checks an idle leader: no lease has lasted too long, and no request waits that could be
    /// answered.
    fn check_served(&mut self) {
        let table = self.world.node().table();
        let listed = table.list("", usize::MAX, table.now()).locks;
        for Listed { lock, lease, .. } in listed.iter().filter(|one| one.lock.sticky().is_none()) {
            let start = &self.grants[&(lock.grant.token, lock.grant.deadline)];
            let elections = self.world.term - start.elections;
            let late_max = END_LATE_NANOS_MAX + elections * FAILOVER_NANOS_MAX;
            let worked = self.worked - start.worked;
            assert!(
                self.setup.is_time_short || worked <= lease.nanos() + late_max,
                "{lock:?} is held for {worked} ns, {elections} elections ago"
            );
        }
        let held = table.held();
        self.observer.check_served(self.world.now, &held);
        self.check_watches(&held);
    }

    /// Restarts the stopped nodes, gives their disks room, and elects a leader if there is none.
    fn recover(&mut self) {
        for node in 0..NODES {
            if self.stopped[node] {
                self.at(node).restart();
            }
            let effects = self.at(node).world.fill_disk(false);
            self.observe(&effects);
        }
        if self.world.leader().is_none() {
            self.at(0).world.elect();
        }
    }

    /// Ends the faults, and lets all waits and leases expire. Then checks that each key can be
    /// acquired, and that no state is left once all sessions have closed.
    pub(super) fn end(&mut self) {
        self.recover();
        self.run(1);
        let leader = self.world.leader().expect("there is one");
        for lock in self.at(leader).world.node().table().held() {
            let is_own = lock.grant.token > self.first_tokens[leader] && lock.sticky().is_none();
            let is_told = self.observer.told.contains_key(&lock.grant.token);
            assert!(is_told || !is_own, "{lock:?} is held by no client");
        }
        if !self.setup.is_time_short {
            self.end_all_leases(leader);
            for key in self
                .keys
                .clone()
                .iter()
                .filter(|key| KEYS.contains(&key.as_str()))
            {
                self.take_and_free(leader, key);
            }
        }
        for (id, node) in std::mem::take(&mut self.sessions) {
            self.at(node).close(id);
        }
        self.drain(leader);
        for node in 0..NODES {
            self.at(node);
            match self.setup.is_time_short {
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
        for lock in self.world.node().table().held() {
            assert_eq!(lock.grant.deadline, Stamp::NEVER);
            let (key, token) = (lock.key, lock.grant.token);
            self.handle(Event::ForcedRelease { key, token });
        }
        self.drain(leader);
    }

    /// A new client gets the key at once, and releases it.
    fn take_and_free(&mut self, leader: usize, key: &Key) {
        let told = self.observer.told.len();
        self.at(leader).open();
        self.step(&Step::request(0, &format!("acquire {key} lease=1")));
        self.run(1);
        assert_eq!(self.observer.told.len(), told + 1, "{key} is free");
        self.step(&Step::request(0, "release $grant"));
        self.run(1);
    }
}

fn is_busy(effect: &Effect) -> bool {
    matches!(effect, Effect::Reply(_, reply) if matches!(reply.message, Reply::Busy { .. }))
}
