//! The clients of a run: real ones of the product, which do the work of [`workload`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use checker::history::{
    Answer, Call, ClientKind, LAST_CLIENT, Name, Outcome, Recorder, Refusal, UnknownReason,
};
use client::{Client, ReleaseOutcome, Ticket};
use fastrand::Rng;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use workload::{Member, Request, Step};

use crate::network::Network;

/// Most clients of one workload. More would only take time.
const MEMBERS_MAX: usize = 12;

/// The wait of the last client, in seconds: longer than any lease, with an election.
const LAST_WAIT_S: u8 = 60;

/// The lease of the last client, in seconds.
const LAST_LEASE_S: u8 = 5;

/// How often it asks for a key, if it does not learn what became of its call.
const LAST_TRIES_MAX: u32 = 5;

/// Everything that a client is made of.
#[derive(Clone)]
pub(crate) struct ClientSetup {
    pub(crate) network: Network,
    /// The client addresses of all nodes.
    pub(crate) nodes: Vec<String>,
    pub(crate) recorder: Arc<Recorder>,
    /// Becomes true when clients are to stop.
    pub(crate) stop: watch::Receiver<bool>,
}

impl ClientSetup {
    fn broker(&self) -> Client {
        let builder = Client::builder().addresses(&self.nodes);
        let built = builder.build_simulated(Arc::new(self.network.clone()));
        built.expect("the addresses are valid, and a runtime runs")
    }
}

/// Draws a workload.
pub(crate) fn draw_members(random: &mut Rng) -> Vec<Member> {
    let workloads = [
        workload::mutex,
        workload::uncontended,
        workload::expiry,
        workload::try_lock,
        workload::stale_tokens,
        workload::crowd,
    ];
    let workload = workloads[random.usize(0..workloads.len())];
    let mut members = workload(random.u64(..));
    members.truncate(MEMBERS_MAX);
    members
}

/// Runs clients until all of them have come to their end. They are numbered from `first` on.
pub(crate) async fn run(setup: ClientSetup, members: Vec<Member>, first: u32) {
    let mut brokers: BTreeMap<u32, Client> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    for (id, member) in (first..).zip(members) {
        // Those of the official kind share their connections.
        let connection = match member.kind {
            ClientKind::Official => u32::MAX,
            ClientKind::Raw => member.connection,
        };
        let broker = brokers.entry(connection).or_insert_with(|| setup.broker());
        let caller = Caller {
            id,
            broker: broker.clone(),
            recorder: Arc::clone(&setup.recorder),
            tickets: BTreeMap::new(),
        };
        tasks.spawn(work(caller, member.client, setup.stop.clone()));
    }
    while tasks.join_next().await.is_some() {}
}

/// Carries out the steps of one client until it is to stop and rests.
async fn work(
    mut caller: Caller,
    mut client: Box<dyn workload::Client>,
    mut stop: watch::Receiver<bool>,
) {
    let mut outcomes = Vec::new();
    loop {
        let (ms, rests) = match client.next(&outcomes) {
            Step::Ask(requests) => {
                outcomes = caller.ask(requests).await;
                continue;
            }
            Step::Hold(ms) => (ms, false),
            Step::Rest(ms) => (ms, true),
        };
        outcomes.clear();
        // It is over in either case.
        let time = Duration::from_millis(ms);
        let _ = timeout(time, stop.wait_for(|stop| *stop)).await;
        if rests && *stop.borrow() {
            return;
        }
    }
}

/// Takes every key that was ever asked for, as the last client of the run.
pub(crate) async fn acquire_every_key(setup: ClientSetup) {
    let broker = setup.broker();
    let keys = setup.recorder.keys().into_iter().map(|key| {
        let mut caller = Caller {
            id: LAST_CLIENT,
            broker: broker.clone(),
            recorder: Arc::clone(&setup.recorder),
            tickets: BTreeMap::new(),
        };
        async move {
            for _ in 0..LAST_TRIES_MAX {
                let outcome = caller.acquire(&key, LAST_WAIT_S, LAST_LEASE_S).await;
                if let Some(token) = outcome.token() {
                    caller.release(&key, token).await;
                }
                if !matches!(outcome, Outcome::Info(_)) {
                    return;
                }
            }
        }
    });
    join_all(keys).await;
}

/// Makes the calls of one client and records them.
struct Caller {
    id: u32,
    broker: Client,
    recorder: Arc<Recorder>,
    /// The grants that the client has, by token.
    tickets: BTreeMap<u64, Ticket>,
}

impl Drop for Caller {
    /// A ticket that is dropped is released, which no call would show. Here its lease ends it.
    fn drop(&mut self) {
        for ticket in std::mem::take(&mut self.tickets).into_values() {
            ticket.detach();
        }
    }
}

impl Caller {
    /// Carries out requests, and returns their outcomes in order.
    async fn ask(&mut self, requests: Vec<Request>) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(requests.len());
        for request in requests {
            outcomes.push(match request {
                Request::Acquire {
                    key,
                    wait_s,
                    lease_s,
                } => self.acquire(&key, wait_s, lease_s).await,
                Request::Release { key, token } => self.release(&key, token).await,
            });
        }
        outcomes
    }

    async fn acquire(&mut self, key: &Name, wait_s: u8, lease_s: u8) -> Outcome {
        let call = Call::Acquire {
            key: key.clone(),
            wait_s,
            lease_s,
            by: ClientKind::Official,
            node: Name::default(),
            session: 0,
        };
        let op = self.recorder.invoke(self.id, call);
        let acquire = self.broker.lock(&**key, Duration::ZERO);
        let acquired = acquire
            .wait(Duration::from_secs(wait_s.into()))
            .lease(Duration::from_secs(lease_s.into()))
            .await;
        let outcome = match &acquired {
            Ok(ticket) => {
                let now = self.recorder.now();
                let remaining = u64::try_from(ticket.remaining().as_nanos()).unwrap_or(0);
                Outcome::Ok(Answer::Granted {
                    token: ticket.token().get(),
                    valid_until: Some(now + remaining),
                })
            }
            Err(client::Error::Timeout) => Outcome::Fail(Refusal::TimedOut),
            Err(client::Error::Busy) => Outcome::Fail(Refusal::Busy),
            Err(client::Error::NotConnected | client::Error::NoLeader) => {
                Outcome::Fail(Refusal::Unserved)
            }
            Err(client::Error::ClientCapacity) => Outcome::Fail(Refusal::Unsent),
            Err(client::Error::InsufficientLease { .. }) => Outcome::Info(UnknownReason::GivenBack),
            Err(_) => Outcome::Info(UnknownReason::Indeterminate),
        };
        self.recorder.finish(op, outcome);
        tracing::info!(
            client = self.id,
            op,
            key = key.as_str(),
            ?outcome,
            "acquire"
        );
        self.tickets
            .extend(acquired.ok().map(|ticket| (ticket.token().get(), ticket)));
        outcome
    }

    async fn release(&mut self, key: &Name, token: u64) -> Outcome {
        let call = Call::Release {
            key: key.clone(),
            token,
            by: ClientKind::Official,
        };
        let op = self.recorder.invoke(self.id, call);
        let released = match self.tickets.remove(&token) {
            Some(ticket) => ticket.release().await,
            None => self.broker.release(&**key, client::Token::new(token)).await,
        };
        let outcome = match released {
            Ok(ReleaseOutcome::Released) => Outcome::Ok(Answer::Released),
            Ok(ReleaseOutcome::NotCurrent) => Outcome::Ok(Answer::NotCurrent),
            // The grant is over, and perhaps it was this release that ended it.
            Ok(ReleaseOutcome::Over) | Err(_) => Outcome::Info(UnknownReason::Indeterminate),
        };
        self.recorder.finish(op, outcome);
        tracing::info!(
            client = self.id,
            op,
            key = key.as_str(),
            token,
            ?outcome,
            "release"
        );
        outcome
    }
}
