//! Calls by name, with the official client or over HTTP. Each records what its caller was told.

use std::time::Duration;

use checker::history::{Answer, EventKind, MS, Outcome, Refusal, StickyEvent, StickyStep};
use client::{Client, FOREVER, StickyGrant};
use serde_json::{Value, json};
use wire::Token;

use crate::level2::HttpConnection;
use crate::worker::Worker;

/// How long an acquire waits for its key.
pub(super) const WAIT_SECONDS: u8 = 2;

/// The way by which calls reach the cluster.
#[derive(Clone, Copy)]
pub(super) enum Route<'a> {
    Official(&'a Client),
    /// The HTTP API of the node with this client address.
    Http(&'a str),
}

/// A name on a key.
#[derive(Clone, Copy)]
pub(super) struct NamedCaller<'a> {
    pub(super) route: Route<'a>,
    pub(super) key: &'a str,
    pub(super) holder: &'a str,
}

/// The outcome of an acquire or a renewal.
enum Told {
    /// `remaining_ns` counts from the call or later.
    Held {
        token: u64,
        remaining_ns: u64,
        slot: Option<u16>,
    },
    Lost,
    HeldByName,
    /// A timeout, an outage or anything else that says nothing about the name's grant.
    Nothing,
}

impl NamedCaller<'_> {
    /// Returns the token, if the name holds the key.
    pub(super) async fn acquire(self, worker: &Worker, limit: u16, lease: Duration) -> Option<u64> {
        let recorder = &worker.setup.connector.recorder;
        recorder.write(EventKind::Unlisted);
        let called = recorder.now();
        let told = match self.route {
            Route::Official(client) => {
                let request = client.acquire_sticky(self.key, self.holder, lease);
                let wait = Duration::from_secs(WAIT_SECONDS.into());
                Told::by_client(request.permits(limit.into()).wait(wait).await)
            }
            Route::Http(node) => {
                let body =
                    json!({"lease": http_lease(lease), "limit": limit, "wait": WAIT_SECONDS});
                Told::by_http(self.post(worker, node, "POST /v1/acquire", body).await)
            }
        };
        self.note_told(worker, told, called, Some(limit), lease)
    }

    pub(super) async fn renew(self, worker: &Worker, lease: Duration) {
        let called = worker.setup.connector.recorder.now();
        let told = match self.route {
            Route::Official(client) => {
                let renewed = client.renew_sticky(self.key, self.holder, Some(lease));
                Told::by_client(renewed.await)
            }
            Route::Http(node) => {
                let body = json!({"lease": http_lease(lease)});
                Told::by_http(self.post(worker, node, "POST /v1/renew", body).await)
            }
        };
        self.note_told(worker, told, called, None, lease);
    }

    /// Returns true if the release has an answer.
    pub(super) async fn release(self, worker: &Worker, token: Option<u64>) -> bool {
        self.note(worker, StickyStep::Releasing { token });
        let is_answered = match self.route {
            Route::Official(client) => {
                let released = client.release_sticky(self.key, self.holder, token.map(Token::new));
                released.await.is_ok()
            }
            Route::Http(node) => {
                let body = token.map_or(json!({}), |token| json!({"token": token.to_string()}));
                let response = self.post(worker, node, "POST /v1/release", body).await;
                matches!(response, Ok(_) | Err(Outcome::Ok(Answer::NotCurrent)))
            }
        };
        if is_answered {
            self.note(worker, StickyStep::Released { token });
        }
        is_answered
    }

    async fn post(
        self,
        worker: &Worker,
        node: &str,
        request: &str,
        mut body: Value,
    ) -> Result<Value, Outcome> {
        (body["key"], body["holder"]) = (self.key.into(), self.holder.into());
        let connection = HttpConnection::open(&*worker.setup.connector.dialer, node).await;
        let connection = connection.map_err(|_| Outcome::Fail(Refusal::Unsent))?;
        connection
            .send(request, &body.to_string(), WAIT_SECONDS)
            .await
    }

    /// Records an outcome, and returns its token. A renewal has no `limit`.
    fn note_told(
        self,
        worker: &Worker,
        told: Told,
        called: u64,
        limit: Option<u16>,
        lease: Duration,
    ) -> Option<u64> {
        match (told, limit) {
            (
                Told::Held {
                    token,
                    remaining_ns,
                    slot,
                },
                _,
            ) => {
                // The lock must last for the lease that was asked for, and for the reported time.
                let until = called.saturating_add(remaining_ns.max(nanoseconds(lease)));
                let held = StickyStep::Held {
                    called,
                    token,
                    until,
                    limit,
                };
                self.note(worker, held);
                worker.setup.connector.recorder.slot(self.key, token, slot);
                return Some(token);
            }
            (Told::Lost, None) => self.note(worker, StickyStep::Lost { called }),
            (Told::HeldByName, Some(limit)) => {
                self.note(worker, StickyStep::Refused { called, limit });
            }
            _ => {}
        }
        None
    }

    pub(super) fn note(self, worker: &Worker, step: StickyStep) {
        let (key, holder) = (self.key.into(), self.holder.into());
        let event = EventKind::Sticky(StickyEvent { key, holder, step });
        worker.setup.connector.recorder.write(event);
    }
}

impl Told {
    fn by_client(result: Result<StickyGrant, client::Error>) -> Self {
        match result {
            Ok(grant) => Self::Held {
                token: grant.token.get(),
                slot: grant.slot,
                remaining_ns: nanoseconds(grant.remaining.unwrap_or(FOREVER)),
            },
            Err(client::Error::LockLost) => Self::Lost,
            Err(client::Error::HeldByName) => Self::HeldByName,
            Err(_) => Self::Nothing,
        }
    }

    fn by_http(response: Result<Value, Outcome>) -> Self {
        match response {
            Ok(body) => {
                let token = body["token"].as_str().and_then(|token| token.parse().ok());
                Self::Held {
                    token: token.expect("a grant has a token"),
                    slot: body["slot"].as_u64().map(|slot| slot as u16),
                    remaining_ns: body["lease_ms"].as_u64().map_or(u64::MAX, |ms| ms * MS),
                }
            }
            Err(Outcome::Ok(Answer::NotCurrent)) => Self::Lost,
            Err(Outcome::Fail(Refusal::HeldByName)) => Self::HeldByName,
            Err(_) => Self::Nothing,
        }
    }
}

fn http_lease(lease: Duration) -> Value {
    match lease {
        FOREVER => "forever".into(),
        _ => lease.as_secs().into(),
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}
