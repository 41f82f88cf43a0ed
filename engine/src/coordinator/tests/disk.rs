//! Tests the replies while the leader's disk is full.

use wire::{Acquire, Key, Lease, Owner, Release, Reply, Request, Token, Wait};

use super::world::{ROOMY, World, opened};
use crate::coordinator::{Effect, Event, SessionId};

const SESSION: SessionId = SessionId(1);
const OWNER: Owner = Owner(5);

fn key() -> Key {
    "job".parse().expect("a key")
}

fn acquire(world: &mut World, wait: u8) -> Vec<Effect> {
    world.handle(Event::Request {
        session: SESSION,
        arrived: world.now,
        request: Request::Acquire(Acquire {
            wait: Wait(wait),
            lease: Lease::from_seconds(10).expect("a lease"),
            owner: OWNER,
            key: key(),
        })
        .into(),
    })
}

#[test]
fn acquires_are_turned_away_and_releases_go_on_while_the_disk_is_low() {
    let mut world = World::new(None, ROOMY, 65_536);
    world.activate();
    world.handle(opened(SESSION));
    acquire(&mut world, 0);
    world.take(1).expect("there is an acquire");
    world.apply().expect("there is a batch");

    world.fill_disk(true);
    let busy = Reply::Busy {
        owner: OWNER,
        key: key(),
    };
    for wait in [0, 60] {
        let effects = acquire(&mut world, wait);
        assert_eq!(effects, [Effect::Reply(SESSION, busy.clone().into())]);
    }
    assert!(world.node().coordinator.gauges().closed.disk);
    let release = Release {
        token: Token::new(1),
        key: key(),
    };
    world.handle(Event::Request {
        session: SESSION,
        arrived: 0,
        request: Request::Release(release).into(),
    });
    world.take(1).expect("there is a release");
    world.apply().expect("there is a batch");
    assert_eq!(world.node().coordinator.gauges().active_keys, 0);

    world.fill_disk(false);
    assert_eq!(acquire(&mut world, 0), []);
    assert_eq!(world.node().coordinator.gauges().pending, 1);
}
