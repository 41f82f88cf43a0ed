//! The routes of the admin endpoint, and their handlers.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::extract::{Path, RawQuery, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Extension, Router};
use engine::lock_table::Lock;
use raft::Node;
use raft::node::{BootstrapOutcome, OperatorRefusal};
use tokio::sync::Semaphore;
use wire::{Key, Token};

use super::access::{AccessPolicy, ClientAddress, Permission, may_read};
use super::api::{LEADER_PREFIX, LOCKS_DEFAULT, LOCKS_MAX, Transferred};
use super::authorized::{
    Authorized, ChangeMembers, ForceRelease, ListJobs, ListLocks, ReadHistory, ReadStatus, ReadTop,
    RelayToLeader, RetireJobs, SaveBackup, TransferLeadership,
};
use super::health::{self, Check};
use super::relay::{self, Relayed};
use super::report::{NodeReport, NodeView};
use super::responses::{busy, conflict_for_now, deny, json, no_listing, refuse, sentence};
use super::retirement::{self, Selection};
use super::top::{self, Samples, web_page};
use super::{blocking_age, history, hosts, jobs, locks, metrics, status};

/// The state that the handlers share.
struct Endpoint {
    access: AccessPolicy,
    hosts: Vec<String>,
    /// Held while a backup is made, which takes the memory of a whole lock table.
    backup: Semaphore,
    /// Held while jobs are retired, so that the coordinator has room for each request's batch.
    retirement: Semaphore,
    view: Arc<NodeView>,
    samples: Arc<Samples>,
}

impl AsRef<AccessPolicy> for Endpoint {
    fn as_ref(&self) -> &AccessPolicy {
        &self.access
    }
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
        retirement: Semaphore::new(1),
        samples,
    });
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics_page))
        .route("/v1/status", get(v1_status))
        .route("/v1/snapshot", get(v1_snapshot))
        .route("/v1/top", get(v1_top))
        .route("/v1/history", get(v1_history))
        .route("/v1/jobs", get(v1_jobs))
        .route("/v1/jobs/retire", post(v1_jobs_retire))
        .route("/v1/locks", get(v1_locks))
        .route("/v1/locks/release", post(v1_lock_release))
        .route("/v1/bootstrap", post(v1_bootstrap))
        .route("/v1/leader/transfer", post(v1_leader_transfer))
        .route("/v1/members/{id}/admit", post(v1_member_admit))
        .route("/v1/members/{id}/promote", post(v1_member_promote))
        .route("/v1/members/{id}/remove", post(v1_member_remove))
        .route(&format!("{LEADER_PREFIX}/v1/{{*path}}"), any(to_leader))
        .merge(web_page::routes())
        .fallback(async || sentence(StatusCode::NOT_FOUND, "not found"))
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
    let any_host = is_health(request.uri().path())
        || endpoint.access.check(Permission::AnyHost, headers).is_ok();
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

async fn metrics_page(State(endpoint): EndpointState, headers: HeaderMap) -> Response {
    let view = &endpoint.view;
    let report = view.report().await;
    let age = blocking_age::find(view, &report).await;
    let mut text = metrics::page(&report, &view.server, &view.http, &view.files.get(), age);
    if report.active()
        && let Ok(listed) = jobs::list(view, &report, "").await
    {
        // A scrape needs no token, so a missing or wrong one only hides the keys.
        let reader = endpoint.access.check(Permission::Read, &headers);
        let is_visible = |key: &str| {
            reader
                .as_ref()
                .is_ok_and(|who| may_read(who.as_deref(), key))
        };
        text += &metrics::jobs::page(&listed.jobs, is_visible);
    }
    let kind = HeaderValue::from_static(metrics::CONTENT_TYPE);
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}

async fn v1_status(State(endpoint): EndpointState, reader: Authorized<ReadStatus>) -> Response {
    let may_list = may_read(reader.identity.as_deref(), "");
    json(&status::status(&endpoint.view.report().await, may_list))
}

async fn to_leader(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Authorized { identity, .. }: Authorized<RelayToLeader>,
    head: Parts,
) -> Response {
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "there is no leader in single mode");
    };
    // A change keeps its address for the audit log. The leader always checks its token.
    let client = match head.method.is_safe() && !may_read(identity.as_deref(), "") {
        true => relay::NO_ADDRESS,
        false => client,
    };
    let answer = relay::ask(node, client, &head).await;
    answer.unwrap_or_else(|why| sentence(StatusCode::SERVICE_UNAVAILABLE, why))
}

async fn v1_snapshot(State(endpoint): EndpointState, _: Authorized<SaveBackup>) -> Response {
    let Some(node) = &endpoint.view.node else {
        return sentence(
            StatusCode::CONFLICT,
            "backups are not available in single mode",
        );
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

async fn v1_top(State(endpoint): EndpointState, reader: Authorized<ReadTop>) -> Response {
    let (prefix, reader) = (&reader.action.prefix, reader.identity.as_deref());
    match top::top(&endpoint.view, &endpoint.samples, prefix, reader).await {
        Some(top) => json(&top),
        None => sentence(
            StatusCode::SERVICE_UNAVAILABLE,
            "the coordinator does not answer",
        ),
    }
}

async fn v1_locks(
    State(endpoint): EndpointState,
    relayed: Option<Extension<Relayed>>,
    Authorized { action, .. }: Authorized<ListLocks>,
) -> Response {
    let limit = match row_limit(action.limit) {
        Ok(limit) => limit,
        Err(line) => return sentence(StatusCode::BAD_REQUEST, line),
    };
    let after = action.after.map(Token::new);
    let Some((listing, inspections)) = endpoint.view.locks(action.prefix, after, limit).await
    else {
        return no_listing();
    };
    let mut locks = locks::locks(listing, &inspections);
    if relayed.is_some() {
        locks.cut_to(relay::BODY_BYTES_MAX);
    }
    json(&locks)
}

async fn v1_jobs(
    State(endpoint): EndpointState,
    relayed: Option<Extension<Relayed>>,
    Authorized { action, identity }: Authorized<ListJobs>,
) -> Response {
    let view = &endpoint.view;
    let mut listed = match jobs::list(view, &view.report().await, &action.prefix).await {
        Ok(listed) => listed,
        Err(line) => return sentence(StatusCode::SERVICE_UNAVAILABLE, line),
    };
    listed.retain_keys(|key| may_read(identity.as_deref(), key));
    let mut rows = std::mem::take(&mut listed.jobs);
    if relayed.is_some() {
        let mut room = relay::BODY_BYTES_MAX - locks::json_bytes(&listed);
        listed.more = locks::keep_within(&mut rows, &mut room);
    }
    listed.jobs = rows;
    json(&listed)
}

async fn v1_jobs_retire(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Authorized { action, identity }: Authorized<RetireJobs>,
) -> Response {
    let identity = identity.as_deref().map(|identity| &*identity.name);
    let (key, prefix) = (action.key.as_deref(), action.prefix.as_deref());
    let selection = match (key, prefix) {
        (Some(key), None) => Selection::Key(key),
        (None, Some(prefix)) => Selection::Prefix(prefix),
        _ => return sentence(StatusCode::BAD_REQUEST, "pass either key or prefix"),
    };
    let _one_at_a_time = endpoint.retirement.acquire().await;
    let view = &endpoint.view;
    let report = view.report().await;
    if !report.active() {
        return not_leader(&report);
    }
    let keys = match jobs::list(view, &report, selection.prefix()).await {
        Ok(listed) => selection.keys(&listed, &report),
        Err(line) => return sentence(StatusCode::SERVICE_UNAVAILABLE, line),
    };
    if keys.is_empty() {
        return sentence(StatusCode::CONFLICT, format!("there is no job {selection}"));
    }
    match selection {
        Selection::Key(key) => tracing::info!(identity, %client, key, "an operator retires a job"),
        Selection::Prefix(prefix) => {
            let jobs = keys.len();
            tracing::info!(identity, %client, prefix, jobs, "an operator retires jobs by prefix");
        }
    }
    if retirement::retire(view, &keys).await {
        sentence(StatusCode::OK, "retired")
    } else {
        let line = "a job may or may not be retired, or has run again: list the jobs";
        sentence(StatusCode::SERVICE_UNAVAILABLE, line)
    }
}

fn not_leader(report: &NodeReport) -> Response {
    let raft = report.raft.as_ref();
    let line = match raft.and_then(|raft| status::known_leader(&raft.overview, false)) {
        Some(leader) => format!("this node is not the leader: the leader is {leader}"),
        None => "this node is not the leader: no leader is known".to_owned(),
    };
    sentence(StatusCode::CONFLICT, line)
}

async fn v1_history(
    State(endpoint): EndpointState,
    relayed: Option<Extension<Relayed>>,
    Authorized { action, identity }: Authorized<ReadHistory>,
) -> Response {
    let view = &endpoint.view;
    let Some(history) = view.server.history() else {
        let line = "this node keeps no history: it was started with GRANT_HISTORY=off";
        return sentence(StatusCode::CONFLICT, line);
    };
    let bounds = match row_limit(action.limit) {
        Ok(rows) => history::Bounds {
            rows,
            bytes: relayed.map_or(usize::MAX, |_| relay::BODY_BYTES_MAX),
        },
        Err(line) => return sentence(StatusCode::BAD_REQUEST, line),
    };
    let during = match (action.from, action.to) {
        (None, None) => None,
        (Some(from), Some(to)) if from <= to && action.key.is_some() => Some(from..=to),
        _ => {
            let line = "a range needs key, from and to, and from must not be after to";
            return sentence(StatusCode::BAD_REQUEST, line);
        }
    };
    match action.key {
        Some(_) if !action.prefix.is_empty() => {
            let line = "pass either key, for its grants, or prefix, for a ranking";
            sentence(StatusCode::BAD_REQUEST, line)
        }
        Some(key) => history::of_key(view, history, &key, during, bounds).await,
        None => history::ranking(view, history, &action.prefix, identity.as_deref(), bounds),
    }
}

/// Reads the parameter `limit`.
fn row_limit(given: Option<String>) -> Result<usize, String> {
    let Some(text) = given else {
        return Ok(LOCKS_DEFAULT);
    };
    let limit = text.parse().ok();
    let limit = limit.filter(|limit| (1..=LOCKS_MAX).contains(limit));
    limit.ok_or_else(|| format!("limit is {text:?}: it must be 1 to {LOCKS_MAX}"))
}

/// Releases a lock without its holder. The token is asked for, so that a grant which was made
/// meanwhile stays.
async fn v1_lock_release(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Authorized { action, identity }: Authorized<ForceRelease>,
) -> Response {
    let identity = identity.as_deref().map(|identity| &*identity.name);
    let ForceRelease { key, token, reason } = action;
    if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX {
        let line =
            format!("a reason of 1 to {REASON_BYTES_MAX} bytes is required for the audit log");
        return sentence(StatusCode::BAD_REQUEST, line);
    }
    let Ok(name) = key.parse::<Key>() else {
        return sentence(
            StatusCode::BAD_REQUEST,
            format!("{key:?} is not a valid key"),
        );
    };
    let report = endpoint.view.report().await;
    if !report.active() {
        return not_leader(&report);
    }
    let Some((held, _)) = endpoint.view.holders(&name).await else {
        return no_listing();
    };
    let Some(lock) = held.iter().find(|lock| lock.grant.token.get() == token) else {
        let line = format!("{token} is not the current token of {key:?}");
        return sentence(StatusCode::CONFLICT, line);
    };
    let Lock { applicant, .. } = lock;
    let holder = applicant.is_recorded().then(|| applicant.identity());
    let label = Some(applicant.label()).filter(|label| !label.is_empty());
    let name_of_holder = lock.sticky().map(|sticky| sticky.holder.as_str());
    tracing::warn!(
        identity, %client, key, token, reason, holder, label, name = name_of_holder,
        "an operator releases a lock by force"
    );
    if endpoint.view.release(&name, Token::new(token)).await {
        sentence(StatusCode::OK, "released")
    } else {
        sentence(
            StatusCode::SERVICE_UNAVAILABLE,
            "the release may or may not have succeeded: inspect the lock again",
        )
    }
}

async fn v1_bootstrap(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Authorized { identity, .. }: Authorized<ChangeMembers>,
) -> Response {
    let identity = identity.as_deref().map(|identity| &*identity.name);
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "a single server needs no bootstrap");
    };
    tracing::info!(identity, %client, "an operator requests a bootstrap");
    match node.bootstrap().await {
        BootstrapOutcome::Formed => {
            sentence(StatusCode::CREATED, "the nodes have formed a cluster")
        }
        BootstrapOutcome::Exists => {
            let line = "the cluster exists already: nothing was changed";
            sentence(StatusCode::OK, line)
        }
        BootstrapOutcome::NotInitiator(initiator) => {
            let line = format!("only {initiator} can bootstrap the cluster: run the command there");
            sentence(StatusCode::MISDIRECTED_REQUEST, line)
        }
        BootstrapOutcome::Waiting(why) => conflict_for_now(why),
        BootstrapOutcome::Refused(why) => sentence(StatusCode::CONFLICT, why),
    }
}

async fn v1_leader_transfer(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Authorized { action, identity }: Authorized<TransferLeadership>,
) -> Response {
    let identity = identity.as_deref().map(|identity| &*identity.name);
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "there is no leader in single mode");
    };
    let successor = action.to.as_deref().unwrap_or("any");
    let to = action.to.as_deref().and_then(node_id);
    if action.to.is_some() && to.is_none() {
        return no_node_id(successor);
    }
    tracing::info!(identity, %client, successor, "an operator requests a leadership transfer");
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
    let line = format!("{id:?} is not a node id: it must be hexadecimal, as in /v1/status");
    sentence(StatusCode::BAD_REQUEST, line)
}

/// Lets a node at a new host join. It has no id yet, so the path has its address.
async fn v1_member_admit(
    State(endpoint): EndpointState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Path(address): Path<String>,
    Authorized { identity, .. }: Authorized<ChangeMembers>,
) -> Response {
    let identity = identity.as_deref().map(|identity| &*identity.name);
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "there are no members in single mode");
    };
    let peer = match crate::config::PeerAddress::parse(&address) {
        Ok(peer) => peer,
        Err(fault) => return sentence(StatusCode::BAD_REQUEST, fault),
    };
    tracing::info!(
        identity,
        %client,
        what = "admit",
        node = address,
        "an operator asks for a change of the membership"
    );
    match node.admit(peer.raft) {
        Ok(()) => sentence(StatusCode::ACCEPTED, "the host may join"),
        Err(refusal) => refuse(&refusal),
    }
}

async fn v1_member_promote(
    State(endpoint): EndpointState,
    Extension(client): Extension<ClientAddress>,
    Path(id): Path<String>,
    allowed: Authorized<ChangeMembers>,
) -> Response {
    change_member(&endpoint, client, allowed, "promote", &id, Node::promote).await
}

async fn v1_member_remove(
    State(endpoint): EndpointState,
    Extension(client): Extension<ClientAddress>,
    Path(id): Path<String>,
    allowed: Authorized<ChangeMembers>,
) -> Response {
    change_member(&endpoint, client, allowed, "remove", &id, Node::remove).await
}

/// Asks the node for a change of the membership, which goes on after the answer.
async fn change_member(
    endpoint: &Endpoint,
    ClientAddress(client): ClientAddress,
    Authorized { identity, .. }: Authorized<ChangeMembers>,
    what: &'static str,
    id: &str,
    change: impl AsyncFnOnce(&Node, u64) -> Result<(), OperatorRefusal>,
) -> Response {
    let identity = identity.as_deref().map(|identity| &*identity.name);
    let Some(node) = &endpoint.view.node else {
        return sentence(StatusCode::CONFLICT, "there are no members in single mode");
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
        Ok(()) => sentence(StatusCode::ACCEPTED, "the change is in progress"),
        Err(refusal) => refuse(&refusal),
    }
}
