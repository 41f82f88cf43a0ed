//! The work of the parts that are plain data. An operation is an acquire and its release.

use std::hint::black_box;
use std::sync::Arc;

use engine::coordinator::{Coordinator, Effect, Event, Limits, SessionId};
use engine::identity::{Identity, Requester};
use engine::lock_table::{ACTIVE_KEYS_MAX, Batch, Command, LockTable, Stamp};
use engine::{Consensus, Feed, SingleNode};
use wire::{Acquire, Decode, Key, Lease, Owner, Release, Reply, Request, Token, Wait, level3};

/// The operations of one round.
const OPERATIONS: u64 = 64;

/// Does one round of the work of a part.
type Round = Box<dyn FnMut()>;

/// Returns each part with its name.
pub fn parts() -> [(&'static str, Round); 3] {
    [
        ("codec", Box::new(codec())),
        ("lock_table", Box::new(lock_table())),
        ("coordinator", Box::new(coordinator())),
    ]
}

/// Returns the acquires of a round: two for each key.
fn acquires() -> Vec<Acquire> {
    let acquire = |number| Acquire {
        key: Key::try_from(format!("order-{}", number / 2)).expect("a key"),
        wait: Wait(30),
        lease: Lease::from_seconds(30).expect("a lease"),
        owner: Owner(number),
    };
    (0..OPERATIONS).map(acquire).collect()
}

/// Encodes and decodes the four frames of each operation.
fn codec() -> impl FnMut() {
    let (mut frames, mut bytes) = (Vec::new(), Vec::new());
    for acquire in acquires() {
        let (key, owner, token) = (acquire.key.clone(), acquire.owner, Token::new(7));
        let release = Release {
            key: key.clone(),
            token,
        };
        frames.push((
            Request::Acquire(acquire),
            Reply::Granted {
                key: key.clone(),
                owner,
                token,
            },
        ));
        frames.push((Request::Release(release), Reply::Released { key, token }));
    }
    move || {
        for (request, reply) in &frames {
            wire::encode_request(request, &mut bytes);
            assert!(matches!(
                wire::decode_request(black_box(&bytes)),
                Decode::Complete(..)
            ));
            bytes.clear();
            wire::encode_reply(reply, &mut bytes);
            assert!(matches!(
                wire::decode_reply(black_box(&bytes)),
                Decode::Complete(..)
            ));
            bytes.clear();
        }
    }
}

/// Applies one batch with all acquires and releases.
fn lock_table() -> impl FnMut() {
    let (acquires, mut table) = (acquires(), LockTable::new(ACTIVE_KEYS_MAX));
    move || {
        let granted = table.summary().tokens_granted;
        let mut commands = Vec::new();
        for (acquire, token) in acquires.iter().zip(granted + 1..) {
            let (key, token) = (acquire.key.clone(), Token::new(token));
            commands.push(Command::Acquire {
                key: key.clone(),
                lease: acquire.lease,
            });
            commands.push(Command::Release {
                key,
                token,
                next: None,
            });
        }
        let batch = Batch {
            origin: 0,
            sequence: granted,
            stamp: Stamp(granted),
            commands,
        };
        black_box(table.apply(&batch));
        assert_eq!(table.summary().tokens_granted, granted + OPERATIONS);
    }
}

/// Serves all acquires, half of them from a queue, with the lock table of a single node.
fn coordinator() -> impl FnMut() {
    let limits = Limits {
        waiters_per_key_max: 2048,
        waiters_max: 16_384,
        acquires_in_flight_max: 4096,
    };
    let (mut coordinator, mut node) = (Coordinator::new(None, limits), SingleNode::new(0));
    let (acquires, session, mut now, mut effects) = (acquires(), SessionId(1), 0, Vec::new());
    let requester = Requester {
        identity: Arc::new(Identity::unrestricted("bench")),
        address: ([127, 0, 0, 1], 1).into(),
    };
    let mut events = Vec::from_iter(std::iter::from_fn(|| node.feed()).map(event));
    events.extend(node.status().map(Event::Status));
    events.push(Event::Opened(session, Arc::new(requester)));
    move || {
        now += 1;
        let arrive = |acquire| Event::Request {
            session,
            arrived: now,
            request: level3::Request::Acquire(acquire).into(),
        };
        events.extend(acquires.iter().cloned().map(arrive));
        while !events.is_empty() {
            for event in events.drain(..) {
                coordinator.handle(now, event, &mut effects);
            }
            for effect in effects.drain(..) {
                if let Effect::Reply(_, reply) = effect
                    && let level3::Reply::Granted { key, token, .. } = reply.message
                {
                    events.push(Event::Request {
                        session,
                        arrived: now,
                        request: level3::Request::Release(Release { key, token }).into(),
                    });
                }
            }
            if let Some((epoch, batch)) = coordinator.take_batch(now, 512) {
                node.propose(epoch, batch);
                events.extend(node.feed().map(event));
            }
        }
        assert_eq!(node.summary(now).tokens_granted, now * OPERATIONS);
    }
}

fn event(feed: Feed) -> Event {
    match feed {
        Feed::Activated(activation) => Event::Activated(activation),
        Feed::Applied { epoch, applied } => Event::Applied { epoch, applied },
        Feed::Level(level) => Event::Level(level),
    }
}
