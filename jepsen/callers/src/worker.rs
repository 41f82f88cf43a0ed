//! The clients of a run, and what they are made of.

use std::ops::Range;
use std::time::Duration;

use client::{Client, Ticket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::official;
use crate::raw_client::{Connector, Session};
use checker::Error;
use checker::history::Outcome;

/// How many of a hundred new raw sessions go to a random node, whichever leads.
const RANDOM_NODE_PERCENT: u8 = 8;

/// Everything that a client is made of.
#[derive(Clone)]
pub struct ClientSetup {
    /// Opens their connections.
    pub connector: Connector,
    /// Client addresses of all nodes.
    pub nodes: Vec<String>,
    /// The address of the node that leads, as the monitor sees it.
    pub leader: watch::Receiver<Option<String>>,
    /// Becomes true when clients are to stop.
    pub stop: watch::Receiver<bool>,
}

impl ClientSetup {
    /// Makes a new official client.
    pub fn official_client(&self) -> Result<Client, Error> {
        self.connector.dialer.official_client(&self.nodes)
    }
}

/// All clients of a run.
pub struct Clients {
    /// The network and the history.
    pub setup: ClientSetup,
    random: fastrand::Rng,
    first_id: u32,
    next_id: u32,
    tasks: JoinSet<()>,
}

impl Clients {
    /// Makes an empty set. Its clients get the numbers above `after`.
    pub fn new(setup: ClientSetup, seed: u64, after: u32) -> Self {
        Self {
            setup,
            random: fastrand::Rng::with_seed(seed),
            first_id: after + 1,
            next_id: after + 1,
            tasks: JoinSet::new(),
        }
    }

    /// Returns the seed of the next workload.
    pub fn next_seed(&mut self) -> u64 {
        self.random.u64(..)
    }

    /// Returns the numbers of the clients that were started.
    pub(crate) fn numbers(&self) -> Range<u32> {
        self.first_id..self.next_id
    }

    /// Starts one client, which does `work`.
    pub fn spawn<W, F>(&mut self, work: W)
    where
        W: FnOnce(Worker) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        let worker = Worker {
            id: self.next_id,
            random: fastrand::Rng::with_seed(self.random.u64(..)),
            setup: self.setup.clone(),
        };
        self.next_id += 1;
        self.tasks.spawn(work(worker));
    }

    /// Waits until all have come to their end. Returns false when one has failed or is stuck.
    pub async fn finish(&mut self, time: Duration) -> bool {
        let all = async {
            let mut is_well = true;
            while let Some(ended) = self.tasks.join_next().await {
                is_well &= ended.is_ok();
            }
            is_well
        };
        timeout(time, all).await.unwrap_or(false)
    }
}

/// One client.
pub struct Worker {
    /// Its number in the history.
    pub id: u32,
    /// The source of its choices.
    pub random: fastrand::Rng,
    /// The network and the history.
    pub setup: ClientSetup,
}

impl Worker {
    /// Returns the same client, for another task.
    pub(crate) fn fork(&mut self) -> Self {
        Self {
            id: self.id,
            random: self.random.fork(),
            setup: self.setup.clone(),
        }
    }

    /// Returns false once it is to stop.
    pub fn goes_on(&self) -> bool {
        !*self.setup.stop.borrow()
    }

    /// Waits for some time of the range, in milliseconds; less if it is to stop.
    pub async fn pause_for(&mut self, ms: Range<u64>) {
        let ms = self.random.u64(ms);
        self.pause(ms).await;
    }

    /// Waits for so many milliseconds; less if it is to stop.
    pub async fn pause(&self, ms: u64) {
        if ms == 0 {
            return;
        }
        let time = Duration::from_millis(ms);
        let mut stop = self.setup.stop.clone();
        // It is over in either case.
        let _ = timeout(time, stop.wait_for(|stop| *stop)).await;
    }

    /// Acquires with the official client. Returns the outcome, and the ticket of a grant.
    pub async fn acquire(
        &self,
        official_client: &Client,
        key: &str,
        wait_s: u8,
        lease_s: u8,
    ) -> (Outcome, Option<Ticket>) {
        let recorder = &self.setup.connector.recorder;
        official::acquire(recorder, self.id, official_client, key, (wait_s, lease_s)).await
    }

    /// Releases a ticket of the official client.
    pub async fn release(&self, ticket: Ticket) -> Outcome {
        official::release(&self.setup.connector.recorder, self.id, ticket).await
    }

    /// Returns a session like [`session`](Self::session) whose hello was answered.
    pub(crate) async fn negotiated_session(
        &mut self,
        slot: &mut Option<Session>,
    ) -> Option<Session> {
        let session = self.session(slot).await?.clone();
        session.negotiate().await.then_some(session)
    }

    /// Returns true in so many cases of a hundred.
    pub(crate) fn chance(&mut self, percent: u8) -> bool {
        self.random.u8(..100) < percent
    }

    /// Returns a session of the raw client: the one in `slot`, if it can still be used, or a new
    /// one to the node that seems to lead. A client that is to stop opens none.
    pub async fn session<'s>(&mut self, slot: &'s mut Option<Session>) -> Option<&'s Session> {
        let mut named = None;
        if let Some(session) = slot {
            // What a node says of itself is no reason to come back to it.
            let leader = session.leader();
            named = leader.filter(|leader| *leader != session.node());
            if session.is_over() || named.is_some() {
                *slot = None;
            }
        }
        if slot.is_none() && self.goes_on() {
            let seen = self.setup.leader.borrow().clone();
            let node = named
                .filter(|_| self.random.bool())
                .or(seen)
                .filter(|_| self.random.u8(0..100) >= RANDOM_NODE_PERCENT)
                .or_else(|| self.random.choice(&self.setup.nodes).cloned())?;
            *slot = self.setup.connector.open(self.id, &node).await.ok();
        }
        if slot.is_none() {
            self.pause_for(50..300).await;
        }
        slot.as_ref()
    }
}
