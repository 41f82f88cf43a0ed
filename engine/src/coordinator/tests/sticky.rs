//! Tests sticky grants over weeks of virtual time, at their limit, and after a restore.

use support::format_version::VERSION_MAX;
use wire::{
    Cause, ClaimedAcquire, Label, Lease, Limit, Named, Owner, Reply, Request, Run, RunKey, RunStep,
    Stick, StickyLease, Token, Unstick, Wait,
};

use super::world::{IDENTITY, NODES, ROOMY, World, opened};
use crate::coordinator::{Effect, Event, SessionId};
use crate::lock_table::{Batch, Command, LockTable, Outcome, PLACES_MAX, TokenFloor};
use crate::testscripts::claim;

const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const SESSION: SessionId = SessionId(1);

/// A cluster in which everything that is proposed commits at once. `here` is the leader.
struct Cluster(World);

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self(World::new(Some("me:1"), ROOMY, 65_536));
        cluster.lead(0);
        cluster
    }

    fn lead(&mut self, node: usize) {
        self.0.revoke();
        self.0.here = node;
        self.0.switch();
        self.0.activate();
        self.0.handle(Event::Closed(SESSION));
        self.0.handle(opened(SESSION));
        self.send(Request::Hello);
    }

    fn restart_all(&mut self, downtime: u64) {
        self.0.now += downtime;
        for node in 0..NODES {
            self.0.here = node;
            self.0.restart();
        }
        self.lead(0);
    }

    /// Commits all that is pending on all nodes, and returns the leader's effects.
    fn commit(&mut self) -> Vec<Effect> {
        let (leader, mut effects) = (self.0.here, Vec::new());
        while self.0.take(512).is_some() {
            effects.extend(self.0.apply().expect("it leads").effects);
        }
        for node in 0..NODES {
            self.0.here = node;
            while self.0.apply().is_some() {}
        }
        self.0.here = leader;
        effects
    }

    /// Lets `nanos` pass without a request. Stops early, and returns true, when the table is empty.
    fn idle(&mut self, nanos: u64) -> bool {
        let end = self.0.now + nanos;
        while let Some(at) = self.0.wakeup().filter(|at| *at <= end) {
            self.0.now = self.0.now.max(at);
            self.0.handle(Event::Tick);
            self.commit();
            if self.table().active_keys() == 0 {
                return true;
            }
        }
        self.0.now = end;
        false
    }

    fn table(&self) -> &LockTable {
        self.0.node().table()
    }

    fn send(&mut self, request: Request) -> Reply {
        let (session, arrived) = (SESSION, self.0.clock());
        let mut effects = self.0.handle(Event::Request {
            session,
            arrived,
            request: request.into(),
        });
        effects.extend(self.commit());
        let reply = effects.into_iter().find_map(|effect| match effect {
            Effect::Reply(_, reply) => Some(reply.message),
            _ => None,
        });
        reply.expect("nothing waits")
    }

    /// Takes a short grant, and returns its token.
    fn short(&mut self, key: &str) -> Token {
        self.send(Request::Claim(acquire(key)))
            .grant()
            .expect("it is free")
            .1
    }

    fn stick(&mut self, key: &str, token: Option<Token>, lease: StickyLease) -> Reply {
        self.send(Request::Stick(Box::new(Stick {
            lease: Some(lease),
            owner: Owner(0),
            short: token.map(|token| (token, claim(1))),
            key: key.parse().unwrap(),
            holder: "host".parse().unwrap(),
            label: None,
        })))
    }

    fn hold(&mut self, key: &str, lease: StickyLease) {
        let token = self.short(key);
        let reply = self.stick(key, Some(token), lease);
        assert!(matches!(reply, Reply::Sticky { .. }), "{reply:?}");
    }

    fn run(&mut self, step: RunStep, job: &str, token: Token) -> Reply {
        self.send(Request::Run(Box::new(Run {
            step,
            remember: seconds(60),
            owner: Owner(0),
            token,
            claim: claim(1),
            key: RunKey::new(job.parse().unwrap(), "1").unwrap(),
            label: Label::default(),
        })))
    }
}

fn acquire(key: &str) -> ClaimedAcquire {
    ClaimedAcquire {
        wait: Wait(0),
        lease: Lease::from_seconds(10).unwrap(),
        owner: Owner(0),
        limit: Limit::EXCLUSIVE,
        claim: claim(1),
        attempt: 1,
        key: key.parse().unwrap(),
        label: Label::default(),
    }
}

fn named(key: &str) -> Request {
    let (acquire, holder) = (acquire(key), "host".parse().unwrap());
    Request::Named(Box::new(Named { acquire, holder }))
}

fn seconds(seconds: u64) -> StickyLease {
    StickyLease::from_seconds(seconds).unwrap()
}

fn cause(reply: Reply) -> Option<Cause> {
    match reply {
        Reply::Refused { cause, .. } => Some(cause),
        _ => None,
    }
}

const MONTH: u64 = 30 * 24 * HOUR;

#[test]
fn a_sticky_lock_ends_on_time_after_a_failover_every_hour_for_30_idle_days() {
    let mut cluster = Cluster::new();
    cluster.hold("freeze", seconds(MONTH / SECOND));
    let mut failovers = 0;
    while !cluster.idle(HOUR) {
        assert!(cluster.0.now < MONTH, "it ends late");
        failovers += 1;
        cluster.lead(failovers % NODES);
    }
    assert_eq!((cluster.0.now, failovers), (MONTH, 719));
    let entries = cluster.0.node().coordinator.sequence;
    assert!(
        entries < MONTH / MINUTE,
        "{entries} stamps by one of three leaders"
    );
}

#[test]
fn a_restart_of_all_nodes_delays_the_end_by_its_downtime_and_at_most_a_minute() {
    for seed in 0..3 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut cluster = Cluster::new();
        cluster.hold("freeze", seconds(MONTH / SECOND));
        let (mut downtimes, mut restarts) = (0, 0);
        while !cluster.idle(rng.u64(..2 * HOUR)) {
            assert!(
                cluster.0.now < MONTH + downtimes + restarts * MINUTE,
                "it ends late"
            );
            if rng.u8(..10) > 0 {
                cluster.lead(rng.usize(..NODES));
                continue;
            }
            let downtime = rng.u64(..10 * MINUTE);
            cluster.restart_all(downtime);
            (downtimes, restarts) = (downtimes + downtime, restarts + 1);
        }
        assert!(restarts > 30, "seed {seed}");
        let allowed = MONTH..=MONTH + downtimes + restarts * MINUTE;
        assert!(
            allowed.contains(&cluster.0.now),
            "seed {seed}: {} is not in {allowed:?}",
            cluster.0.now
        );
    }
}

#[test]
fn a_lock_without_an_end_outlives_restarts_and_needs_no_stamps() {
    let mut cluster = Cluster::new();
    cluster.hold("freeze", StickyLease::FOREVER);
    cluster.restart_all(100 * MONTH);
    assert_eq!(cluster.0.wakeup(), None);
    cluster.idle(100 * MONTH);
    let reply = cluster.stick("freeze", None, seconds(1));
    assert!(
        matches!(
            reply,
            Reply::Sticky {
                left_ms: Reply::NO_END,
                ..
            }
        ),
        "{reply:?}"
    );
}

#[test]
#[ignore = "heavy: fills a table"]
fn at_the_end_of_the_reserve_the_next_is_refused_and_a_run_that_has_begun_finishes() {
    let mut cluster = Cluster::new();
    let (begun, once, late) = (
        cluster.short("begun"),
        cluster.short("once"),
        cluster.short("late"),
    );
    assert_eq!(cause(cluster.run(RunStep::Begin, "begun", begun)), None);
    assert_eq!(
        cause(cluster.run(RunStep::BeginAtMostOnce, "once", once)),
        None
    );
    for number in 3..PLACES_MAX {
        cluster.hold(&number.to_string(), seconds(600));
    }
    // Its record is released and the place taken, so the run at most once has only its reservation.
    let record = Unstick {
        owner: Owner(0),
        token: None,
        key: "once@1".parse().unwrap(),
        holder: "once".parse().unwrap(),
    };
    cluster.send(Request::Unstick(record.into()));
    assert_eq!(
        cause(cluster.run(RunStep::BeginAtMostOnce, "late", late)),
        Some(Cause::StickyLimit)
    );
    assert_eq!(cause(cluster.send(named("last"))), None);
    let last = Token::new(cluster.table().tokens_granted());
    assert_eq!(cause(cluster.stick("last", Some(last), seconds(600))), None);
    assert_eq!(cluster.table().summary().sticky_grants, 19_456);

    // A new leader counts them from a snapshot.
    cluster.restart_all(0);
    for refused in [
        cluster.send(named("next")),
        cluster.stick("late", Some(late), seconds(600)),
        cluster.run(RunStep::Begin, "late", late),
        cluster.run(RunStep::Finish, "late", late),
    ] {
        assert_eq!(cause(refused), Some(Cause::StickyLimit));
    }
    cluster.short("ordinary");
    assert_eq!(cause(cluster.stick("last", None, seconds(900))), None);
    assert_eq!(cause(cluster.run(RunStep::Begin, "begun", begun)), None);
    assert_eq!(cause(cluster.run(RunStep::Finish, "begun", begun)), None);
    assert_eq!(cause(cluster.run(RunStep::Finish, "once", once)), None);
    assert_eq!(cluster.table().summary().sticky_grants, 19_456);
}

#[test]
fn a_restored_table_keeps_sticky_grants_and_their_names_can_release_them() {
    let mut cluster = Cluster::new();
    cluster.hold("freeze", seconds(600));
    let runner = cluster.short("job");
    cluster.run(RunStep::Finish, "job", runner);
    let mut table = LockTable::decode(&cluster.table().image().encode(VERSION_MAX)).unwrap();
    table.raise(TokenFloor {
        token: 1_000,
        quarantine_seconds: 250,
    });
    let mut table = LockTable::decode(&table.image().encode(VERSION_MAX)).unwrap();
    let terms = |table: &LockTable| {
        Vec::from_iter(
            table
                .held()
                .into_iter()
                .map(|lock| (lock.grant, lock.sticky().unwrap().holder.clone())),
        )
    };
    assert_eq!(terms(&table), terms(cluster.table()));
    let release = Command::Unstick {
        key: "freeze".parse().unwrap(),
        token: None,
        holder: Box::new(("host".parse().unwrap(), IDENTITY.to_owned())),
    };
    let applied = table.apply(&Batch {
        origin: 1,
        sequence: 1,
        stamp: table.now(),
        commands: vec![release],
    });
    assert_eq!(applied.outcomes, [Outcome::Withdrawn(Some(Token::new(1)))]);
}
