//! Callers of sticky locks.
//!
//! - Most use a few names that all processes share, beside ordinary lockers on the same keys. They
//!   release with the token. On one key each acquire draws its mode anew, so a name often asks for
//!   more than its grant gives.
//! - The others have a name of their own, which they release without a token and acquire again at
//!   once. A release that they gave up may still arrive, and must not end the new grant. They use
//!   only the official client, because the HTTP API does not promise that.

use std::time::Duration;

use checker::Error;
use checker::history::{EventKind, StickyStep};
use client::{Client, FOREVER};
use tokio::time::{sleep, timeout};
use wire::HOLDERS_MAX;

use super::by_name::{NamedCaller, Route, WAIT_SECONDS};
use crate::official;
use crate::worker::{Clients, Worker};

/// The keys of the shared names, and the limits that an acquire draws from.
const KEYS: [(&str, &[u16]); 4] = [
    ("sticky-1", &[1]),
    ("sticky-2", &[2]),
    ("sticky-3", &[3]),
    ("sticky-modes", &[1, 2, 3, HOLDERS_MAX, HOLDERS_MAX]),
];

const SHARED_NAMES: [&str; 4] = ["ann", "bob", "cy", "dee"];

/// A lock without an end is safe here: if its caller is killed, another one uses the name.
const LEASES: [Duration; 4] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(6),
    FOREVER,
];

/// How many callers of a process have a name of their own.
const OWN_NAMES: usize = 3;

/// About the time of a call that need not wait, in milliseconds.
const CALL_MS: u64 = 50;

pub(crate) fn start(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for (key, limits) in KEYS {
        let lock = Lock {
            client: client.clone(),
            key,
            limits,
        };
        for _ in 0..2 {
            clients.spawn(|worker| lock.clone().run_sticky(worker));
        }
        clients.spawn(|worker| lock.run_ordinary(worker));
    }
    // A node soon drops a silent connection that has waiters, and with it the late frames.
    let client = clients.setup.official_client()?;
    for _ in 0..OWN_NAMES {
        clients.spawn(|worker| run_own_name(worker, client.clone()));
    }
    Ok(())
}

/// A key and the limits that its callers ask for.
#[derive(Clone)]
struct Lock {
    client: Client,
    key: &'static str,
    limits: &'static [u16],
}

impl Lock {
    async fn run_sticky(self, mut worker: Worker) {
        let nodes = worker.setup.nodes.clone();
        while worker.goes_on() {
            let node = worker.random.choice(&nodes).filter(|_| worker.chance(25));
            let caller = NamedCaller {
                route: node.map_or(Route::Official(&self.client), |node| Route::Http(node)),
                key: self.key,
                holder: SHARED_NAMES[worker.random.usize(..SHARED_NAMES.len())],
            };
            let lease = LEASES[worker.random.usize(..LEASES.len())];
            if let Some(token) = self.race(&mut worker, caller, lease).await {
                for _ in 0..worker.random.u8(1..=2) {
                    worker.pause_for(1..300).await;
                    if worker.chance(40) {
                        let limit = self.draw_limit(&mut worker);
                        caller.acquire(&worker, limit, lease).await;
                    } else {
                        caller.renew(&worker, lease).await;
                    }
                }
                if worker.chance(90) {
                    // If it fails, the lease or the next caller with this name ends the grant.
                    caller.release(&worker, Some(token)).await;
                }
            }
            worker.pause_for(1..1_500).await;
        }
    }

    /// Makes two calls under one name: at once, or the second just before the first is cancelled,
    /// so that it may receive a grant for which a withdrawal is about to be sent.
    async fn race(
        &self,
        worker: &mut Worker,
        caller: NamedCaller<'_>,
        lease: Duration,
    ) -> Option<u64> {
        let (delay, patience) = if worker.random.bool() {
            (Duration::ZERO, Duration::MAX)
        } else {
            let delay = Duration::from_millis(worker.random.u64(..CALL_MS));
            (delay, delay + Duration::from_millis(1))
        };
        let limits = [self.draw_limit(worker), self.draw_limit(worker)];
        let worker = &*worker;
        let (first, second) = tokio::join!(
            timeout(patience, caller.acquire(worker, limits[0], lease)),
            async {
                sleep(delay).await;
                caller.acquire(worker, limits[1], lease).await
            }
        );
        second.or(first.ok().flatten())
    }

    async fn run_ordinary(self, mut worker: Worker) {
        let caller = NamedCaller {
            route: Route::Official(&self.client),
            key: self.key,
            holder: "",
        };
        while worker.goes_on() {
            let limit = self.draw_limit(&mut worker);
            let recorder = &worker.setup.connector.recorder;
            recorder.write(EventKind::Unlisted);
            let called = recorder.now();
            let request = self.client.lock(self.key, Duration::ZERO).lease(LEASES[1]);
            let wait = Duration::from_secs(WAIT_SECONDS.into());
            if let Ok(ticket) = request.permits(limit.into()).wait(wait).await {
                let token = ticket.token().get();
                let held = StickyStep::Held {
                    called,
                    token,
                    until: official::valid_until(&ticket, recorder.now()).unwrap_or(0),
                    limit: Some(limit),
                };
                caller.note(&worker, held);
                recorder.slot(self.key, token, ticket.slot());
                worker.pause_for(1..100).await;
                caller.note(&worker, StickyStep::Releasing { token: Some(token) });
                official::give_back(ticket).await;
            }
            worker.pause_for(1..1_000).await;
        }
    }

    fn draw_limit(&self, worker: &mut Worker) -> u16 {
        self.limits[worker.random.usize(..self.limits.len())]
    }
}

/// Holds a key nearly all the time, so that a release that arrives late finds a grant to end.
async fn run_own_name(mut worker: Worker, client: Client) {
    let name = format!("own-{}", worker.random.u64(..));
    let caller = NamedCaller {
        route: Route::Official(&client),
        key: &name,
        holder: &name,
    };
    let lease = LEASES[2];
    while worker.goes_on() {
        caller.acquire(&worker, 1, lease).await;
        worker.pause_for(1..1_500).await;
        // A renewal shows that the lock is gone. Without one, the release meets an outage first.
        if worker.random.bool() {
            caller.renew(&worker, lease).await;
        }
        if worker.chance(20) {
            let patience = Duration::from_millis(worker.random.u64(..CALL_MS));
            // Whatever became of it, it is repeated below.
            let _ = timeout(patience, caller.release(&worker, None)).await;
        }
        while !caller.release(&worker, None).await && worker.goes_on() {
            worker.pause_for(10..200).await;
        }
    }
}
