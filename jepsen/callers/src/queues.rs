//! Queues whose order is known, and in which clients vanish: while they wait, and in the moment in
//! which they would be served.

use tokio::time::{Duration, sleep};

use super::worker::Clients;
use crate::raw_client::Session;
use checker::Error;

/// Keys, each with clients of its own.
const KEYS: u32 = 2;

/// Clients at a key that stay until they are served: one more than `MAX_WAITERS=2` lets in.
const WAITING_CLIENTS: u32 = 4;

/// The lease of a client that vanishes: far longer than others wait.
const VANISHING_LEASE_S: u8 = 20;

/// How long the client behind it waits, in seconds.
const NEXT_WAIT_S: u8 = 5;

pub(super) fn start(clients: &mut Clients) -> Result<(), Error> {
    for number in 0..KEYS {
        let key = format!("queue-{number}");
        for _ in 0..WAITING_CLIENTS {
            let key = key.clone();
            clients.spawn(|mut worker| async move {
                let mut slot: Option<Session> = None;
                while worker.goes_on() {
                    if let Some(session) = worker.session(&mut slot).await {
                        let wait = worker.random.u8(4..9);
                        let sent = session.send_acquire(&key, wait, 3).await;
                        session.prove_arrival(&key, sent.op).await;
                        if let Some(token) = session.outcome(sent).await.token() {
                            worker.pause_for(20..120).await;
                            session.release(&key, token).await;
                        }
                    }
                    worker.pause_for(10..200).await;
                }
            });
        }
        let key = format!("vanish-{number}");
        clients.spawn(|mut worker| async move {
            while worker.goes_on() {
                let (mut holder, mut waiter, mut next) = (None, None, None);
                let all = worker.session(&mut holder).await.is_some()
                    && worker.session(&mut waiter).await.is_some()
                    && worker.session(&mut next).await.is_some();
                if all && let (Some(holder), Some(waiter), Some(next)) = (&holder, waiter, &next) {
                    vanish(&mut worker.random, &key, holder, waiter, next).await;
                }
                worker.pause_for(20..100).await;
            }
        });
    }
    Ok(())
}

/// Has the waiter go away in about the moment in which the holder releases. The client behind it
/// must be served all the same.
async fn vanish(
    random: &mut fastrand::Rng,
    key: &str,
    holder: &Session,
    waiter: Session,
    next: &Session,
) {
    let Some(token) = holder.acquire(key, 5, 3).await.token() else {
        return;
    };
    let sent = waiter.send_acquire(key, 30, VANISHING_LEASE_S).await;
    waiter.prove_arrival(key, sent.op).await;
    sleep(Duration::from_millis(random.u64(5..40))).await;
    let sent_next = next.send_acquire(key, NEXT_WAIT_S, 3).await;
    let release = holder.send_release(key, token).await;
    sleep(Duration::from_micros(random.u64(0..3000))).await;
    waiter.vanish().await;
    drop(sent);
    holder.outcome(release).await;
    if let Some(token) = next.outcome(sent_next).await.token() {
        next.release(key, token).await;
    }
}
