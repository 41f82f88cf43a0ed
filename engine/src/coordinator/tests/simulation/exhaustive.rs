//! Explores every state that a few sessions and keys can bring a node to within a number of steps,
//! without any sampling.
//!
//! The search is breadth first, over real nodes. It takes every step from each state, and continues
//! from the result unless an equivalent state was already seen. Each step is checked as in the
//! simulation. Each new state is also run to the end of its life, which shows that no request waits
//! for ever and no key stays locked.
//!
//! Two states are equivalent if they differ only in ways that the code cannot observe. Names,
//! tokens and sequence numbers are compared by their order, and times by their order among the
//! node's other times.

use std::collections::{HashSet, VecDeque};
use std::env;

use crate::coordinator::SessionId;
use crate::coordinator::admission::CountedAs;
use crate::coordinator::serving::{RequestKind, Serving, TableRequest};
use crate::coordinator::waiters::WaiterId;
use wire::Token;

use super::life::Life;
use super::plan::{KEYS, Plan, Setup, Step};
use super::shrink;
use crate::coordinator::tests::consistency::waiter_of;

/// The depth of the search in an ordinary test run.
const DEPTH: usize = 6;

/// The values that decide whether two states are equivalent.
type Fingerprint = Vec<usize>;

/// The bounds of a search. A step that would exceed one is not taken.
struct Bounds {
    acquires: usize,
    releases: usize,
    batches: usize,
    /// Entries of the log that the node has not applied.
    entries: usize,
}

impl Bounds {
    /// True if `step` leads to a state within the bounds.
    fn allow(&self, life: &Life, step: &Step) -> bool {
        let gauges = life.world.node().coordinator.gauges();
        match step {
            Step::Request { command, .. } if command.starts_with("acquire") => {
                gauges.waiters + gauges.acquires_in_flight < self.acquires
            }
            Step::Request { .. } => gauges.releases_in_flight < self.releases,
            Step::Take { .. } => gauges.batches_in_flight < self.batches,
            Step::Elect { .. } => life.world.unapplied().len() < self.entries,
            _ => true,
        }
    }
}

/// Takes every step from every state that is less than `depth` steps from the start. Returns the
/// number of states.
fn search(steps: &[Step], bounds: &Bounds, depth: usize) -> usize {
    let setup = Setup::PLAIN;
    let plan = |steps| Plan { setup, steps };
    let mut first = Life::new(setup);
    first.begin();
    first.at(0);
    let mut seen = HashSet::from([fingerprint(&first)]);
    let mut states = VecDeque::from([(first, Vec::new())]);
    while let Some((life, path)) = states.pop_front() {
        for step in steps.iter().filter(|step| bounds.allow(&life, step)) {
            let mut next = life.clone();
            let is_new = shrink::quietly(|| {
                next.step(step);
                // States are compared from the first node's point of view.
                next.at(0);
                let is_new = seen.insert(fingerprint(&next));
                if is_new {
                    next.clone().end();
                }
                is_new
            });
            let path = [path.as_slice(), std::slice::from_ref(step)].concat();
            match is_new {
                Ok(true) if path.len() < depth => states.push_back((next, path)),
                Ok(_) => {}
                Err(_) => shrink::report("a state that was searched", plan(path)),
            }
        }
    }
    seen.len()
}

/// Returns the rank of each value among `values`.
fn ranks(values: &[u64]) -> impl Iterator<Item = usize> {
    let mut order = values.to_vec();
    order.sort_unstable();
    order.dedup();
    let rank = move |value: &u64| order.binary_search(value).expect("it is one of them");
    values.iter().map(rank)
}

fn fingerprint(life: &Life) -> Fingerprint {
    let world = &life.world;
    let node = world.node();
    let mut print = world.unapplied();
    print.extend([
        usize::MAX,
        world.leader().map_or(0, |leader| leader + 1),
        usize::from(world.is_served_by_leader()),
        usize::from(node.is_mirrored),
        (node.coordinator.revoked.0 + 1).saturating_sub(world.newest_epoch()) as usize,
    ]);
    let newest = life.observer.granted.iter().rev().take(2);
    for (token, granted) in newest {
        let held = node.table().held();
        let is_held = held.iter().any(|lock| lock.grant.token == *token);
        print.extend([usize::from(is_held), index_of(&life.keys, &granted.key)]);
    }
    for (id, _) in &life.sessions {
        print.push(match node.coordinator.sessions.get(*id) {
            None => 0,
            Some(session) => 1 + 2 * session.releases + usize::from(session.refused),
        });
    }
    if let Some(serving) = &node.coordinator.serving {
        print.push(usize::MAX);
        print_epoch(life, serving, &mut print);
    }
    print
}

fn index_of<T: PartialEq>(all: &[T], one: &T) -> usize {
    let index = all.iter().position(|other| other == one);
    index.map_or(0, |index| index + 1)
}

fn print_epoch(life: &Life, serving: &Serving, print: &mut Fingerprint) {
    let now = life.world.clock();
    let states = life.keys.iter().filter_map(|key| serving.keys.get(key));
    let waiters: Vec<WaiterId> = states
        .flat_map(|state| state.queue.keys())
        .map(|(_, id)| *id)
        .collect();
    let session = |id: &SessionId| {
        let session = life.sessions.iter().position(|(other, _)| other == id);
        session.map_or(0, |session| session + 1)
    };
    let mut waits = vec![now];
    for id in &waiters {
        let waiter = serving.waiters.get(*id);
        waits.push(waiter.deadline);
        print.extend([
            session(&waiter.session),
            index_of(&life.keys, &waiter.key),
            usize::from(waiter.is_try()),
            usize::from(waiter.proposed),
            usize::from(waiter.counted_as == CountedAs::Waiter),
            usize::from(serving.waiters.is_confirmed(*id)),
        ]);
    }
    print.extend(ranks(&waits));
    let mut stamps = vec![serving.clock.clone().stamp(now).0, serving.clock.last().0];
    for key in &life.keys {
        let state = serving.keys.get(key);
        print.push(state.map_or(0, |state| 1 + usize::from(state.acquire_pending)));
        for held in state.iter().flat_map(|state| state.grants.iter()) {
            stamps.push(held.grant.deadline.0);
            print.push(held.release as usize);
        }
    }
    print.extend(ranks(&stamps));
    let current = |request: &TableRequest, token: Token| {
        let state = serving.keys.get(&request.key);
        state.is_some_and(|state| state.grant(token).is_some())
    };
    let mut print_request = |request: &TableRequest| {
        print.push(index_of(&life.keys, &request.key));
        print.push(waiter_of(request).map_or(0, |id| index_of(&waiters, &id)));
        if let RequestKind::Release {
            session: asking,
            token,
            ..
        } = &request.kind
        {
            print.push(asking.as_ref().map_or(0, session));
            print.push(usize::from(current(request, *token)));
        }
    };
    serving.pending.iter().for_each(&mut print_request);
    for batch in &serving.in_flight {
        batch.requests.iter().for_each(&mut print_request);
    }
    let confirms = serving.in_flight.iter().map(|batch| {
        let confirmed = waiters.iter().filter(|id| **id < batch.next_waiter);
        confirmed.count()
    });
    print.extend(confirms);
    print.push(usize::from(serving.stamp_due));
}

fn acquire(session: usize, key: usize, wait: u8) -> Step {
    let key = KEYS[key];
    Step::request(session, &format!("acquire {key} wait={wait} lease=1"))
}

fn release(session: usize) -> Step {
    Step::request(session, "release $grant")
}

/// The steps of a node that leads.
fn moves() -> Vec<Step> {
    let (node, commands_max) = (0, usize::MAX);
    vec![
        Step::Take { node, commands_max },
        Step::Apply { node },
        Step::Wake { node },
    ]
}

fn depth() -> usize {
    env::var("SIMULATION_DEPTH").map_or(DEPTH, |depth| depth.parse().expect("a number"))
}

/// `SIMULATION_DEPTH` is the number of steps.
#[test]
#[cfg_attr(debug_assertions, ignore = "heavy: searches many states")]
fn two_sessions_and_a_key_reach_no_bad_state() {
    let mut steps = moves();
    for session in 0..2 {
        steps.extend([acquire(session, 0, 0), acquire(session, 0, 1)]);
        steps.extend([release(session), Step::Close { session }]);
    }
    let bounds = Bounds {
        acquires: 2,
        releases: 1,
        batches: 2,
        entries: 2,
    };
    let states = search(&steps, &bounds, depth());
    println!("{states} states within {} steps", depth());
}

/// The node is deposed, hears of it or not, and leads again, while a session asks for two keys.
#[test]
#[cfg_attr(debug_assertions, ignore = "heavy: searches many states")]
fn a_session_and_changes_of_leader_reach_no_bad_state() {
    let mut steps = moves();
    steps.extend([acquire(0, 0, 0), acquire(0, 1, 1), release(0)]);
    steps.extend([Step::Hear { node: 0 }, Step::Close { session: 0 }]);
    for node in 0..2 {
        steps.extend([0, 9].map(|lost| Step::Elect { node, lost }));
    }
    let bounds = Bounds {
        acquires: 2,
        releases: 1,
        batches: 2,
        entries: 4,
    };
    let states = search(&steps, &bounds, depth());
    println!("{states} states within {} steps", depth());
}
