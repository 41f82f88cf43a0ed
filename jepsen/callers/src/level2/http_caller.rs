//! Callers of the HTTP API. Each request goes to a random node, so most are relayed to the leader.
//! A caller retries an unknown outcome with a higher attempt, and sometimes sends a request twice,
//! as a proxy would.

use checker::history::{
    Answer, Call, ClientKind, EventKind, MS, Name, Outcome, Sighting, UnknownReason,
};
use serde_json::{Value, json};

use super::habits::{Draw, Habits};
use super::http_request::HttpConnection;
use super::watchers::{KEPT_NS_MIN, WAIT_S};
use crate::raw_client::{claim_bytes, claim_in_label};
use crate::worker::Worker;

/// The maximum number of attempts of one call.
const ATTEMPTS_MAX: u8 = 3;

const UNEXPECTED: Outcome = Outcome::Info(UnknownReason::Unexpected);

#[derive(Clone)]
pub(super) struct Held {
    token: u64,
    handle: Value,
    /// Until when the last response promised the lock.
    pub(super) valid_until: u64,
}

pub(super) async fn run(mut worker: Worker, habits: Habits) {
    let key = Name::from(habits.key.as_str());
    while worker.goes_on() {
        let mut draw = habits.draw(&mut worker);
        while draw.terms.attempt < ATTEMPTS_MAX {
            draw.terms.attempt += 1;
            match acquire(&mut worker, &key, draw).await {
                Some(Ok(held)) => hold(&mut worker, &habits, draw, held).await,
                Some(Err(Outcome::Info(_))) | None => continue,
                Some(Err(_)) => {}
            }
            break;
        }
        worker.pause_for(habits.rest_ms.clone()).await;
    }
}

async fn hold(worker: &mut Worker, habits: &Habits, draw: Draw, held: Held) {
    let key = Name::from(habits.key.as_str());
    if worker.chance(20) {
        acquire(worker, &key, Draw { wait_s: 0, ..draw }).await;
    }
    for _ in 0..worker.random.u8(..3) {
        worker.pause_for(habits.hold_ms.clone()).await;
        if let Some(node) = worker.random.choice(&worker.setup.nodes) {
            renew(worker, node, &key, draw, &held).await;
        }
    }
    if !worker.chance(habits.expiry_percent) {
        release(worker, &key, draw, &held).await;
    }
}

/// Connects to a random node, and returns its client address too.
async fn connect(worker: &mut Worker) -> Option<(HttpConnection, Name)> {
    let node = worker.random.choice(&worker.setup.nodes)?;
    let connection = HttpConnection::open(&*worker.setup.connector.dialer, node).await;
    Some((connection.ok()?, node.as_str().into()))
}

/// Records a call and sends its request. `answer` reads a success; it gets the time until which the
/// response's `lease_ms` promises the lock. Returns the body of a success, or the outcome.
async fn post(
    worker: &Worker,
    connection: HttpConnection,
    call: Call,
    body: Value,
    answer: impl FnOnce(&Value, Option<u64>) -> Option<Answer>,
) -> Result<Value, Outcome> {
    let (request, wait_s, is_release) = match call {
        Call::Acquire { wait_s, .. } => ("POST /v1/acquire", wait_s, false),
        Call::Renew { .. } => ("POST /v1/renew", 0, false),
        _ => ("POST /v1/release", 0, true),
    };
    let recorder = &worker.setup.connector.recorder;
    let op = recorder.invoke(worker.id, call);
    let sent = recorder.now();
    let response = connection.send(request, &body.to_string(), wait_s).await;
    let outcome = match &response {
        Ok(body) => {
            let valid_until = body["lease_ms"].as_u64().map(|ms| sent + ms * MS);
            answer(body, valid_until).map_or(UNEXPECTED, Outcome::Ok)
        }
        // The node retries a release, so an earlier try of this call may have ended the grant.
        Err(Outcome::Ok(Answer::NotCurrent)) if is_release => Outcome::Info(UnknownReason::Refused),
        Err(outcome) => *outcome,
    };
    recorder.finish(op, outcome);
    response
}

/// Returns `None` if no node was reached.
pub(super) async fn acquire(
    worker: &mut Worker,
    key: &Name,
    draw: Draw,
) -> Option<Result<Held, Outcome>> {
    let Draw {
        wait_s,
        lease_s,
        terms,
    } = draw;
    let (connection, node) = connect(worker).await?;
    let call = Call::Acquire {
        key: key.clone(),
        wait_s,
        lease_s,
        by: ClientKind::Http,
        node,
        session: 0,
        terms,
    };
    let mut body = json!({
        "key": key.as_str(),
        "wait": wait_s,
        "lease": lease_s,
        "limit": terms.limit,
        "label": terms.claim.to_string(),
        "claim": format!("{:032x}", u128::from_be_bytes(claim_bytes(terms.claim))),
        "attempt": terms.attempt,
    });
    if terms.urgent {
        body["urgent"] = true.into();
    }
    let mut promised = 0;
    let granted = |body: &Value, valid_until: Option<u64>| {
        promised = valid_until?;
        let token = token(body)?;
        let slot = body["slot"].as_u64().map(|slot| slot as u16);
        worker.setup.connector.recorder.slot(key, token, slot);
        Some(Answer::Granted { token, valid_until })
    };
    let response = post(worker, connection, call, body, granted).await;
    Some(response.and_then(|body| {
        let (token, handle) = (token(&body).ok_or(UNEXPECTED)?, body["handle"].clone());
        Ok(Held {
            token,
            handle,
            valid_until: promised,
        })
    }))
}

/// Renews at `node`. Returns `None` if that was not reached.
pub(super) async fn renew(
    worker: &Worker,
    node: &str,
    key: &Name,
    draw: Draw,
    held: &Held,
) -> Option<Outcome> {
    let connection = HttpConnection::open(&*worker.setup.connector.dialer, node).await;
    let call = renew_call(key, draw, held, node.into(), false);
    let body = json!({ "handle": held.handle, "lease": draw.lease_s });
    let mut answer = None;
    let renewed = |_: &Value, until: Option<u64>| {
        answer = until.map(|valid_until| Answer::Renewed { valid_until });
        answer
    };
    let response = post(worker, connection.ok()?, call, body, renewed).await;
    response.err().or(answer.map(Outcome::Ok))
}

pub(super) fn renew_call(key: &Name, draw: Draw, held: &Held, node: Name, automatic: bool) -> Call {
    Call::Renew {
        key: key.clone(),
        token: held.token,
        lease_s: draw.lease_s,
        claim: draw.terms.claim,
        by: ClientKind::Http,
        automatic,
        node,
    }
}

/// A release names the claim and the token, like a withdrawal of one grant.
pub(super) async fn release(worker: &mut Worker, key: &Name, draw: Draw, held: &Held) {
    let Some((connection, node)) = connect(worker).await else {
        return;
    };
    let call = Call::Withdraw {
        key: key.clone(),
        claim: draw.terms.claim,
        token: held.token,
        by: ClientKind::Http,
        node,
    };
    let body = json!({ "handle": held.handle });
    // The outcome is in the history.
    let _ = post(worker, connection, call, body, |_, _| {
        Some(Answer::Released)
    })
    .await;
}

/// Follows the holders of a key with long polls, and records them as the other watchers do.
pub(super) async fn watch(mut worker: Worker, key: String) {
    let (mut version, mut known) = ("0".to_owned(), None);
    while worker.goes_on() {
        if let Some((connection, node)) = connect(&mut worker).await {
            let recorder = &worker.setup.connector.recorder;
            let since = recorder.now();
            let request = poll_request(&key, &version);
            let response = connection.send(&request, "", WAIT_S).await;
            let record = |holders| {
                let (key, node) = (key.as_str().into(), node.clone());
                recorder.write(EventKind::Saw(Sighting {
                    key,
                    node,
                    since,
                    holders,
                }));
            };
            if let Some(kept) = known
                .clone()
                .filter(|_| recorder.now() - since >= KEPT_NS_MIN)
            {
                record(kept);
            }
            if let Ok(body) = response {
                let state = holders(&body).zip(body["version"].as_str());
                let (listed, newest) = state.expect("a success has holders and a version");
                record(listed.clone());
                (version, known) = (newest.to_owned(), Some(listed));
            }
        }
        worker.pause_for(1..300).await;
    }
}

/// Waits for the holders of a key to differ from `version`, updates that, and records nothing.
/// Returns `None` if no node was reached.
pub(super) async fn poll(worker: &mut Worker, key: &Name, version: &mut String) -> Option<()> {
    let (connection, _) = connect(worker).await?;
    let request = poll_request(key, version);
    if let Ok(body) = connection.send(&request, "", WAIT_S).await {
        body["version"].as_str()?.clone_into(version);
    }
    Some(())
}

fn poll_request(key: &str, version: &str) -> String {
    format!("GET /v1/holders?key={key}&after={version}&wait={WAIT_S}")
}

fn holders(body: &Value) -> Option<Vec<(u64, u32)>> {
    let holder = |holder: &Value| Some((token(holder)?, claim_in_label(holder["label"].as_str()?)));
    body["holders"].as_array()?.iter().map(holder).collect()
}

fn token(object: &Value) -> Option<u64> {
    object["token"].as_str()?.parse().ok()
}
