//! Checks the internal invariants of a coordinator, and its mirror against its node's lock table.
//! The simulation runs these checks after every event.

use std::collections::BTreeSet;

use crate::lock_table::{Command, Lock, Stamp, Tenure, fits};
use wire::{Key, Level, Limit, Owner, Token};

use super::world::{IDENTITY, Node, World};
use crate::coordinator::admission::CountedAs;
use crate::coordinator::keys::ReleaseProgress;
use crate::coordinator::serving::{
    RequestKind, Serving, StickyCounts, StickyRequest, TableRequest,
};
use crate::coordinator::waiters::{Place, Waiter, WaiterId};
use crate::coordinator::{ClosedGates, CoordinatorGauges, SessionId};

/// The maximum time between stamps while a key is held, in nanoseconds.
const STAMP_NANOS_MAX: u64 = 1_000_000_000;

/// The same while all grants are sticky, and one of them has an end.
const IDLE_STAMP_NANOS_MAX: u64 = 60_000_000_000;

/// Checks the node `here` of `world`. `keys` must include every key that the node has seen.
pub(super) fn check(world: &World, keys: &[Key]) {
    let node = world.node();
    let held = node.table().held();
    let first_end = held.iter().map(|lock| lock.grant.deadline).min();
    assert_eq!(
        node.table().next_deadline(),
        first_end,
        "the heap and the table"
    );
    let Some(serving) = &node.coordinator.serving else {
        assert_eq!(node.coordinator.wakeup(), None);
        return;
    };
    if node.is_mirrored {
        check_mirror(node, serving, keys);
    }
    check_queues(serving, keys);
    check_queue_lengths(serving);
    check_places(serving, keys);
    check_sticky(serving, keys);
    check_timers(world, serving, keys);
}

/// Checks that the mirror has the same grants as the table.
fn check_mirror(node: &Node, serving: &Serving, keys: &[Key]) {
    let held = node.table().held();
    for key in keys {
        let mirrored = serving
            .keys
            .get(key)
            .into_iter()
            .flat_map(|state| state.grants.iter());
        let mirrored = mirrored.map(|held| Lock {
            key: key.clone(),
            grant: held.grant,
            // The world's table has slots even at level 1.
            slot: held.slot.or((serving.level == Level::One).then_some(0)),
            since: held.since,
            applicant: held.applicant.clone(),
            tenure: held.tenure.clone(),
        });
        let held = held.iter().filter(|lock| lock.key == *key).cloned();
        assert!(mirrored.eq(held), "mirror of {key}");
    }
    assert_eq!(serving.keys.held_count(), held.len());
}

/// Checks that the index of queue lengths counts every waiter, and nothing else.
fn check_queue_lengths(serving: &Serving) {
    let mut waiters = 0;
    for (key, length) in serving.queue_lengths.longest() {
        assert_eq!(
            serving.keys.get(&key).map(|state| state.queued),
            Some(length)
        );
        waiters += length;
    }
    assert_eq!(waiters, serving.gauges().waiters);
}

/// Checks that no waiter is stranded, and that the proposed acquires fit together.
fn check_queues(serving: &Serving, keys: &[Key]) {
    for (key, state) in keys
        .iter()
        .filter_map(|key| Some((key, serving.keys.get(key)?)))
    {
        let proposed = state
            .queue
            .iter()
            .filter(|((place, _), _)| *place == Place::Proposed);
        let proposed: Vec<Limit> = proposed.map(|(_, limit)| *limit).collect();
        if let Some((last, others)) = proposed.split_last() {
            assert!(fits(*last, others.iter().copied()), "{key}: {proposed:?}");
        }
        let first = state.unproposed().next().map(|id| serving.waiters.get(id));
        let moves = !proposed.is_empty() || state.acquire_pending;
        let is_ending = |first: &Waiter| {
            let own = state.grant_of(first);
            own.is_some_and(|held| held.release == ReleaseProgress::Proposed || held.unsettled > 0)
        };
        let waits = first.is_none_or(|first| moves || state.blocks(first) || is_ending(first));
        assert!(waits, "{key}: {first:?} is stranded");
        for waiter in state.unproposed().map(|id| serving.waiters.get(id)) {
            let replaces = state.grant_of(waiter).is_some()
                || serving.waiters.proposed_attempt(waiter).is_some();
            assert_eq!(waiter.place == Place::Holder, replaces, "{waiter:?}");
        }
    }
}

/// Checks that every wait and every lease will end without a further request: by a timer, or by a
/// batch that is due or in flight.
fn check_timers(world: &World, serving: &Serving, keys: &[Key]) {
    let wakeup = world.node().coordinator.wakeup();
    let rings_by = |at: u64| wakeup.is_some_and(|wakeup| wakeup <= at);
    let is_batch_due = serving.stamp_due
        || serving.waiters.need_batch()
        || !serving.pending.is_empty()
        || !serving.in_flight.is_empty();
    for waiter in unanswered(serving, keys).filter(|waiter| !waiter.proposed) {
        assert!(
            is_batch_due || rings_by(waiter.deadline),
            "no timer for {waiter:?}"
        );
    }
    let states = keys.iter().filter_map(|key| serving.keys.get(key));
    let grants = Vec::from_iter(states.flat_map(|state| state.grants.iter()));
    let runners = grants.iter().filter(|held| {
        held.tenure.is_some() && held.sticky().is_none() && held.applicant.claim.is_some()
    });
    let runner_end = runners.map(|held| held.grant.deadline).min();
    assert_eq!(serving.keys.first_runner_end(), runner_end);
    for held in grants {
        let nanos_max = held
            .sticky()
            .map_or(STAMP_NANOS_MAX, |_| IDLE_STAMP_NANOS_MAX);
        let is_stamped = serving.stamp_due || rings_by(world.clock() + nanos_max);
        assert!(
            held.grant.deadline == Stamp::NEVER || is_stamped,
            "no timer for the next stamp"
        );
    }
}

/// Checks the counts of sticky grants, and that no name waits for a key that it holds.
fn check_sticky(serving: &Serving, keys: &[Key]) {
    let mut counts = StickyCounts::default();
    for (key, state) in keys
        .iter()
        .filter_map(|key| Some((key, serving.keys.get(key)?)))
    {
        let before = counts.endless;
        for held in state.grants.iter() {
            counts.places += usize::from(held.tenure.is_some());
            counts.grants += usize::from(held.sticky().is_some());
            counts.endless +=
                usize::from(held.sticky().is_some() && held.grant.deadline == Stamp::NEVER);
            let unsettling = sticky_requests(serving)
                .filter(|request| request.unsettles() == Some(held.grant.token));
            assert_eq!(held.unsettled as usize, unsettling.count(), "{held:?}");
            let mut names = state
                .unproposed()
                .filter_map(|id| serving.waiters.get(id).holder.as_ref());
            assert!(
                !names.any(|name| held.belongs_to(name, IDENTITY)),
                "{key}: its holder waits"
            );
        }
        counts.endless_with_waiters += usize::from(counts.endless > before && state.queued > 0);
    }
    assert_eq!(serving.sticky, counts);
}

fn sticky_requests(serving: &Serving) -> impl Iterator<Item = &StickyRequest> {
    let requests = serving.pending.iter().chain(in_flight(serving));
    requests.filter_map(|request| match &request.kind {
        RequestKind::Sticky(request) => Some(&**request),
        _ => None,
    })
}

/// Returns the number of records that a quota counts although they do not exist.
fn records_to_come(serving: &Serving, keys: &[Key]) -> usize {
    let states = keys.iter().filter_map(|key| serving.keys.get(key));
    let grants = states.flat_map(|state| state.grants.iter());
    let reserved = grants.filter_map(|held| match held.tenure.as_deref()? {
        Tenure::Reserving(record) => Some(record),
        Tenure::Sticky(_) => None,
    });
    let asked = sticky_requests(serving).filter_map(|request| match &request.command {
        Command::Run(run) | Command::RunWith(run, _) | Command::RunWithExtras(run, ..) => {
            Some(&run.record)
        }
        _ => None,
    });
    let missing = reserved
        .chain(asked)
        .filter(|record| serving.keys.get(record).is_none());
    BTreeSet::from_iter(missing).len()
}

/// Checks that the limits count every acquire, and nothing else.
fn check_places(serving: &Serving, keys: &[Key]) {
    let (mut queued, mut in_flight, mut proposed) = (0, 0, 0);
    for state in keys.iter().filter_map(|key| serving.keys.get(key)) {
        let places = state
            .queue
            .keys()
            .map(|(_, id)| serving.waiters.get(*id).counted_as);
        let queued_here = places.filter(|place| *place == CountedAs::Waiter).count();
        assert_eq!(state.queued, queued_here);
        queued += queued_here;
        in_flight += state.queue.len() - queued_here;
        proposed += state.queue.len() - state.unproposed().count();
    }
    assert_eq!(serving.admission.waiters.used(), queued);
    assert_eq!(serving.admission.acquires.used(), in_flight);
    let (mut places, mut charged) = (0, records_to_come(serving, keys));
    for state in keys.iter().filter_map(|key| serving.keys.get(key)) {
        let asked = state.queue.values().map(|limit| (*limit, true));
        let held = state.grants.iter().map(|held| {
            (
                held.limit(),
                held.granted.is_some() || held.applicant.is_recorded(),
            )
        });
        let all: Vec<(Limit, bool)> = asked.chain(held).collect();
        let shared = all
            .iter()
            .filter(|(limit, _)| *limit != Limit::EXCLUSIVE)
            .count();
        places += shared.max(1);
        charged += shared.max(all.iter().any(|(_, is_known)| *is_known).into());
    }
    assert_eq!(serving.keys.len().1, places);
    let usage = serving.quotas.usage(IDENTITY);
    assert_eq!((usage.keys, usage.waiters), (charged, queued));
    let waiters = queued + in_flight;
    assert_eq!(serving.waiters.len(), (waiters, waiters - proposed));
    assert_eq!(waiters_proposed(serving).count(), proposed);
}

/// All acquires that are not answered.
pub(super) fn unanswered<'a>(
    serving: &'a Serving,
    keys: &'a [Key],
) -> impl Iterator<Item = &'a Waiter> {
    let states = keys.iter().filter_map(|key| serving.keys.get(key));
    let ids = states.flat_map(|state| state.queue.keys());
    ids.map(|(_, id)| serving.waiters.get(*id))
}

/// Returns the keys that have a pending turn.
pub(super) fn keys_pending(serving: &Serving) -> impl Iterator<Item = &Key> {
    let acquires = serving
        .pending
        .iter()
        .filter(|r| matches!(r.kind, RequestKind::Acquire(_)));
    acquires.map(|request| &request.key)
}

/// True if a release of `key` with this token is pending or in flight.
pub(super) fn is_being_released(serving: &Serving, key: &Key, token: Token) -> bool {
    let mut requests = serving.pending.iter().chain(in_flight(serving));
    requests.any(|request| {
        request.key == *key
            && matches!(request.kind, RequestKind::Release { token: named, .. } if named == token)
    })
}

fn waiters_proposed(serving: &Serving) -> impl Iterator<Item = WaiterId> {
    in_flight(serving).filter_map(waiter_of)
}

/// Returns the waiter that a request in flight has proposed, if it is an acquire.
pub(super) fn waiter_of(request: &TableRequest) -> Option<WaiterId> {
    match request.kind {
        RequestKind::Acquire(waiter) => waiter,
        _ => None,
    }
}

fn in_flight(serving: &Serving) -> impl Iterator<Item = &TableRequest> {
    serving.in_flight.iter().flat_map(|batch| &batch.requests)
}

/// Returns the sessions that have a proposed acquire without an outcome.
pub(super) fn proposed_sessions(world: &World) -> BTreeSet<SessionId> {
    let Some(serving) = &world.node().coordinator.serving else {
        return BTreeSet::new();
    };
    let session = |id| serving.waiters.get(id).session;
    waiters_proposed(serving).map(session).collect()
}

/// The requesters of one command: the owner of its acquire, or its session in the release lane.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requesters {
    pub(super) acquire: Option<Owner>,
    pub(super) lane: Option<SessionId>,
}

/// The requesters of the newest batch, command by command.
pub(super) fn requesters_of_newest(world: &World) -> Vec<Requesters> {
    let Some(serving) = &world.node().coordinator.serving else {
        return Vec::new();
    };
    let newest = serving.in_flight.back().expect("a batch was just taken");
    let requesters = newest.requests.iter().map(|request| Requesters {
        acquire: waiter_of(request).map(|id| serving.waiters.get(id).owner),
        lane: match &request.kind {
            RequestKind::Release { session, .. } => *session,
            RequestKind::Renew { session, .. } | RequestKind::Withdraw { session, .. } => {
                Some(*session)
            }
            RequestKind::Sticky(request) => Some(request.session),
            RequestKind::Acquire(_) | RequestKind::GiveBack { .. } | RequestKind::Retire => None,
        },
    });
    requesters.collect()
}

/// Checks that the coordinator has no request left.
pub(super) fn check_no_requests(world: &World) {
    let gauges = CoordinatorGauges {
        active_keys: 0,
        closed: ClosedGates::default(),
        ..world.node().coordinator.gauges()
    };
    assert_eq!(gauges, CoordinatorGauges::default());
}

/// Checks that no request, grant or other state is left.
pub(super) fn check_empty(world: &World) {
    let coordinator = &world.node().coordinator;
    assert_eq!(coordinator.gauges(), CoordinatorGauges::default());
    if let Some(serving) = &coordinator.serving {
        assert_eq!(serving.keys.len(), (0, 0));
        assert_eq!(serving.waiters.len(), (0, 0));
        assert!(serving.acquired_for.is_empty());
        assert!(serving.pending.is_empty() && serving.in_flight.is_empty());
        assert_eq!(coordinator.wakeup(), None);
    }
}
