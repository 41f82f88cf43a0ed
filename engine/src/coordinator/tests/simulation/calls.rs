//! Random lives at level 2: claims that are repeated, delayed and withdrawn, renewals, shared locks
//! and watches, beside acquires of level 1, while leaders change. Some lives add the sticky grants
//! and runs of level 3.
//!
//! The log is checked by the crate's witness and each node by `consistency`. This module adds what
//! clients are told: one answer to each request, no promise of more time than the log gives, no
//! overtaking, no waiter or watch left behind.

mod sticky;

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use wire::level3::{self, Cause, Claim, Limit, Renew, Reply, Request, Version, Watch, Withdraw};
use wire::{Acquire, Key, Lease, Owner, Release, Token, Wait};

use crate::coordinator::tests::consistency;
use crate::coordinator::tests::world::{NODES, ROOMY, World, opened};
use crate::coordinator::{Effect, Event, SessionId, uses_release_lane};
use crate::lock_table::{Attempt, Lock, fits};
use crate::testscripts::claim;
use crate::witness::Witness;

const MILLISECOND: u64 = 1_000_000;
const STEPS: usize = 250;

/// A request without an answer.
struct Asked {
    session: SessionId,
    /// The world's time when it was sent.
    sent: u64,
    request: Request,
}

struct Life {
    rng: Rng,
    world: World,
    witness: Witness,
    /// The keys that sessions ask for.
    keys: Vec<Key>,
    /// The same, and the keys of their records.
    all_keys: Vec<Key>,
    is_sticky: bool,
    /// The claim under which each grant was made.
    claims: BTreeMap<Token, Claim>,
    /// The grants that have become sticky.
    stuck: BTreeSet<Token>,
    /// The tokens that a session or an operator has asked to release.
    released: BTreeSet<Token>,
    /// The sessions that are open, and their nodes.
    sessions: BTreeMap<SessionId, usize>,
    /// Numbers sessions and owners.
    count: u64,
    /// The newest attempt of each call.
    calls: Vec<level3::Acquire>,
    /// By owner. Releases have none and are not in here.
    asked: BTreeMap<u64, Asked>,
    /// Every grant of the log, with the world's time before which it may not expire.
    granted: BTreeMap<Token, (Lock, u128)>,
    /// The version that was reported last for each key.
    versions: BTreeMap<Key, Version>,
    /// Places in the release lane, by node.
    lane: [usize; NODES],
    /// The number of replies of each kind.
    seen: BTreeMap<&'static str, u64>,
}

impl Life {
    fn new(seed: u64, is_sticky: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        let cap = if rng.bool() { 65_536 } else { rng.u32(3..9) };
        let mut world = World::new(Some("me:1"), ROOMY, cap);
        for node in 0..NODES {
            world.here = node;
            world.switch();
        }
        world.here = 0;
        world.elect();
        let keys = ["a", "b"].map(|key| key.parse().expect("a key"));
        let keys = keys[..rng.usize(1..=2)].to_vec();
        let records = keys.iter().flat_map(sticky::record_keys);
        Self {
            all_keys: keys.iter().cloned().chain(records).collect(),
            keys,
            is_sticky,
            claims: BTreeMap::new(),
            stuck: BTreeSet::new(),
            released: BTreeSet::new(),
            rng,
            world,
            witness: Witness::new(cap),
            sessions: BTreeMap::new(),
            count: 0,
            calls: Vec::new(),
            asked: BTreeMap::new(),
            granted: BTreeMap::new(),
            versions: BTreeMap::new(),
            lane: [0; NODES],
            seen: BTreeMap::new(),
        }
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())].clone()
    }

    fn step(&mut self) {
        let leader = self.world.leader().unwrap_or(0);
        let any = self.rng.usize(..NODES);
        self.world.here = self.pick(&[leader, leader, leader, any]);
        match self.rng.u8(..100) {
            0..50 => self.send(),
            50..55 => self.open(),
            55 => {
                if let Some(id) = self.session() {
                    self.handle(Event::Silent(id));
                }
            }
            56..58 => {
                if let Some(id) = self.session() {
                    self.close(id);
                }
            }
            58..70 => {
                let commands_max = self.pick(&[1, 2, 512, 512]);
                self.take(commands_max);
            }
            70..86 => drop(self.apply()),
            86..90 => self.world.now += self.rng.u64(..700 * MILLISECOND),
            90..97 => {
                let nanos = self.rng.u64(..1_500 * MILLISECOND);
                self.run(nanos);
            }
            97..99 => {
                let lost = self.rng.usize(..3);
                self.world.lose(lost);
                self.world.here = any;
                self.world.elect();
            }
            _ => self.restart(),
        }
    }

    fn open(&mut self) {
        self.count += 1;
        let session = SessionId(self.count);
        self.sessions.insert(session, self.world.here);
        self.handle(opened(session));
        self.request(session, Request::Hello);
    }

    /// Goes to the node of one of the newest sessions.
    fn session(&mut self) -> Option<SessionId> {
        let (id, node) = self.sessions.iter().nth_back(self.rng.usize(..3))?;
        self.world.here = *node;
        Some(*id)
    }

    fn close(&mut self, id: SessionId) {
        self.handle(Event::Tick);
        self.forget(id);
        self.handle(Event::Closed(id));
    }

    fn forget(&mut self, id: SessionId) {
        self.sessions.remove(&id);
        self.asked.retain(|_, asked| asked.session != id);
    }

    fn restart(&mut self) {
        let here = self.world.here;
        let there = self.sessions.iter().filter(|(_, node)| **node == here);
        for id in there.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.forget(id);
        }
        self.lane[here] = 0;
        self.world.restart();
        self.world.switch();
    }

    fn send(&mut self) {
        let Some(session) = self.session() else {
            return self.open();
        };
        self.count += 1;
        let (owner, sent) = (Owner(self.count), self.world.now);
        let request = match self.is_sticky && self.rng.u8(..5) < 2 {
            true => self.choose_sticky(owner),
            false => self.choose(owner),
        };
        let Some(request) = request.filter(|_| self.sessions.contains_key(&session)) else {
            return;
        };
        if !matches!(request, Request::Release(_)) {
            let request = request.clone();
            self.asked.insert(
                owner.0,
                Asked {
                    session,
                    sent,
                    request,
                },
            );
        }
        // Apart from one refusal, an acquire with a name has the promises of one without.
        let request = self.name(request);
        self.request(session, request);
    }

    fn choose(&mut self, owner: Owner) -> Option<Request> {
        let key = self.pick(&self.keys.clone());
        let wait = Wait(self.pick(&[0, 1, 3, 9]));
        let lease = Lease::from_seconds(self.rng.u8(1..4)).expect("a lease");
        let call = self.calls.len().checked_sub(self.rng.usize(1..5));
        let grant = self.granted.values().nth_back(self.rng.usize(..3));
        let grant = grant.map(|(lock, _)| lock.clone());
        // Mostly the grant's own claim.
        let own = grant
            .as_ref()
            .and_then(|lock| self.claims.get(&lock.grant.token).copied());
        let named = own.filter(|_| self.rng.u8(..8) > 0).unwrap_or(claim(1));
        Some(match self.rng.u8(..20) {
            0..5 => {
                let acquire = level3::Acquire {
                    wait,
                    lease,
                    owner,
                    limit: Limit::new(self.pick(&[1, 1, 2, 3, 1024, 1024])).expect("a limit"),
                    claim: claim(owner.0),
                    attempt: 2,
                    key,
                    label: owner.0.to_string().parse().expect("a label"),
                };
                self.calls.push(acquire.clone());
                Request::Claim(acquire)
            }
            5..9 => {
                let step = self.pick(&[1, 1, 1, 0, -1]);
                let call = &mut self.calls[call?];
                let attempt = call.attempt.saturating_add_signed(step);
                call.attempt = call.attempt.max(attempt);
                Request::Claim(level3::Acquire {
                    wait,
                    owner,
                    attempt,
                    ..call.clone()
                })
            }
            9 => Request::Acquire(Acquire {
                wait,
                lease,
                owner,
                key,
            }),
            10..13 => {
                let Lock { key, grant, .. } = grant?;
                let (token, claim) = (grant.token, named);
                Request::Renew(Renew {
                    lease,
                    owner,
                    token,
                    claim,
                    key,
                })
            }
            13..15 => {
                let Lock { key, grant, .. } = grant?;
                Request::Release(Release {
                    token: grant.token,
                    key,
                })
            }
            15 => {
                let Lock { key, grant, .. } = grant?;
                let (token, claim) = (Some(grant.token), named);
                Request::Withdraw(Withdraw {
                    owner,
                    token,
                    claim,
                    key,
                })
            }
            16..18 => {
                let level3::Acquire { claim, key, .. } = self.calls[call?].clone();
                Request::Withdraw(Withdraw {
                    owner,
                    token: None,
                    claim,
                    key,
                })
            }
            _ => {
                let after = self.versions.get(&key).copied().unwrap_or_default();
                Request::Watch(Watch {
                    wait,
                    owner,
                    after,
                    key,
                })
            }
        })
    }

    fn request(&mut self, session: SessionId, request: Request) {
        self.lane[self.world.here] += usize::from(uses_release_lane(&request));
        let arrived = self.world.clock();
        self.handle(Event::Request {
            session,
            arrived,
            request,
        });
    }

    fn handle(&mut self, event: Event) {
        if let Event::Request {
            request: Request::Release(Release { token, .. }),
            ..
        }
        | Event::ForcedRelease { token, .. } = &event
        {
            self.released.insert(*token);
        }
        let effects = self.world.handle(event);
        self.observe(effects);
    }

    /// Takes a batch, and checks that no acquire in it has overtaken an earlier call.
    fn take(&mut self, commands_max: usize) -> bool {
        let is_taken = self.world.take(commands_max).is_some();
        self.observe(Vec::new());
        let Some(serving) = self
            .world
            .node()
            .coordinator
            .serving
            .as_ref()
            .filter(|_| is_taken)
        else {
            return false;
        };
        let waiters: Vec<_> = consistency::unanswered(serving, &self.keys).collect();
        for asked in consistency::requesters_of_newest(&self.world) {
            let Some(proposed) = waiters
                .iter()
                .find(|waiter| Some(waiter.owner) == asked.acquire)
            else {
                continue;
            };
            // A claim's number is the owner of its first attempt, whose place it may have kept.
            let is_repeat = proposed
                .claim()
                .is_some_and(|own| own != claim(proposed.owner.0));
            let ahead = waiters.iter().find(|other| {
                other.key == proposed.key && !other.proposed && other.owner < proposed.owner
            });
            assert!(
                is_repeat || ahead.is_none(),
                "{proposed:?} overtook {ahead:?}"
            );
        }
        true
    }

    fn apply(&mut self) -> bool {
        let Some(entry) = self.world.apply() else {
            return false;
        };
        if let Some((batch, applied)) = entry.batch.filter(|_| entry.is_first) {
            self.witness.observe(entry.made_at, &batch, &applied);
            for (command, outcome) in batch.commands.iter().zip(&applied.outcomes) {
                self.check_stays(command, outcome);
                let attempt = outcome.attempt();
                assert!(
                    !matches!(attempt, Some(Attempt::Held(_))),
                    "{command:?} in vain"
                );
            }
            self.note_grants();
        }
        self.observe(entry.effects);
        true
    }

    /// Remembers the grants that are current, and until when each is safe.
    fn note_grants(&mut self) {
        for lock in self.world.node().table().held() {
            let end_min = self.witness.end_min(&lock.key, lock.grant.token);
            let end_min = end_min.expect("the witness has every grant");
            self.claims
                .extend(lock.applicant.claim.map(|claim| (lock.grant.token, claim)));
            self.granted.insert(lock.grant.token, (lock, end_min));
        }
    }

    fn observe(&mut self, effects: Vec<Effect>) {
        let (mut refused, mut written) = (Vec::new(), Vec::new());
        for effect in effects {
            if let Effect::Reply(id, Reply::Holders { .. }) = effect {
                written.push(id);
            }
            match effect {
                Effect::Reply(id, Reply::Moved(_) | Reply::Error(_)) => refused.push(id),
                Effect::Reply(id, reply) => self.observe_reply(id, &reply),
                Effect::Close(id) | Effect::Finish(id, _) => self.forget(id),
                Effect::ReleaseSettled => self.lane[self.world.here] -= 1,
                Effect::Expired { .. } | Effect::Waited(_) => {}
                Effect::Denied { .. } => panic!("these sessions may do everything"),
            }
        }
        for id in refused {
            self.forget(id);
            assert_eq!(self.world.handle(Event::Closed(id)), []);
        }
        for id in written {
            self.handle(Event::ListWritten(id));
        }
        consistency::check(&self.world, &self.all_keys);
    }

    fn observe_reply(&mut self, id: SessionId, reply: &Reply) {
        let (Reply::Granted { owner, .. }
        | Reply::TimedOut { owner, .. }
        | Reply::Busy { owner, .. }
        | Reply::Claimed { owner, .. }
        | Reply::Refused { owner, .. }
        | Reply::Renewed { owner, .. }
        | Reply::Withdrawn { owner, .. }
        | Reply::Sticky { owner, .. }
        | Reply::Run { owner, .. }
        | Reply::Holders { owner, .. }) = reply
        else {
            return;
        };
        let asked = self.asked.remove(&owner.0).expect("one answer each");
        assert_eq!(asked.session, id);
        // A grant that ends in the batch that made it is never seen in the table.
        let check_promise = |token: &Token, nanos: u64| {
            let end_min = self.granted.get(token).map_or(u128::MAX, |(_, end)| *end);
            let promised = u128::from(asked.sent + nanos);
            let is_held = self
                .world
                .node()
                .table()
                .held()
                .iter()
                .any(|lock| lock.grant.token == *token);
            assert!(
                promised <= end_min || !is_held,
                "{reply:?} promises too much"
            );
        };
        let kind = match (&asked.request, reply) {
            (
                Request::Acquire(_),
                Reply::Granted { .. } | Reply::TimedOut { .. } | Reply::Busy { .. },
            ) => "level 1",
            (
                Request::Claim(acquire),
                Reply::Claimed {
                    token, waited_ms, ..
                },
            ) => {
                check_promise(
                    token,
                    u64::from(*waited_ms) * MILLISECOND + acquire.lease.nanos(),
                );
                if *waited_ms > 0 {
                    "granted late"
                } else {
                    "granted"
                }
            }
            (Request::Claim(acquire), Reply::TimedOut { .. }) => {
                let end = asked.sent + acquire.wait.nanos();
                assert!(
                    self.world.now + 100 * MILLISECOND >= end,
                    "an early timeout"
                );
                "timed out"
            }
            (
                Request::Claim(_),
                Reply::Refused {
                    cause: cause @ (Cause::Limit | Cause::Repeated | Cause::Superseded),
                    ..
                },
            )
            | (
                Request::Claim(_),
                Reply::Refused {
                    cause: cause @ Cause::Silent,
                    ..
                },
            )
            | (
                Request::Renew(_),
                Reply::Refused {
                    cause: cause @ Cause::Ended,
                    ..
                },
            ) => cause.as_str(),
            (Request::Renew(renew), Reply::Renewed { lease_ms, .. }) => {
                let nanos = u64::from(*lease_ms) * MILLISECOND;
                assert!(nanos >= renew.lease.nanos());
                check_promise(&renew.token, nanos);
                "renewed"
            }
            (Request::Withdraw(_), Reply::Withdrawn { released: true, .. }) => "withdrawn",
            (Request::Withdraw(_), Reply::Withdrawn { .. }) => "nothing withdrawn",
            (Request::Watch(watch), Reply::Holders { holders, key, .. }) => {
                self.versions.insert(key.clone(), holders.version());
                if holders.version() == watch.after {
                    assert!(self.world.now >= asked.sent + watch.wait.nanos());
                    "unchanged"
                } else {
                    "changed"
                }
            }
            _ => self.sticky_reply(&asked, reply),
        };
        *self.seen.entry(kind).or_default() += 1;
    }

    /// Time passes in a cluster that works.
    fn run(&mut self, nanos: u64) {
        let end = self.world.now + nanos;
        let leader = self.world.leader().unwrap_or(0);
        if self.world.leader().is_none() {
            self.world.here = leader;
            self.world.elect();
        }
        for node in (0..NODES).filter(|node| *node != leader) {
            self.world.here = node;
            let effects = self.world.revoke();
            self.observe(effects);
        }
        loop {
            self.world.here = leader;
            self.handle(Event::Tick);
            while self.apply() || self.take(512) {}
            match self.world.wakeup().filter(|at| *at <= end) {
                Some(at) => self.world.now = self.world.now.max(at),
                None => break,
            }
        }
        self.world.now = end;
        self.check_served();
        for node in 0..NODES {
            self.world.here = node;
            while self.apply() {}
        }
    }

    /// Nothing waits that could be answered.
    fn check_served(&mut self) {
        assert_eq!(self.lane, [0; NODES], "the lane has all its places back");
        let held = self.world.node().table().held();
        let mut is_blocked = BTreeMap::new();
        let mut watches = Vec::new();
        for asked in self.asked.values() {
            let (key, wait, limit) = match &asked.request {
                Request::Acquire(acquire) => (&acquire.key, acquire.wait, Limit::EXCLUSIVE),
                Request::Claim(acquire) => (&acquire.key, acquire.wait, acquire.limit),
                Request::Watch(watch) => {
                    watches.push((asked.session, watch.clone()));
                    continue;
                }
                other => panic!("{other:?} has no answer"),
            };
            assert!(
                self.world.now < asked.sent + wait.nanos(),
                "{key} waits too long"
            );
            let holders = held.iter().filter(|lock| lock.key == *key);
            let has_room = fits(limit, holders.map(|lock| lock.applicant.limit));
            *is_blocked.entry(key.clone()).or_insert(false) |= !has_room;
        }
        assert!(
            is_blocked.values().all(|is| *is),
            "stranded: {is_blocked:?}"
        );
        for (session, watch) in watches {
            self.check_watch(session, watch, &held);
        }
    }

    /// A watch that still waits has seen the table as it is.
    fn check_watch(&mut self, session: SessionId, watch: Watch, held: &[Lock]) {
        let (seen, arrived) = (watch.after, self.world.clock());
        let request = Request::Watch(Watch {
            after: Version::NONE,
            ..watch
        });
        let effects = self.world.handle(Event::Request {
            session,
            arrived,
            request,
        });
        let [Effect::Reply(_, Reply::Holders { holders, key, .. })] = &effects[..] else {
            panic!("{effects:?}");
        };
        assert_eq!(holders.version(), seen, "a change was not reported");
        let tokens = held
            .iter()
            .filter(|lock| lock.key == *key)
            .map(|lock| lock.grant.token);
        assert!(tokens.eq(holders.iter().map(|(token, _)| token)));
        self.handle(Event::ListWritten(session));
    }

    /// Lets every wait and lease expire. Nothing is left then.
    fn end(&mut self) {
        self.run(20_000 * MILLISECOND);
        assert!(self.asked.is_empty());
        self.release_endless();
        self.run(MILLISECOND);
        while let Some((id, node)) = self.sessions.first_key_value() {
            self.world.here = *node;
            self.close(*id);
        }
        for node in 0..NODES {
            self.world.here = node;
            consistency::check_empty(&self.world);
        }
    }
}

#[test]
fn calls_of_level_2_keep_their_promises() {
    live(false, 14);
}

#[test]
fn sticky_grants_and_runs_keep_their_promises() {
    live(true, 22);
}

/// Plays lives, in which `kinds` kinds of reply must occur. `SIMULATION_SEED` is the first seed,
/// and `SIMULATION_LIVES` the number of lives.
fn live(is_sticky: bool, kinds: usize) {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse().expect(name))
    };
    let first: u64 = number("SIMULATION_SEED").unwrap_or_else(|| fastrand::u64(..u64::MAX / 2));
    let mut seen = BTreeMap::<_, u64>::new();
    for seed in first..first + number("SIMULATION_LIVES").unwrap_or(300) {
        let lived = std::panic::catch_unwind(|| {
            let mut life = Life::new(seed, is_sticky);
            for _ in 0..STEPS {
                life.step();
            }
            life.end();
            life.seen
        });
        for (kind, count) in lived.unwrap_or_else(|_| panic!("SIMULATION_SEED={seed}")) {
            *seen.entry(kind).or_default() += count;
        }
    }
    println!("{seen:?}");
    assert_eq!(seen.len(), kinds, "some kind of reply never came: {seen:?}");
}
