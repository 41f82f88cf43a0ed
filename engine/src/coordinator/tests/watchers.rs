//! Tests large numbers of watches: their limits, and the budget for their replies.

use std::sync::Arc;

use wire::{Cause, Holders, Limit, Owner, Reply, Request, Version, Wait, Watch};

use super::consistency;
use super::crowds::{claiming, commit, greeted, request};
use super::world::{World, requester};
use crate::coordinator::watches::{
    ANSWER_BYTES_MIN, BURST_BYTES, WATCHES_MAX, WATCHES_PER_SESSION_MAX,
};
use crate::coordinator::{Effect, Event, SessionId};
use crate::identity::{DEFAULT_NAME, Identity, Quota};

/// The number of sessions that can take all watches.
const SESSIONS: u64 = (WATCHES_MAX / WATCHES_PER_SESSION_MAX) as u64;

fn watch(world: &mut World, session: u64, after: Version) -> Vec<Effect> {
    let (wait, owner, key) = (Wait(60), Owner(0), "job".parse().expect("a key"));
    world.handle(request(
        session,
        Request::Watch(Watch {
            wait,
            owner,
            after,
            key,
        }),
    ))
}

fn lists(effects: Vec<Effect>) -> Vec<(u64, Arc<Holders>)> {
    let list = |effect| match effect {
        Effect::Reply(SessionId(id), reply) => match reply.message {
            Reply::Holders { holders, .. } => Some((id, holders)),
            _ => None,
        },
        _ => None,
    };
    effects.into_iter().filter_map(list).collect()
}

fn version(world: &mut World) -> Version {
    let version = lists(watch(world, 0, Version::NONE))[0].1.version();
    world.handle(Event::ListWritten(SessionId(0)));
    version
}

/// Watches until the session meets a limit. Returns the number of watches that were accepted.
fn fill(world: &mut World, session: u64, after: Version) -> usize {
    let mut accepted = 0;
    loop {
        match &watch(world, session, after)[..] {
            [] => accepted += 1,
            [Effect::Reply(_, reply)] if let Reply::Refused { cause, .. } = reply.message => {
                assert_eq!(cause, Cause::Limit);
                return accepted;
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Grants one more reader. Returns the answers that come with its batch.
fn add_reader(world: &mut World, number: u64) -> Vec<(u64, Arc<Holders>)> {
    world.handle(claiming(number, Limit::SHARED));
    world.take(512).expect("it is pending");
    lists(world.apply().expect("it was taken").effects)
}

#[test]
fn watches_are_bounded_for_a_session_and_in_all() {
    let mut world = greeted(SESSIONS + 1);
    let seen = version(&mut world);
    for session in 0..=SESSIONS {
        let unnamed = requester(Identity::unrestricted(DEFAULT_NAME));
        world.handle(Event::IdentityChanged(SessionId(session), unnamed));
        let expected = if session < SESSIONS {
            WATCHES_PER_SESSION_MAX
        } else {
            0
        };
        assert_eq!(fill(&mut world, session, seen), expected);
    }
    for session in 0..=SESSIONS {
        world.handle(Event::Closed(SessionId(session)));
    }
    consistency::check_empty(&world);
}

#[test]
fn one_identity_leaves_watches_to_the_others() {
    let mut world = greeted(SESSIONS + 1);
    let seen = version(&mut world);
    let taken = (0..SESSIONS).map(|session| fill(&mut world, session, seen));
    assert_eq!(taken.sum::<usize>(), WATCHES_MAX / 4 * 3);
    let other = Identity {
        quota: Some(Quota {
            keys_max: 1,
            waiters_max: 1,
        }),
        ..Identity::unrestricted("other")
    };
    world.handle(Event::IdentityChanged(
        SessionId(SESSIONS),
        requester(other),
    ));
    assert_eq!(fill(&mut world, SESSIONS, seen), WATCHES_PER_SESSION_MAX);
    // Closing the identity's sessions frees its share of the watches.
    for session in 0..SESSIONS - 1 {
        world.handle(Event::Closed(SessionId(session)));
    }
    assert_eq!(
        fill(&mut world, SESSIONS - 1, seen),
        WATCHES_PER_SESSION_MAX
    );
}

#[test]
fn one_change_is_answered_in_bursts_in_which_sessions_take_turns() {
    let mut world = greeted(4);
    let seen = version(&mut world);
    for session in 0..4 {
        fill(&mut world, session, seen);
    }
    let mut answers = add_reader(&mut world, 1);
    assert!(answers.len() <= BURST_BYTES / ANSWER_BYTES_MIN);
    assert!(answers.iter().take(4).map(|(id, _)| *id).eq(0..4));
    while world.node().coordinator.has_due_watches() {
        assert_eq!(world.wakeup(), Some(0));
        let burst = lists(world.handle(Event::Tick));
        assert!(burst.len() <= BURST_BYTES / ANSWER_BYTES_MIN);
        answers.extend(burst);
    }
    assert_eq!(answers.len(), 4 * WATCHES_PER_SESSION_MAX);
}

#[test]
fn sessions_share_a_long_list_and_get_one_at_a_time() {
    let mut world = greeted(2);
    for reader in 1..=100 {
        world.handle(claiming(reader, Limit::SHARED));
    }
    commit(&mut world);
    let seen = version(&mut world);
    for session in [0, 0, 1, 1] {
        assert_eq!(watch(&mut world, session, seen), []);
    }
    let [(0, first), (1, second)] = &add_reader(&mut world, 101)[..] else {
        panic!("each session gets one answer");
    };
    assert!(Arc::ptr_eq(first, second));
    assert!(!world.node().coordinator.has_due_watches());
    assert_eq!(watch(&mut world, 1, Version::NONE), []);

    // A session that has written its list gets the next one, with the newest state.
    assert_eq!(add_reader(&mut world, 102), []);
    world.handle(Event::ListWritten(SessionId(1)));
    let [(1, next)] = &lists(world.handle(Event::Tick))[..] else {
        panic!("one session has room");
    };
    assert_eq!(next.len(), 102);
    for session in 0..2 {
        world.handle(Event::Closed(SessionId(session)));
    }
    consistency::check_no_requests(&world);
}

#[test]
fn watches_that_expire_or_are_answered_at_once_share_the_list_too() {
    let mut world = greeted(3);
    for reader in 1..=100 {
        world.handle(claiming(reader, Limit::SHARED));
    }
    commit(&mut world);
    let (_, first) = lists(watch(&mut world, 0, Version::NONE)).remove(0);
    let (_, at_once) = lists(watch(&mut world, 1, Version::NONE)).remove(0);
    assert_eq!(watch(&mut world, 2, first.version()), []);
    world.now = 60_000_000_000;
    let (_, expired) = lists(world.handle(Event::Tick)).remove(0);
    assert!(Arc::ptr_eq(&first, &at_once) && Arc::ptr_eq(&first, &expired));
}
