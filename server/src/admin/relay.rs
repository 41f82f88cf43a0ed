//! Requests to `/leader/v1/...`, which any node passes to the leader over the peer port.
//!
//! The way gives no right. The leader treats the request as one to its own endpoint, with the
//! client's token and address. The prefix is gone by then, so a request is passed on once at most.
//!
//! Handles: *a relayed request that inherits the leader's loopback exemption.* The node that is
//! asked checks that the client could read the same from it ([`permission`]), and the leader
//! exempts only clients that were on loopback themselves. A client that may read only some keys is
//! never passed on as one on loopback, so the leader checks its token, and filters the response.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header;
use axum::http::request::Parts;
use axum::response::Response;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use raft::Node;
use raft::node::{RELAYED_BYTES_MAX, RelayedRequest};
use serde::{Deserialize, Serialize};
use support::codec;
use support::task::boxed;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::access::{ClientAddress, Permission, REMOTE_CLIENT};
use super::api::LEADER_PREFIX;

/// Most requests of other nodes that are answered at the same time.
const ANSWERS_MAX: usize = 16;

/// The longest body that can be passed back. The rest is for the status and the header fields.
pub(super) const BODY_BYTES_MAX: usize = RELAYED_BYTES_MAX - 1024;

/// Stands for a client that must not get the loopback exemption.
pub(super) const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Marks a request that another node has passed on.
#[derive(Clone, Copy)]
pub(super) struct Relayed;

#[derive(Serialize, Deserialize)]
struct PassedRequest {
    client: SocketAddr,
    method: String,
    path: String,
    authorization: Option<Vec<u8>>,
}

#[derive(Serialize, Deserialize)]
struct PassedAnswer {
    status: u16,
    headers: Vec<(String, Vec<u8>)>,
    body: Vec<u8>,
}

/// Returns the permission that a request needs to be passed on. `prefix` and `key` are from its
/// query.
pub(super) fn permission<'a>(
    head: &Parts,
    prefix: &'a str,
    key: Option<&'a str>,
) -> Permission<'a> {
    match head.uri.path().strip_prefix(LEADER_PREFIX) {
        // The leader checks the token of every change itself, on loopback too.
        _ if !head.method.is_safe() => Permission::Read,
        Some("/v1/status" | "/v1/top") => Permission::Read,
        Some("/v1/locks" | "/v1/jobs") => Permission::List(prefix),
        Some("/v1/history") => key.map_or(Permission::Read, Permission::List),
        // Any other answer may name any key, also that of a route which is added later.
        _ => Permission::List(""),
    }
}

/// Returns the leader's answer to a request, or a sentence about why there is none.
pub(super) async fn ask(node: &Node, client: SocketAddr, head: &Parts) -> Result<Response, String> {
    let path = head
        .uri
        .path_and_query()
        .and_then(|path| path.as_str().strip_prefix(LEADER_PREFIX));
    let request = PassedRequest {
        client,
        method: head.method.to_string(),
        path: path.unwrap_or_default().to_owned(),
        authorization: head
            .headers
            .get(header::AUTHORIZATION)
            .map(|value| value.as_bytes().to_vec()),
    };
    send(node, &request).await
}

/// Sends a request of this node itself to the leader. It has no token and no loopback exemption.
pub(super) async fn post(node: &Node, path: String) -> Result<Response, String> {
    let request = PassedRequest {
        client: NO_ADDRESS,
        method: "POST".to_owned(),
        path,
        authorization: None,
    };
    send(node, &request).await
}

async fn send(node: &Node, request: &PassedRequest) -> Result<Response, String> {
    let answer = node
        .relay(codec::encode(request).expect("plain data always encodes"))
        .await?;
    response(&answer).ok_or_else(|| "invalid response from the leader".to_owned())
}

fn response(bytes: &[u8]) -> Option<Response> {
    let answer: PassedAnswer = codec::decode(bytes, RELAYED_BYTES_MAX).ok()?;
    let mut response = Response::builder().status(answer.status);
    for (name, value) in answer.headers {
        response = response.header(name, value);
    }
    response.body(Body::from(answer.body)).ok()
}

/// Answers the requests of other nodes until this one stops.
pub(super) async fn serve(mut requests: mpsc::Receiver<RelayedRequest>, routes: Router) {
    let mut answers = JoinSet::new();
    while let Some(request) = requests.recv().await {
        if answers.len() == ANSWERS_MAX {
            answers.join_next().await;
        }
        let routes = routes.clone();
        answers.spawn(boxed(async move {
            // The other node may have given up.
            if !request.answer.is_closed()
                && let Some(bytes) = answer(&request.bytes, routes).await
            {
                let _ = request.answer.send(bytes);
            }
        }));
    }
}

/// Returns `None` if the bytes are no request, or the answer is too long.
async fn answer(bytes: &[u8], routes: Router) -> Option<Vec<u8>> {
    let passed: PassedRequest = codec::decode(bytes, RELAYED_BYTES_MAX).ok()?;
    let mut request = Request::builder()
        .method(passed.method.as_str())
        .uri(passed.path)
        // The other node has checked the host that its client named.
        .header(header::HOST, "localhost")
        .extension(Relayed)
        .extension(ClientAddress(passed.client));
    if let Some(authorization) = passed.authorization {
        request = request.header(header::AUTHORIZATION, authorization);
    }
    if !passed.client.ip().to_canonical().is_loopback() {
        request = request.header(REMOTE_CLIENT, "1");
    }
    let request = request.body(Body::empty()).ok()?;
    let Ok(response) = TowerToHyperService::new(routes).call(request).await;
    let (head, body) = response.into_parts();
    let body = to_bytes(body, RELAYED_BYTES_MAX).await.ok()?.to_vec();
    let headers = head
        .headers
        .iter()
        .map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()));
    codec::encode(&PassedAnswer {
        status: head.status.as_u16(),
        headers: headers.collect(),
        body,
    })
    .ok()
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderMap, StatusCode};
    use axum::routing::get;

    use super::super::access::AccessPolicy;
    use super::*;
    use crate::config::Secret;
    use crate::identities::Identities;

    async fn on_loopback(headers: HeaderMap) -> StatusCode {
        let tokens = vec![Secret(b"t".to_vec())];
        let policy = AccessPolicy::new(tokens.into(), Identities::unnamed([]).into(), true);
        let checked = policy.check(Permission::List(""), &headers);
        checked.map_or_else(|(status, _)| status, |_| StatusCode::OK)
    }

    #[tokio::test]
    async fn a_leader_on_loopback_exempts_only_clients_on_loopback() {
        for (client, authorization, expected) in [
            ("127.0.0.1:1", None, 200),
            ("[::ffff:127.0.0.1]:1", None, 200),
            ("192.0.2.1:1", None, 401),
            ("192.0.2.1:1", Some("Bearer t"), 200),
        ] {
            // The fields in the order in which released versions send them.
            let client: SocketAddr = client.parse().unwrap();
            let request = (client, "GET", "/v1/top", authorization.map(str::as_bytes));
            let routes = Router::new().route("/v1/top", get(on_loopback));
            let answer = answer(&codec::encode(&request).unwrap(), routes).await;
            let status = response(&answer.unwrap()).unwrap().status();
            assert_eq!(status, expected, "{client}");
        }
    }
}
