//! Requests to `/leader/v1/...`, which any node passes to the leader over the peer port.
//!
//! The way gives no right. The node that is asked checks that the client may read from it. The
//! leader then treats the request as one to its own endpoint, with the client's token and address.
//! The prefix is gone by then, so a request is passed on once at most.

use std::net::SocketAddr;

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
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::access::ClientAddress;

/// The beginning of a path that is meant for the leader.
pub const LEADER_PREFIX: &str = "/leader";

/// Most requests of other nodes that are answered at the same time.
const ANSWERS_MAX: usize = 16;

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
    let answer = node
        .relay(codec::encode(&request).expect("plain data always encodes"))
        .await?;
    response(&answer).ok_or_else(|| "the leader's answer is not understood".to_owned())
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
        answers.spawn(async move {
            // The other node may have given up.
            if !request.answer.is_closed()
                && let Some(bytes) = answer(&request.bytes, routes).await
            {
                let _ = request.answer.send(bytes);
            }
        });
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
        .extension(ClientAddress(passed.client));
    if let Some(authorization) = passed.authorization {
        request = request.header(header::AUTHORIZATION, authorization);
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
