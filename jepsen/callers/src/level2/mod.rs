//! The workloads of protocol level 2. Each puts several kinds of client on the same keys,
//! clients of level 1 included.
//!
//! - `ticket_holder`: the official client, which renews, retries and withdraws by itself.
//! - `claimant`: a raw client, which also sends what a delayed or mistaken client would.
//! - `http_caller`, `http_request`: a caller of the HTTP API.
//! - `http_holder`: one that keeps its lock.
//! - `visit`: the clients that a fault brings along.
//! - `watchers`: clients of both kinds that follow the holders of a key.

mod claimant;
mod habits;
mod http_caller;
mod http_holder;
mod http_request;
mod ticket_holder;
mod visit;
mod watchers;

use checker::Error;
use checker::history::Terms;

use crate::witness;
use crate::worker::{Clients, Worker};
use habits::Habits;

pub(crate) use http_request::HttpConnection;
pub use visit::{Visit, Waiters};

/// The official clients of [`holders`].
const TICKET_HOLDERS: u32 = 6;

/// Holds that last several leases, while others wait for the key. Some holders stop renewing, so
/// that the next grant shows whether the last renewal promised too much.
pub(crate) fn renewals(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for number in 0..3 {
        let habits = Habits {
            key: format!("renewed-{number}"),
            limits: &[1],
            wait_s: 4..12,
            lease_s: 2..5,
            hold_ms: 500..6_000,
            rest_ms: 10..500,
            expiry_percent: 50,
            urgent_percent: 0,
        };
        clients.spawn(|worker| ticket_holder::run(worker, client.clone(), habits.clone()));
        clients.spawn(|worker| claimant::run(worker, habits.clone()));
        clients.spawn(|worker| run_at_level1(worker, habits.clone()));
        watchers::start(clients, &client, &habits.key);
    }
    // No waiter follows these holders, so only the end of a grant can wake the watchers.
    let alone = Habits {
        key: format!("alone-{}", clients.next_seed() % 1000),
        limits: &[1],
        wait_s: 0..2,
        lease_s: 2..4,
        hold_ms: 500..2_000,
        rest_ms: 2_500..6_000,
        expiry_percent: 30,
        urgent_percent: 0,
    };
    watchers::start(clients, &client, &alone.key);
    clients.spawn(|worker| claimant::run(worker, alone));
    Ok(())
}

/// Short holds under long leases, so that a grant which no client received is noticed. The first
/// key has only official clients at level 2: what a raw client loses would excuse too much.
pub(crate) fn claims(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for number in 0..3 {
        let habits = Habits {
            key: format!("claimed-{number}"),
            limits: &[1],
            wait_s: 0..6,
            lease_s: if number == 0 { 20..21 } else { 2..6 },
            hold_ms: 0..if number == 0 { 30 } else { 300 },
            rest_ms: 1..100,
            expiry_percent: 0,
            urgent_percent: 0,
        };
        clients.spawn(|worker| ticket_holder::run(worker, client.clone(), habits.clone()));
        watchers::start(clients, &client, &habits.key);
        if number == 0 {
            clients.spawn(|worker| ticket_holder::run(worker, client.clone(), habits.clone()));
            continue;
        }
        for _ in 0..2 {
            clients.spawn(|worker| claimant::run(worker, habits.clone()));
        }
        clients.spawn(|worker| run_at_level1(worker, habits.clone()));
    }
    Ok(())
}

/// One key for readers and writers, and one for holders of permits who disagree on their number.
pub(crate) fn shared(clients: &mut Clients) -> Result<(), Error> {
    const READERS_AND_WRITERS: &[u16] = &[Terms::SHARED, Terms::SHARED, Terms::SHARED, 1];
    const PERMITS: &[u16] = &[2, 3, 3, 3, Terms::SHARED];
    let client = clients.setup.official_client()?;
    for (number, limits) in [READERS_AND_WRITERS, PERMITS].into_iter().enumerate() {
        let habits = Habits {
            key: format!("shared-{number}"),
            limits,
            wait_s: 0..7,
            lease_s: 2..5,
            hold_ms: 10..1_200,
            rest_ms: 1..400,
            expiry_percent: 5,
            urgent_percent: 0,
        };
        for _ in 0..2 {
            clients.spawn(|worker| ticket_holder::run(worker, client.clone(), habits.clone()));
        }
        for _ in 0..3 {
            clients.spawn(|worker| claimant::run(worker, habits.clone()));
        }
        watchers::start(clients, &client, &habits.key);
        let rare = Habits {
            rest_ms: 1_000..6_000,
            ..habits
        };
        clients.spawn(|worker| run_at_level1(worker, rare));
    }
    Ok(())
}

/// Long queues with urgent waiters, for an exclusive key and for a pool of permits. Urgency needs
/// level 4.
pub(crate) fn pools(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for (number, limits) in [&[1][..], &[2, 3, 3, 3, 4]].into_iter().enumerate() {
        let habits = Habits {
            key: format!("pool-{number}"),
            limits,
            wait_s: 0..9,
            lease_s: 2..5,
            hold_ms: 10..500,
            rest_ms: 1..400,
            expiry_percent: 3,
            urgent_percent: 30,
        };
        clients.spawn(|worker| ticket_holder::run(worker, client.clone(), habits.clone()));
        clients.spawn(|worker| http_caller::run(worker, habits.clone()));
        for _ in 0..3 {
            clients.spawn(|worker| claimant::run(worker, habits.clone()));
        }
    }
    Ok(())
}

/// HTTP callers that compete with other clients, for one exclusive key and one with two permits.
pub(crate) fn http(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for (number, limits) in [&[1], &[2]].into_iter().enumerate() {
        let habits = Habits {
            key: format!("http-{number}"),
            limits,
            wait_s: 0..7,
            lease_s: 2..4,
            hold_ms: 0..1_500,
            rest_ms: 10..400,
            expiry_percent: 30,
            urgent_percent: 0,
        };
        for _ in 0..2 {
            clients.spawn(|worker| http_caller::run(worker, habits.clone()));
        }
        clients.spawn(|worker| http_caller::watch(worker, habits.key.clone()));
        clients.spawn(|worker| ticket_holder::run(worker, client.clone(), habits.clone()));
        let rare = Habits {
            rest_ms: 500..3_000,
            ..habits
        };
        clients.spawn(|worker| run_at_level1(worker, rare));
    }
    Ok(())
}

/// Holders that have a key and a client each, so that no other call makes them dial. Their leases
/// end around the end of an outage.
pub(crate) fn holders(clients: &mut Clients) -> Result<(), Error> {
    let group = clients.next_seed() % 1000;
    let habits = |number| Habits {
        key: format!("kept-{group}-{number}"),
        limits: &[1],
        wait_s: 2..10,
        lease_s: 4..9,
        hold_ms: 5_000..60_000,
        rest_ms: 10..500,
        expiry_percent: 0,
        urgent_percent: 0,
    };
    for number in 0..TICKET_HOLDERS {
        let client = clients.setup.official_client()?;
        clients.spawn(|worker| ticket_holder::run(worker, client, habits(number)));
    }
    clients.spawn(|worker| http_holder::run(worker, habits(TICKET_HOLDERS)));
    witness::start(clients);
    Ok(())
}

/// Runs a raw client that sends no hello. It holds its key only briefly.
async fn run_at_level1(mut worker: Worker, habits: Habits) {
    let mut slot = None;
    while worker.goes_on() {
        if let Some(session) = worker.session(&mut slot).await {
            let wait_s = worker.random.u8(habits.wait_s.clone());
            let sent = session.send_acquire(&habits.key, wait_s, 2).await;
            if wait_s > 0 {
                session.prove_arrival(&habits.key, sent.op).await;
            }
            if let Some(token) = session.outcome(sent).await.token() {
                worker.pause_for(1..50).await;
                session.release(&habits.key, token).await;
            }
        }
        worker.pause_for(habits.rest_ms.clone()).await;
    }
}
