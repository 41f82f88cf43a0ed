//! The paths of the endpoint, and the answer on each.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::extract::{Path, Query, RawQuery, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Extension, Router};
use raft::Node;
use raft::node::OperatorRefusal;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use wire::{Key, Token};

use super::access::{AccessDenied, AccessPolicy, ClientAddress, Permission};
use super::api::{LEADER_PREFIX, LOCKS_DEFAULT, LOCKS_MAX, Transferred};
use super::health::{self, Check};
use super::relay::{self, Relayed};
use super::report::NodeView;
use super::top::{self, Samples, web_page};
use super::{hosts, locks, metrics, status};
use crate::escape;

/// The state that the handlers share.
struct Endpoint {
    access: AccessPolicy,
    hosts: Vec<String>,
    /// Held while a backup is made, which takes the memory of a whole lock table.
    backup: Semaphore,
    view: Arc<NodeView>,
    samples: Arc<Samples>,
}

type EndpointState = State<Arc<Endpoint>>;

/// Longest reason for the release of a lock, in bytes.
const REASON_BYTES_MAX: usize = 256;

/// Returns true if an orchestrator decides by the answer whether to end the process.
pub(super) fn is_health(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz")
}

/// Creates the router with all paths.
pub(super) fn router(
    access: AccessPolicy,
    hosts: Vec<String>,
    view: Arc<NodeView>,
    samples: Arc<Samples>,
) -> Router {
    let endpoint = Arc::new(Endpoint {
        access,
        hosts,
        view,
        backup: Semaphore::new(1),
        samples,
    });
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics_page))
        .route("/v1/status", get(v1_status))
        .route("/v1/snapshot", get(v1_snapshot))
        .route("/v1/top", get(v1_top))
        .route("/v1/locks", get(v1_locks))
        .route("/v1/locks/release", post(v1_lock_release))
        .route("/v1/leader/transfer", post(v1_leader_transfer))
        .route("/v1/members/{id}/promote", post(v1_member_promote))
        .route("/v1/members/{id}/remove", post(v1_member_remove))
        .route(&format!("{LEADER_PREFIX}/v1/{{*path}}"), any(to_leader))
        .merge(web_page::routes())
        .fallback(async || sentence(StatusCode::NOT_FOUND, "there is nothing at this path"))
        .layer(from_fn_with_state(Arc::clone(&endpoint), refuse_web_pages))
        .with_state(endpoint)
}

/// Lets a request through unless a web page may have made it; see [`hosts`].
async fn refuse_web_pages(
    State(endpoint): EndpointState,
    request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    let any_host =
        is_health(request.uri().path()) || endpoint.check(Permission::AnyHost, headers).is_ok();
    match hosts::check(headers, &endpoint.hosts, any_host) {
        Ok(()) => next.run(request).await,
        Err(denied) => deny(denied),
    }
}

async fn livez(State(endpoint): EndpointState) -> Response {
    if endpoint.view.is_live().await {
        sentence(StatusCode::OK, "live")
    } else {
        sentence(
            StatusCode::SERVICE_UNAVAILABLE,
            "not live: the coordinator does not answer",
        )
    }
}

async fn readyz(State(endpoint): EndpointState, RawQuery(query): RawQuery) -> Response {
    let checks = health::readiness(&endpoint.view.report().await);
    let ready = health::is_ready(&checks);
    let status = if ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let verbose = query.is_some_and(|query| query.split('&').any(|part| part == "verbose"));
    let failed = checks.iter().find(|check| !check.passed);
    let mut lines: Vec<String> = Vec::new();
    if verbose {
        lines.extend(checks.iter().map(check_line));
    }
    lines.push(match failed {
        None => "ready".to_owned(),
        Some(check) => format!("not ready: {}: {}", check.name, check.note),
    });
    sentence(status, lines.join("\n"))
}

fn check_line(check: &Check) -> String {
    let mark = if check.passed { '+' } else { '-' };
    format!("[{mark}] {}: {}", check.name, check.note)
}

async fn metrics_page(State(endpoint): EndpointState) -> Response {
    let report = endpoint.view.report().await;
    let files = endpoint.view.files.get();
    let text = metrics::page(&report, &endpoint.view.server, &endpoint.view.http, &files);
    let kind = HeaderValue::from_static(metrics::CONTENT_TYPE);
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}

async fn v1_status(State(endpoint): EndpointState, headers: HeaderMap) -> Response {
    if let Err(denied) = endpoint.check(Permission::Read, &headers) {
        return deny(denied);
    }
    json(&status::status(&endpoint.view.report().await))
}

async fn to_leader(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Query(query): Query<LocksQuery>,
    head: Parts,
) -> Response {
    let needed = relay::permission(&head, &query.prefix);
    if let Err(denied) = endpoint.check(needed, &head.headers) {
        return deny(denied);
    }
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "in single mode there is no lead");
    };
    let answer = relay::ask(node, client, &head).await;
    answer.unwrap_or_else(|why| sentence(StatusCode::SERVICE_UNAVAILABLE, why))
}

async fn v1_snapshot(State(endpoint): EndpointState, headers: HeaderMap) -> Response {
    if let Err(denied) = endpoint.check(Permission::Backup, &headers) {
        return deny(denied);
    }
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "in single mode nothing is kept");
    };
    let Ok(_one_at_a_time) = endpoint.backup.try_acquire() else {
        return busy();
    };
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let Some(backup) = node.backup(now).await else {
        return sentence(
            StatusCode::SERVICE_UNAVAILABLE,
            "this node has no state to save",
        );
    };
    // Beside this thread, which answers the probes of health.
    match tokio::task::spawn_blocking(move || backup.encode()).await {
        Ok(bytes) => bytes.into_response(),
        Err(error) => sentence(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn v1_top(State(endpoint): EndpointState, headers: HeaderMap) -> Response {
    // The answer may name any key.
    if let Err(denied) = endpoint.check(Permission::List(""), &headers) {
        return deny(denied);
    }
    match top::top(&endpoint.view, &endpoint.samples).await {
        Some(top) => json(&top),
        None => sentence(
            StatusCode::SERVICE_UNAVAILABLE,
            "the coordinator does not answer",
        ),
    }
}

/// The parameters of `/v1/locks`.
#[derive(Deserialize)]
struct LocksQuery {
    #[serde(default)]
    prefix: String,
    limit: Option<String>,
    after: Option<u64>,
}

async fn v1_locks(
    State(endpoint): EndpointState,
    relayed: Option<Extension<Relayed>>,
    headers: HeaderMap,
    Query(query): Query<LocksQuery>,
) -> Response {
    if let Err(denied) = endpoint.check(Permission::List(&query.prefix), &headers) {
        return deny(denied);
    }
    let limit = match query.limit {
        None => LOCKS_DEFAULT,
        Some(text) => match text.parse::<usize>() {
            Ok(limit) if (1..=LOCKS_MAX).contains(&limit) => limit,
            _ => {
                let line = format!("limit is {text:?}: it must be 1 to {LOCKS_MAX}");
                return sentence(StatusCode::BAD_REQUEST, line);
            }
        },
    };
    let after = query.after.map(Token::new);
    let Some((listing, inspections)) = endpoint.view.locks(query.prefix, after, limit).await else {
        return no_listing();
    };
    let mut locks = locks::locks(listing, &inspections);
    if relayed.is_some() {
        locks.cut_to(relay::BODY_BYTES_MAX);
    }
    json(&locks)
}

fn no_listing() -> Response {
    let line = "the locks can't be listed now: the coordinator or Raft does not answer";
    sentence(StatusCode::SERVICE_UNAVAILABLE, line)
}

/// The parameters of `/v1/locks/release`.
#[derive(Deserialize)]
struct ReleaseQuery {
    key: String,
    token: u64,
    reason: String,
}

/// Releases a lock without its holder. The token is asked for, so that a grant which was made
/// meanwhile stays.
async fn v1_lock_release(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    headers: HeaderMap,
    Query(query): Query<ReleaseQuery>,
) -> Response {
    let identity = match endpoint.check(Permission::ForceRelease(&query.key), &headers) {
        Ok(identity) => identity,
        Err(denied) => return deny(denied),
    };
    let identity = identity.as_deref();
    let ReleaseQuery { key, token, reason } = query;
    if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX {
        let line = format!("a reason of 1 to {REASON_BYTES_MAX} bytes is needed, for the log");
        return sentence(StatusCode::BAD_REQUEST, line);
    }
    let Ok(name) = key.parse::<Key>() else {
        return sentence(StatusCode::BAD_REQUEST, format!("{key:?} is no key"));
    };
    let report = endpoint.view.report().await;
    if !report.active() {
        let raft = report.raft.as_ref();
        let leader = raft.and_then(|raft| status::known_leader(&raft.overview, false));
        let leader = leader.map_or("no leader is known".to_owned(), |l| format!("{l} does"));
        let line = format!("this node does not lead: {leader}");
        return sentence(StatusCode::CONFLICT, line);
    }
    let Some(is_current) = endpoint.view.is_current(&name, Token::new(token)).await else {
        return no_listing();
    };
    if !is_current {
        let line = format!("{token} is not the current token of {key:?}");
        return sentence(StatusCode::CONFLICT, line);
    }
    tracing::warn!(identity, %client, key, token, reason, "an operator releases a lock by force");
    if endpoint.view.release(&name, Token::new(token)).await {
        sentence(StatusCode::OK, "released")
    } else {
        sentence(
            StatusCode::SERVICE_UNAVAILABLE,
            "it is not known whether the lock was released: look at it again",
        )
    }
}

/// The parameters of `/v1/leader/transfer`.
#[derive(Deserialize)]
struct TransferQuery {
    to: Option<String>,
}

async fn v1_leader_transfer(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    headers: HeaderMap,
    Query(query): Query<TransferQuery>,
) -> Response {
    let identity = match endpoint.check(Permission::Change, &headers) {
        Ok(identity) => identity,
        Err(denied) => return deny(denied),
    };
    let identity = identity.as_deref();
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "in single mode there is no lead");
    };
    let successor = query.to.as_deref().unwrap_or("any");
    let to = query.to.as_deref().and_then(node_id);
    if query.to.is_some() && to.is_none() {
        return no_node_id(successor);
    }
    tracing::info!(identity, %client, successor, "an operator asks for a transfer of the lead");
    match node.transfer(to).await {
        Ok(leader) => json(&Transferred { leader }),
        Err(refusal) => refuse(&refusal),
    }
}

/// Reads a node's id as `/v1/status` shows it.
fn node_id(id: &str) -> Option<u64> {
    u64::from_str_radix(id, 16).ok()
}

fn no_node_id(id: &str) -> Response {
    let line = format!("{id:?} is no node id: it must be hexadecimal, as in /v1/status");
    sentence(StatusCode::BAD_REQUEST, line)
}

/// Says why a request was not carried out; one whose reason will pass may be made again.
fn refuse(refusal: &OperatorRefusal) -> Response {
    let mut response = sentence(StatusCode::CONFLICT, refusal.to_string());
    if refusal.will_pass() {
        let seconds = HeaderValue::from_static("1");
        response.headers_mut().insert(header::RETRY_AFTER, seconds);
    }
    response
}

async fn v1_member_promote(
    State(endpoint): EndpointState,
    Extension(client): Extension<ClientAddress>,
    headers: HeaderMap,
    Path(id): Path<String>,
) -> Response {
    change_member(&endpoint, client, &headers, "promote", &id, Node::promote).await
}

async fn v1_member_remove(
    State(endpoint): EndpointState,
    Extension(client): Extension<ClientAddress>,
    headers: HeaderMap,
    Path(id): Path<String>,
) -> Response {
    change_member(&endpoint, client, &headers, "remove", &id, Node::remove).await
}

/// Asks the node for a change of the membership, which goes on after the answer.
async fn change_member(
    endpoint: &Endpoint,
    ClientAddress(client): ClientAddress,
    headers: &HeaderMap,
    what: &'static str,
    id: &str,
    change: impl AsyncFnOnce(&Node, u64) -> Result<(), OperatorRefusal>,
) -> Response {
    let identity = match endpoint.check(Permission::Change, headers) {
        Ok(identity) => identity,
        Err(denied) => return deny(denied),
    };
    let identity = identity.as_deref();
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "in single mode there are no members");
    };
    let Some(number) = node_id(id) else {
        return no_node_id(id);
    };
    tracing::info!(
        identity,
        %client,
        what,
        node = format!("{number:016x}"),
        "an operator asks for a change of the membership"
    );
    match change(node, number).await {
        Ok(()) => sentence(StatusCode::ACCEPTED, "the change is under way"),
        Err(refusal) => refuse(&refusal),
    }
}

impl Endpoint {
    fn check(
        &self,
        needed: Permission,
        headers: &HeaderMap,
    ) -> Result<Option<Arc<str>>, AccessDenied> {
        self.access.check(needed, headers)
    }
}

fn deny((status, line): AccessDenied) -> Response {
    let mut response = sentence(status, line);
    if status == StatusCode::UNAUTHORIZED {
        let scheme = HeaderValue::from_static("Bearer");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, scheme);
    }
    response
}

/// Answers a request that comes while there are too many.
pub(super) fn busy() -> Response {
    let line = "too many requests at a time: ask again";
    sentence(StatusCode::SERVICE_UNAVAILABLE, line)
}

fn sentence(status: StatusCode, line: impl Into<String>) -> Response {
    (status, escape::lines(&line.into()) + "\n").into_response()
}

fn json(value: &impl Serialize) -> Response {
    let text = serde_json::to_string(value).expect("plain data always encodes");
    let json = HeaderValue::from_static("application/json");
    ([(header::CONTENT_TYPE, json)], escape::lines(&text) + "\n").into_response()
}
