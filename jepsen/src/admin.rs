//! Asks a node's admin endpoint.

use std::io;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::cluster::admin_address;
use crate::credentials::ADMIN_TOKEN;
use crate::network::{MONITOR_IP, connect_from};

const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a node may take to do something: a transfer of the lead takes up to two elections.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest answer that is read, in bytes.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// Returns the part of a node's answer that `T` is; `None` if the node does not answer, or its
/// answer lacks it.
pub(crate) async fn get<T: DeserializeOwned>(node: usize, path: &str) -> Option<T> {
    let answer = timeout(ANSWER_TIMEOUT, ask(node, "GET", path)).await;
    let (status, body) = answer.ok()?.ok()?;
    (status == 200).then(|| serde_json::from_str(&body).ok())?
}

/// Asks a node to do something. Returns true if it did, or has begun to.
pub(crate) async fn post(node: usize, path: &str) -> bool {
    let answer = timeout(CHANGE_TIMEOUT, ask(node, "POST", path)).await;
    matches!(answer, Ok(Ok((200 | 202, _))))
}

/// Asks all `nodes` to transfer the lead to one of them. Returns true if it serves already.
pub(crate) async fn make_leader(node: usize, nodes: usize) -> bool {
    #[derive(Deserialize)]
    struct Status {
        node_id: String,
        active: bool,
    }
    let Some(status) = get::<Status>(node, "/v1/status").await else {
        return false;
    };
    for other in (0..nodes).filter(|_| !status.active) {
        post(other, &format!("/v1/leader/transfer?to={}", status.node_id)).await;
    }
    status.active
}

/// Returns true if all of the first `nodes` nodes say that they are ready.
pub(crate) async fn are_ready(nodes: usize) -> bool {
    #[derive(Deserialize)]
    struct Readiness {
        ready: bool,
    }
    for node in 0..nodes {
        let status: Option<Readiness> = get(node, "/v1/status").await;
        if !status.is_some_and(|status| status.ready) {
            return false;
        }
    }
    true
}

/// Returns the status and the body of an answer.
async fn ask(node: usize, method: &str, path: &str) -> io::Result<(u16, String)> {
    let address = admin_address(node);
    let mut socket = connect_from(MONITOR_IP, &address).await?;
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {ADMIN_TOKEN}\r\n\
         Connection: close\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    socket
        .take(ANSWER_BYTES_MAX)
        .read_to_string(&mut answer)
        .await?;
    let parts = answer.split_once("\r\n\r\n");
    let read = parts.and_then(|(head, body)| {
        let status = head.split_whitespace().nth(1)?.parse().ok()?;
        Some((status, body.to_owned()))
    });
    read.ok_or_else(|| io::ErrorKind::InvalidData.into())
}
