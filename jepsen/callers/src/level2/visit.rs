//! Clients that a fault brings along, on a key of their own: a crowd, or a host that vanishes.

use std::future::pending;
use std::time::Duration;

use checker::Error;
use checker::history::{EventKind, Name, Recorder};
use client::Client;
use tokio::sync::watch;
use tokio::time::sleep;

use super::habits::Habits;
use super::{http_caller, http_holder};
use crate::official;
use crate::witness;
use crate::worker::{ClientSetup, Clients, Worker};

/// The clients of the visit of fault `n` have numbers from `FIRST_CLIENT + n * CLIENTS_MAX`.
const FIRST_CLIENT: u32 = 1 << 30;
const CLIENTS_MAX: u32 = 1 << 16;

/// The lease of the holder in front of a crowd, in seconds, and the time for which it holds.
const HOLDER_LEASE_S: u8 = 3;
const HOLD: Duration = Duration::from_secs(8);

/// The wait of each request of a crowd, in seconds.
const CROWD_WAIT_S: u8 = 7;

/// The time that a visit's first clients have to take their places.
const HEAD_START: Duration = Duration::from_millis(500);

/// The clients on a host that vanishes, their wait and their lease in seconds.
const DOOMED: u32 = 6;
const DOOMED_TIMES: (u8, u8) = (60, 4);

/// The wait of the client behind them, in seconds: far more than they may keep it waiting.
const SURVIVOR_WAIT_S: u8 = 20;

/// The way in which the clients of a host that vanishes wait.
#[derive(Clone, Copy, Debug)]
pub enum Waiters {
    /// Each on a raw session at level 1.
    Level1,
    /// Each on a raw session, under a claim.
    Level2,
    /// Each at the HTTP API of a random node.
    Http,
    /// All on one official client.
    Official,
}

/// The clients of one fault.
#[derive(Clone)]
pub struct Visit {
    key: String,
    /// Its clients have greater numbers, those of a host that vanishes first.
    after: u32,
    seed: u64,
}

impl Visit {
    /// Makes the visit of the fault with this number.
    pub fn new(fault: u64, seed: u64) -> Self {
        Self {
            key: format!("visited-{fault}"),
            after: FIRST_CLIENT + fault as u32 * CLIENTS_MAX,
            seed,
        }
    }

    /// Has an HTTP caller hold the key while `size` others wait for it or watch it, at the node
    /// that leads. Those that are turned away come back. Returns how many requests were sent.
    pub async fn crowd(self, mut setup: ClientSetup, size: usize) -> u64 {
        // All stay at this node: a crowd may keep out the monitor, which then sees no leader.
        let leader = watch::Sender::new(setup.leader.borrow().clone());
        if let Some(node) = &*leader.borrow() {
            setup.nodes = vec![node.clone()];
        }
        setup.leader = leader.subscribe();
        let (stop, mut clients) = self.clients(setup, self.after);
        let habits = self.habits((CROWD_WAIT_S, HOLDER_LEASE_S));
        clients.spawn(|worker| http_holder::run(worker, habits));
        witness::start(&mut clients);
        sleep(HEAD_START).await;
        let requests = watch::Sender::new(0);
        for _ in 0..size {
            let (habits, requests) = (self.habits((CROWD_WAIT_S, 1)), requests.clone());
            clients.spawn(|worker| throng(worker, habits, requests));
        }
        sleep(HOLD).await;
        stop.send_replace(true);
        // Each request has a time limit.
        clients.finish(Duration::MAX).await;
        *requests.borrow()
    }

    /// Has the clients of a host that is to vanish queue for the key. The first one gets it. Runs
    /// until it is dropped, unless no official client can be made.
    pub async fn queue(self, setup: ClientSetup, waiters: Waiters) -> Result<(), Error> {
        let (_stop, mut clients) = self.clients(setup, self.after);
        let is_official = matches!(waiters, Waiters::Official);
        let client = is_official.then(|| clients.setup.official_client());
        let client = client.transpose()?;
        for _ in 0..DOOMED {
            let (habits, client) = (self.habits(DOOMED_TIMES), client.clone());
            clients.spawn(|worker| wait_once(worker, habits, waiters, client));
        }
        pending().await
    }

    /// Records that the clients of [`queue`](Self::queue) send nothing from now on.
    pub fn record_vanishing(&self, recorder: &Recorder) {
        let clients = self.after + 1..self.after + 1 + DOOMED;
        recorder.write(EventKind::Vanished { clients });
    }

    /// Has a live client wait behind those of [`queue`](Self::queue), until it gets an answer.
    pub async fn wait_behind(self, setup: ClientSetup) {
        let (stop, mut clients) = self.clients(setup, self.after + DOOMED);
        clients.spawn(|mut worker| async move {
            sleep(HEAD_START).await;
            if let Some(session) = worker.session(&mut None).await {
                let sent = session.send_acquire(&self.key, SURVIVOR_WAIT_S, 1).await;
                session.prove_arrival(&self.key, sent.op).await;
                if let Some(token) = session.outcome(sent).await.token() {
                    session.release(&self.key, token).await;
                }
            }
            stop.send_replace(true);
        });
        witness::start(&mut clients);
        clients.finish(Duration::MAX).await;
    }

    /// Returns an empty set of clients, and the sender that stops them.
    fn clients(&self, setup: ClientSetup, after: u32) -> (watch::Sender<bool>, Clients) {
        let (sender, stop) = watch::channel(false);
        let setup = ClientSetup { stop, ..setup };
        (sender, Clients::new(setup, self.seed, after))
    }

    fn habits(&self, (wait_s, lease_s): (u8, u8)) -> Habits {
        Habits {
            key: self.key.clone(),
            limits: &[1],
            wait_s: wait_s..wait_s + 1,
            lease_s: lease_s..lease_s + 1,
            hold_ms: 0..1,
            rest_ms: 1..2_000,
            expiry_percent: 0,
            urgent_percent: 0,
        }
    }
}

/// Runs one client of a crowd, which waits or watches.
async fn throng(mut worker: Worker, habits: Habits, requests: watch::Sender<u64>) {
    let key = Name::from(habits.key.as_str());
    let mut version = worker.random.bool().then(|| "0".to_owned());
    worker.pause_for(1..500).await;
    while worker.goes_on() {
        let is_sent = if let Some(version) = &mut version {
            http_caller::poll(&mut worker, &key, version)
                .await
                .is_some()
        } else {
            let mut draw = habits.draw(&mut worker);
            draw.terms.attempt = 1;
            let answer = http_caller::acquire(&mut worker, &key, draw).await;
            if let Some(Ok(held)) = &answer {
                http_caller::release(&mut worker, &key, draw, held).await;
            }
            answer.is_some()
        };
        requests.send_modify(|count| *count += u64::from(is_sent));
        worker.pause_for(habits.rest_ms.clone()).await;
    }
}

/// Sends one acquire, and keeps the grant.
async fn wait_once(mut worker: Worker, habits: Habits, waiters: Waiters, client: Option<Client>) {
    let (key, (wait_s, lease_s)) = (habits.key.as_str(), DOOMED_TIMES);
    let mut draw = habits.draw(&mut worker);
    if let Some(client) = client {
        // The label needs a level at which the client shows that it is alive.
        let request = client
            .lock(key, Duration::ZERO)
            .wait(Duration::from_secs(wait_s.into()))
            .lease(Duration::from_secs(lease_s.into()))
            .label(draw.terms.claim.to_string());
        let recorder = &worker.setup.connector.recorder;
        let call = official::acquire_call_with(key, DOOMED_TIMES, draw.terms);
        let op = recorder.invoke(worker.id, call);
        let result = request.await;
        recorder.finish(op, official::acquired(&result, || recorder.now()));
        return drop(result.map(client::Ticket::detach));
    }
    draw.terms.attempt = 1;
    if matches!(waiters, Waiters::Http) {
        http_caller::acquire(&mut worker, &key.into(), draw).await;
    } else if let Some(session) = worker.session(&mut None).await {
        if matches!(waiters, Waiters::Level1) {
            session.acquire(key, wait_s, lease_s).await;
        } else if session.negotiate().await {
            let sent = session.send_claim(key, DOOMED_TIMES, draw.terms).await;
            session.outcome(sent).await;
        }
    }
}
