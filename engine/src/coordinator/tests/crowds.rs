//! Tests thousands of clients that come and go at once: the work that they cause, and the state
//! that they leave.

use wire::{Acquire, Key, Label, Lease, Limit, Owner, Release, Request, Token, Wait};

use super::consistency;
use super::world::{ROOMY, World, opened};
use crate::coordinator::{Effect, Event, Limits, SessionId};
use crate::testscripts::claim;

const SECOND: u64 = 1_000_000_000;

fn crowded(limits: Limits) -> World {
    with_keys(limits, 65_536)
}

fn with_keys(limits: Limits, active_keys_max: u32) -> World {
    let mut world = World::new(None, limits, active_keys_max);
    world.activate();
    world
}

fn acquire(session: u64, key: &str, wait: u8) -> Event {
    Event::Request {
        session: SessionId(session),
        arrived: 0,
        request: Request::Acquire(Acquire {
            wait: Wait(wait),
            lease: Lease::from_seconds(250).expect("a lease"),
            owner: Owner(0),
            key: key.parse().expect("a key"),
        })
        .into(),
    }
}

pub(super) fn commit(world: &mut World) {
    while world.take(512).is_some() {
        world.apply();
    }
}

/// 5,000 waiters on one key, in 50 sessions, behind a holder.
fn waiting_crowd() -> World {
    let mut world = crowded(Limits {
        waiters_per_key_max: 5_000,
        ..ROOMY
    });
    world.handle(opened(SessionId(0)));
    world.handle(acquire(0, "job", 0));
    commit(&mut world);
    for session in 1..=50 {
        world.handle(opened(SessionId(session)));
    }
    for waiter in 0..5_000 {
        world.handle(acquire(1 + waiter % 50, "job", 60));
    }
    assert_eq!(world.node().coordinator.gauges().waiters, 5_000);
    world
}

#[test]
fn five_thousand_waiters_vanish_and_leave_nothing() {
    let mut world = waiting_crowd();
    for session in 1..=50 {
        assert!(world.handle(Event::Closed(SessionId(session))).is_empty());
    }
    assert_eq!(world.node().coordinator.gauges().waiters, 0);
    let serving = world
        .node()
        .coordinator
        .serving
        .as_ref()
        .expect("it serves");
    assert_eq!(serving.waiters.len(), (0, 0));
    let job: Key = "job".parse().expect("a key");
    let state = serving.keys.get(&job).expect("it is held");
    assert!(state.queue.is_empty());
}

#[test]
fn five_thousand_waits_end_at_once() {
    let mut world = waiting_crowd();
    world.now = 60 * SECOND;
    // One batch confirms them all.
    assert_eq!(world.handle(Event::Tick), []);
    world.take(512).expect("they wait for a batch");
    let effects = world.apply().expect("it was taken").effects;
    let is_wait = |effect: &Effect| matches!(effect, Effect::Waited(_));
    let (waits, replies): (Vec<_>, Vec<_>) = effects.into_iter().partition(is_wait);
    assert_eq!((replies.len(), waits.len()), (5_000, 5_000));
    assert_eq!(world.node().coordinator.gauges().waiters, 0);
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_crowd_of_keys_leaves_no_memory_behind() {
    let mut world = crowded(ROOMY);
    for round in 0..10 {
        world.handle(opened(SessionId(round)));
        for key in 0..3_000 {
            world.handle(acquire(round, &format!("{round}/{key}"), 0));
        }
        commit(&mut world);
    }
    assert_eq!(world.node().coordinator.gauges().active_keys, 30_000);
    for round in 0..10 {
        world.handle(Event::Closed(SessionId(round)));
    }
    // Delivered grants outlive their sessions, and here they all expire together.
    world.now = 251 * SECOND;
    world.handle(Event::Tick);
    commit(&mut world);
    consistency::check_empty(&world);
    let serving = world
        .node()
        .coordinator
        .serving
        .as_ref()
        .expect("it serves");
    assert!(
        serving.keys.capacity() <= 2_048,
        "room for {} keys",
        serving.keys.capacity()
    );
    assert!(serving.pending.capacity() <= 2_048);
}

#[test]
fn a_crowd_of_tries_leaves_no_memory_behind() {
    let mut world = crowded(ROOMY);
    world.handle(opened(SessionId(1)));
    for key in 0..3_500 {
        world.handle(acquire(1, &format!("{key}"), 0));
    }
    world.handle(Event::Closed(SessionId(1)));
    assert!(world.take(512).is_none());
    consistency::check_empty(&world);
    let serving = world
        .node()
        .coordinator
        .serving
        .as_ref()
        .expect("it serves");
    assert!(serving.pending.capacity() <= 2_048);
}

#[test]
fn coming_and_going_adds_nothing_to_what_is_pending() {
    let mut world = with_keys(ROOMY, 1_000);
    for session in 0..20_000 {
        world.handle(opened(SessionId(session)));
        world.handle(acquire(session, &format!("{session}"), 5));
        world.handle(Event::Closed(SessionId(session)));
    }
    let counts = world.node().coordinator.gauges();
    assert_eq!(counts.pending, 900, "{counts:?}");
    assert!(world.take(512).is_none());
    consistency::check_empty(&world);
}

/// Returns a world at level 2 with `count` sessions that have sent a hello.
pub(super) fn greeted(count: u64) -> World {
    let mut world = crowded(ROOMY);
    world.switch();
    for session in 0..count {
        world.handle(opened(SessionId(session)));
        world.handle(request(session, Request::Hello));
    }
    world
}

pub(super) fn request(session: u64, request: Request) -> Event {
    Event::Request {
        session: SessionId(session),
        arrived: 0,
        request: request.into(),
    }
}

pub(super) fn claiming(number: u64, limit: Limit) -> Event {
    let acquire = wire::ClaimedAcquire {
        wait: Wait(60),
        lease: Lease::from_seconds(1).expect("a lease"),
        owner: Owner(number),
        limit,
        claim: claim(number),
        attempt: 1,
        key: "job".parse().expect("a key"),
        label: Label::default(),
    };
    request(0, Request::Claim(acquire))
}

#[test]
fn a_thousand_readers_are_granted_in_two_commits() {
    let mut world = greeted(1);
    world.handle(claiming(1, Limit::EXCLUSIVE));
    commit(&mut world);
    for reader in 2..=1_001 {
        world.handle(claiming(reader, Limit::SHARED));
    }
    let (token, key) = (Token::new(1), "job".parse().expect("a key"));
    world.handle(request(0, Request::Release(Release { token, key })));
    // Neither batch waits for the outcome of the other.
    let batches = std::iter::from_fn(|| world.take(512));
    let sizes: Vec<usize> = batches.map(|batch| batch.commands.len()).collect();
    assert_eq!(sizes, [512, 489]);
    while world.apply().is_some() {}
    assert_eq!(world.node().table().active_keys(), 1_000);
}
