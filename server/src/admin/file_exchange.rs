//! Spreads the [`NodeFiles`] of all members, so that any node can warn about any other.
//!
//! Each follower posts its own to the leader through the [`relay`], and the reply has those of all
//! members.
//!
//! Only peers can reach the route: the admin port does not serve it, and a client's request is
//! relayed only if its path begins with `/v1/`. The data feeds notices, and no decision.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::post;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use raft::Node;
use tokio::time::sleep;

use super::relay;
use super::responses::{json, sentence};
use crate::conditions::files::{FileNotices, NodeFiles};

/// A relayed request has no body, so its JSON follows this path, in Base64.
const PATH: &str = "/peer/files";

/// The time between two exchanges. Each costs a connection, like a comparison of state hashes.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the leader's side.
pub(super) fn route(notices: Arc<FileNotices>) -> Router {
    let receive = move |Path(encoded): Path<String>| async move {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(encoded).unwrap_or_default();
        match serde_json::from_slice(&bytes) {
            Ok(files) => {
                notices.record(files);
                json(&notices.known())
            }
            Err(error) => sentence(StatusCode::BAD_REQUEST, error.to_string()),
        }
    };
    Router::new().route(&format!("{PATH}/{{encoded}}"), post(receive))
}

/// Runs the follower's side until the future is dropped.
pub(super) async fn run(node: Arc<Node>, notices: Arc<FileNotices>) {
    loop {
        sleep(EXCHANGE_INTERVAL).await;
        // An unreachable leader has its own warning.
        for files in exchange(&node, &notices).await.unwrap_or_default() {
            notices.record(files);
        }
    }
}

async fn exchange(node: &Node, notices: &FileNotices) -> Option<Vec<NodeFiles>> {
    let overview = node.overview();
    if overview.heard_leader?.id == overview.node_id {
        return None;
    }
    let own = serde_json::to_vec(&notices.own()).expect("plain data always encodes");
    let path = format!("{PATH}/{}", BASE64_URL_SAFE_NO_PAD.encode(own));
    let body = relay::post(node, path).await.ok()?.into_body();
    serde_json::from_slice(&to_bytes(body, relay::BODY_BYTES_MAX).await.ok()?).ok()
}
