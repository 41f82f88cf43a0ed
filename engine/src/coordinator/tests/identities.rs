//! Tests sessions whose identity has limited rights or a quota.

use std::sync::Arc;

use wire::{Acquire, Key, Lease, Owner, Release, Reply, Request, Token, Wait};

use super::world::{ROOMY, World, opened, requester};
use crate::coordinator::{Effect, Event, SessionId};
use crate::identity::{Denial, Identity, Quota, Right};
use crate::lock_table::Applicant;

/// A session that may do everything.
const OTHER: SessionId = SessionId(1);

/// A session of [`web`].
const WEB: SessionId = SessionId(2);

const SECOND: u64 = 1_000_000_000;

fn web() -> Identity {
    Identity {
        name: "web".into(),
        prefixes: vec!["web/".to_owned()],
        rights: vec![Right::Acquire, Right::Release],
        quota: Some(Quota {
            keys_max: 2,
            waiters_max: 2,
        }),
        hold_seconds_max: None,
    }
}

fn start() -> World {
    let mut world = World::new(None, ROOMY, 65_536);
    world.activate();
    world.handle(opened(OTHER));
    world.handle(Event::Opened(WEB, requester(web())));
    world
}

fn key(text: &str) -> Key {
    text.parse().expect("a key")
}

/// Sends an acquire. Returns the reason if it is denied.
fn acquire(world: &mut World, session: SessionId, name: &str) -> Option<Denial> {
    acquire_within(world, session, name, Wait(60))
}

fn acquire_within(world: &mut World, session: SessionId, name: &str, wait: Wait) -> Option<Denial> {
    let acquire = Acquire {
        wait,
        lease: Lease::from_seconds(10).expect("a lease"),
        owner: Owner(0),
        key: key(name),
    };
    let arrived = world.now;
    match &world.handle(Event::Request {
        session,
        arrived,
        request: Request::Acquire(acquire).into(),
    })[..]
    {
        [] => None,
        [Effect::Denied { denial, .. }, Effect::Reply(_, reply)]
            if matches!(reply.message, Reply::Busy { .. }) =>
        {
            Some(*denial)
        }
        effects => panic!("{effects:?}"),
    }
}

/// Releases as `WEB`, which gets no reply yet; returns the reason if that is denied.
fn release(world: &mut World, name: &str, token: u64) -> Option<Denial> {
    let release = Release {
        token: Token::new(token),
        key: key(name),
    };
    match &world.handle(Event::Request {
        session: WEB,
        arrived: 0,
        request: Request::Release(release).into(),
    })[..]
    {
        [] => None,
        [Effect::Denied { denial, .. }] => Some(*denial),
        effects => panic!("{effects:?}"),
    }
}

/// Commits everything that is pending. Returns the effects, except those of the release lane.
fn commit(world: &mut World) -> Vec<Effect> {
    world.handle(Event::Tick);
    world.take(usize::MAX);
    let effects = std::iter::from_fn(|| world.apply()).flat_map(|entry| entry.effects);
    effects
        .filter(|effect| *effect != Effect::ReleaseSettled)
        .collect()
}

#[test]
fn a_denied_release_frees_nothing_and_does_not_overtake_a_grant_in_flight() {
    let mut world = start();
    acquire(&mut world, OTHER, "pay/1");
    commit(&mut world);
    acquire(&mut world, OTHER, "pay/1");
    acquire(&mut world, WEB, "web/1");
    world.take(usize::MAX).expect("there is an acquire");

    assert_eq!(release(&mut world, "pay/1", 1), Some(Denial::Prefix));
    assert_eq!(release(&mut world, "pay/1", 0), None, "a probe");
    let granted = Reply::Granted {
        token: Token::new(2),
        owner: Owner(0),
        key: key("web/1"),
    };
    let kept = |token| Reply::NotCurrent {
        token: Token::new(token),
        key: key("pay/1"),
    };
    let replies = [granted, kept(1), kept(0)].map(|reply| Effect::Reply(WEB, reply.into()));
    assert_eq!(commit(&mut world), replies);
    assert_eq!(world.node().table().held()[0].grant.token, Token::new(1));
}

#[test]
fn a_key_counts_once_from_the_first_acquire_to_the_end_of_the_last_grant() {
    let mut world = start();
    for name in ["web/1", "web/2", "web/2", "web/2"] {
        assert_eq!(acquire(&mut world, WEB, name), None);
    }
    assert_eq!(acquire(&mut world, WEB, "web/3"), Some(Denial::Keys));
    assert_eq!(acquire(&mut world, WEB, "web/2"), Some(Denial::Waiters));
    assert_eq!(acquire(&mut world, OTHER, "web/2"), None);
    let usage = world.node().coordinator.usage("web");
    assert_eq!((usage.keys, usage.waiters), (2, 2));
    commit(&mut world);

    release(&mut world, "web/2", 2);
    commit(&mut world);
    assert_eq!(acquire(&mut world, WEB, "web/3"), Some(Denial::Keys));
    release(&mut world, "web/1", 1);
    commit(&mut world);
    assert_eq!(acquire(&mut world, WEB, "web/3"), None);
}

#[test]
fn a_flood_of_tries_is_bounded_by_the_quota_and_leaves_room_for_others() {
    const UNSET: usize = usize::MAX;
    for (keys_max, waiters_max, expected) in [
        (1, 0, 32),
        (100, 20, 120),
        (1, UNSET, 1024),
        (UNSET, 0, 1024),
        (UNSET, UNSET, 2000),
    ] {
        let mut world = start();
        let quota = Some(Quota {
            keys_max,
            waiters_max,
        });
        world.handle(Event::IdentityChanged(
            WEB,
            requester(Identity { quota, ..web() }),
        ));
        acquire(&mut world, WEB, "web/1");
        commit(&mut world);
        // The second round shows that answered tries give their places back.
        for free in ["pay/1", "pay/2"] {
            let tries = (0..2000).map(|_| acquire_within(&mut world, WEB, "web/1", Wait(0)));
            assert_eq!(tries.filter(Option::is_none).count(), expected);
            assert_eq!(acquire(&mut world, OTHER, free), None);
            commit(&mut world);
        }
    }
}

#[test]
fn a_changed_identity_judges_the_next_request_and_keeps_its_counts() {
    let mut world = start();
    acquire(&mut world, WEB, "web/1");
    commit(&mut world);
    let narrower = Identity {
        rights: vec![Right::Acquire],
        quota: Some(Quota {
            keys_max: 1,
            waiters_max: 0,
        }),
        ..web()
    };
    world.handle(Event::IdentityChanged(WEB, requester(narrower)));
    assert_eq!(acquire(&mut world, WEB, "web/2"), Some(Denial::Keys));
    assert_eq!(release(&mut world, "web/1", 1), Some(Denial::Right));
}

#[test]
fn the_holder_is_known_after_its_session_and_until_the_lease_ends() {
    let mut world = start();
    acquire(&mut world, WEB, "web/1");
    commit(&mut world);
    world.handle(Event::Closed(WEB));
    for _ in 0..3 {
        acquire(&mut world, OTHER, "web/1");
        world.now += SECOND;
    }
    let (key, holder) = (key("web/1"), requester(web()));
    let coordinator = &world.node().coordinator;
    let inspect = |token| coordinator.inspect(world.now, &key, Token::new(token), 2);
    assert_eq!(inspect(1).holder, Some(Arc::clone(&holder)));
    assert_eq!(inspect(2).holder, None, "another grant");
    let waited: Vec<u64> = inspect(1).queue.iter().map(|w| w.waited / SECOND).collect();
    assert_eq!((inspect(1).waiters, waited), (3, vec![3, 2]));

    world.now = 10 * SECOND;
    let (token, holder) = (Token::new(1), Some(holder));
    let expired = Effect::Expired {
        key,
        token,
        holder,
        applicant: Applicant::unrecorded(),
        tenure: None,
    };
    assert_eq!(commit(&mut world), [expired]);
    assert_eq!(world.node().coordinator.usage("web").keys, 0);
}

#[test]
fn a_denial_names_the_field_of_the_identities_file() {
    assert_eq!(
        Denial::ALL.map(Denial::as_str),
        [
            "rights",
            "prefixes",
            "max_keys",
            "max_waiters",
            "max_hold_seconds"
        ]
    );
}
