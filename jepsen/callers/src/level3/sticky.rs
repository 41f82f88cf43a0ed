//! Callers of sticky locks, beside ordinary lockers on the same keys.
//!
//! Most calls use one of a few names that all processes share, and release with the token. The
//! others use a name once, and release without it: such a release can end any later grant of its
//! name, which no checker could then judge.

use std::time::Duration;

use checker::Error;
use checker::history::{EventKind, StickyEvent, StickyStep};
use client::{Client, FOREVER, StickyGrant};
use tokio::time::{sleep, timeout};

use crate::official;
use crate::worker::{Clients, Worker};

const SHARED_NAMES: [&str; 3] = ["ann", "bob", "cy"];

/// The last one is only for shared names, which another caller releases if this one is killed.
const LEASES: [Duration; 4] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(6),
    FOREVER,
];

const WAIT: Duration = Duration::from_secs(2);

/// About the time of an acquire that need not wait, in milliseconds.
const ACQUIRE_MS: u64 = 50;

pub(crate) fn start(clients: &mut Clients) -> Result<(), Error> {
    let client = clients.setup.official_client()?;
    for limit in 1..=3 {
        let (client, key) = (client.clone(), format!("sticky-{limit}"));
        let lock = Lock { client, key, limit };
        for _ in 0..2 {
            clients.spawn(|worker| lock.clone().run_sticky(worker));
        }
        clients.spawn(|worker| lock.run_ordinary(worker));
    }
    Ok(())
}

/// A key and its number of permits.
#[derive(Clone)]
struct Lock {
    client: Client,
    key: String,
    limit: u16,
}

impl Lock {
    async fn run_sticky(self, mut worker: Worker) {
        while worker.goes_on() {
            let is_shared = worker.chance(75);
            let holder = match is_shared {
                true => SHARED_NAMES[worker.random.usize(..SHARED_NAMES.len())].to_owned(),
                false => format!("own-{}", worker.random.u64(..)),
            };
            let lease = LEASES[worker
                .random
                .usize(..LEASES.len() - usize::from(!is_shared))];
            if let Some(grant) = self.race(&mut worker, &holder, lease).await {
                for _ in 0..worker.random.u8(1..=2) {
                    worker.pause_for(1..300).await;
                    match worker.chance(30) {
                        true => drop(self.acquire(&worker, &holder, lease).await),
                        false => self.renew(&worker, &holder, lease).await,
                    }
                }
                if worker.chance(90) {
                    let token = is_shared.then_some(grant.token);
                    let step = StickyStep::Releasing {
                        token: token.map(|token| token.get()),
                    };
                    self.note(&worker, &holder, step);
                    // If it fails, the lease or the next caller with this name ends the grant.
                    let _ = self.client.release_sticky(&*self.key, &holder, token).await;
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
        holder: &str,
        lease: Duration,
    ) -> Option<StickyGrant> {
        let (delay, patience) = match worker.random.bool() {
            true => (Duration::ZERO, Duration::MAX),
            false => {
                let delay = Duration::from_millis(worker.random.u64(..ACQUIRE_MS));
                (delay, delay + Duration::from_millis(1))
            }
        };
        let worker = &*worker;
        let (first, second) = tokio::join!(
            timeout(patience, self.acquire(worker, holder, lease)),
            async {
                sleep(delay).await;
                self.acquire(worker, holder, lease).await
            }
        );
        second.or(first.ok().flatten())
    }

    async fn acquire(&self, worker: &Worker, holder: &str, lease: Duration) -> Option<StickyGrant> {
        let recorder = &worker.setup.connector.recorder;
        recorder.write(EventKind::Unlisted);
        let called = recorder.now();
        let request = self.client.acquire_sticky(&*self.key, holder, lease);
        let grant = request.permits(self.limit.into()).wait(WAIT).await.ok()?;
        self.note(worker, holder, self.held(grant, called, lease));
        Some(grant)
    }

    async fn renew(&self, worker: &Worker, holder: &str, lease: Duration) {
        let called = worker.setup.connector.recorder.now();
        match self
            .client
            .renew_sticky(&*self.key, holder, Some(lease))
            .await
        {
            Ok(grant) => self.note(worker, holder, self.held(grant, called, lease)),
            Err(client::Error::LockLost) => self.note(worker, holder, StickyStep::Lost { called }),
            Err(_) => {}
        }
    }

    /// The lock must last for the lease that was asked for, and for the time that was reported.
    fn held(&self, grant: StickyGrant, called: u64, lease: Duration) -> StickyStep {
        let promised = grant.remaining.unwrap_or(FOREVER).max(lease);
        StickyStep::Held {
            token: grant.token.get(),
            until: called.saturating_add(promised.as_nanos().try_into().unwrap_or(u64::MAX)),
            limit: self.limit,
        }
    }

    async fn run_ordinary(self, mut worker: Worker) {
        while worker.goes_on() {
            let recorder = &worker.setup.connector.recorder;
            recorder.write(EventKind::Unlisted);
            let request = self
                .client
                .lock(&*self.key, Duration::ZERO)
                .lease(LEASES[1]);
            if let Ok(ticket) = request.permits(self.limit.into()).wait(WAIT).await {
                let (token, limit) = (ticket.token().get(), self.limit);
                let until = official::valid_until(&ticket, recorder.now()).unwrap_or(0);
                self.note(
                    &worker,
                    "",
                    StickyStep::Held {
                        token,
                        until,
                        limit,
                    },
                );
                worker.pause_for(1..100).await;
                self.note(&worker, "", StickyStep::Releasing { token: Some(token) });
                official::give_back(ticket).await;
            }
            worker.pause_for(1..1_000).await;
        }
    }

    fn note(&self, worker: &Worker, holder: &str, step: StickyStep) {
        let (key, holder) = (self.key.as_str().into(), holder.into());
        let event = EventKind::Sticky(StickyEvent { key, holder, step });
        worker.setup.connector.recorder.write(event);
    }
}
