//! Carries out the steps of clients that are plain data.
//!
//! A client that gets no answer goes on elsewhere soon, else a node that is stopped or cut off
//! would take its clients out of the run for as long as requests may wait. The request stays open
//! on its session all the same: an answer that comes late is in the history, and so is silence.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Ticket};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::worker::{Clients, Worker};
use crate::raw_client::Session;
use checker::Error;
use checker::history::{ClientKind, Outcome, Refusal, UnknownReason};
use workload::{Member, Request, Step};

/// How long after a wait, or after another node has come to lead, a client still waits for an
/// answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// Carries out requests.
enum Caller {
    /// With the product's client. It has the tickets of what the client holds, by their tokens.
    Official(Client, BTreeMap<u64, Ticket>),
    /// With a session that others may share.
    Raw(Arc<Mutex<Option<Session>>>),
}

/// Starts the clients of a workload.
pub(super) fn start(
    clients: &mut Clients,
    workload: impl FnOnce(u64) -> Vec<Member>,
) -> Result<(), Error> {
    let official_client = clients.setup.official_client()?;
    let mut sessions: BTreeMap<u32, Arc<Mutex<Option<Session>>>> = BTreeMap::new();
    for member in workload(clients.next_seed()) {
        let caller = match member.kind {
            ClientKind::Official => Caller::Official(official_client.clone(), BTreeMap::new()),
            ClientKind::Raw => {
                Caller::Raw(Arc::clone(sessions.entry(member.connection).or_default()))
            }
            ClientKind::Http => unreachable!("HTTP callers are not plain data"),
        };
        clients.spawn(|worker| run(worker, caller, member.client));
    }
    Ok(())
}

/// Carries out the steps of one client until it is to stop and rests.
async fn run(mut worker: Worker, mut caller: Caller, mut client: Box<dyn workload::Client>) {
    let mut outcomes = Vec::new();
    loop {
        match client.next(&outcomes) {
            Step::Ask(requests) => {
                outcomes = caller.ask(&mut worker, requests).await;
                continue;
            }
            Step::Hold(ms) => worker.pause(ms).await,
            Step::Rest(ms) => {
                worker.pause(ms).await;
                if !worker.goes_on() {
                    return;
                }
            }
        }
        outcomes.clear();
    }
}

impl Drop for Caller {
    /// A ticket that is dropped is released, which no call would show. Here its lease ends it.
    fn drop(&mut self) {
        if let Self::Official(_, tickets) = self {
            for ticket in std::mem::take(tickets).into_values() {
                ticket.detach();
            }
        }
    }
}

impl Caller {
    /// Sends requests, and returns their outcomes.
    async fn ask(&mut self, worker: &mut Worker, requests: Vec<Request>) -> Vec<Outcome> {
        match self {
            Self::Official(official_client, tickets) => {
                let mut outcomes = Vec::with_capacity(requests.len());
                for request in requests {
                    outcomes.push(ask_officially(worker, official_client, tickets, request).await);
                }
                outcomes
            }
            Self::Raw(shared) => {
                let session = worker.session(&mut *shared.lock().await).await.cloned();
                let Some(session) = session else {
                    return vec![Outcome::Fail(Refusal::Unsent); requests.len()];
                };
                ask_session(worker, &session.for_client(worker.id), requests).await
            }
        }
    }
}

async fn ask_officially(
    worker: &Worker,
    official_client: &Client,
    tickets: &mut BTreeMap<u64, Ticket>,
    request: Request,
) -> Outcome {
    match request {
        Request::Acquire {
            key,
            wait_s,
            lease_s,
        } => {
            let (outcome, ticket) = worker.acquire(official_client, &key, wait_s, lease_s).await;
            tickets.extend(ticket.map(|ticket| (ticket.token().get(), ticket)));
            outcome
        }
        Request::Release { token, .. } => match tickets.remove(&token) {
            Some(ticket) => worker.release(ticket).await,
            None => Outcome::Fail(Refusal::Unsent),
        },
    }
}

/// Sends requests at once, in their order, and returns their outcomes.
async fn ask_session(worker: &Worker, session: &Session, requests: Vec<Request>) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(requests.len());
    let wait_s = requests.iter().map(|request| match request {
        Request::Acquire { wait_s, .. } => *wait_s,
        Request::Release { .. } => 0,
    });
    let wait = Duration::from_secs(wait_s.max().unwrap_or(0).into());
    let answers = async {
        let mut sent = Vec::with_capacity(requests.len());
        for request in &requests {
            sent.push(match request {
                Request::Acquire {
                    key,
                    wait_s,
                    lease_s,
                } => session.send_acquire(key, *wait_s, *lease_s).await,
                Request::Release { key, token } => session.send_release(key, *token).await,
            });
        }
        for sent in sent {
            outcomes.push(session.outcome(sent).await);
        }
    };
    let is_in_vain = tokio::select! {
        () = answers => false,
        () = patience(worker, session, wait) => true,
    };
    if is_in_vain {
        session.leave();
        let unknown = Outcome::Info(UnknownReason::Silent);
        outcomes.resize(requests.len(), unknown);
    }
    outcomes
}

/// Returns when an answer on `session` is not worth waiting for any more.
async fn patience(worker: &Worker, session: &Session, wait: Duration) {
    let mut leader = worker.setup.leader.clone();
    let another_leads = async {
        let is_another = |leader: &Option<String>| {
            leader
                .as_ref()
                .is_some_and(|leader| *leader != session.node())
        };
        // Without a monitor the run is over.
        while leader.wait_for(is_another).await.is_ok() {
            sleep(PATIENCE).await;
            if is_another(&leader.borrow()) {
                return;
            }
        }
    };
    // It is over in either case.
    let _ = timeout(wait + PATIENCE, another_leads).await;
}
