//! One request to the HTTP API of a node, on a connection of its own.

use std::io;
use std::time::Duration;

use checker::history::{Answer, Outcome, Refusal, UnknownReason};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::dial::{Connection, Dialer, HTTP_PORT};

/// The time limit for connecting and TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long after the end of its wait a response is still awaited.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// The longest response that is read, in bytes.
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// A connection on which nothing was sent yet.
pub(crate) struct HttpConnection {
    stream: Connection,
    /// The header fields that every request has.
    fields: String,
}

impl HttpConnection {
    /// Connects to the node with this client address.
    pub(crate) async fn open(dialer: &dyn Dialer, node: &str) -> io::Result<Self> {
        let host = node.rsplit_once(':').map_or(node, |(host, _)| host);
        let address = format!("{host}:{HTTP_PORT}");
        let stream = timeout(CONNECT_TIMEOUT, dialer.connect_http(&address)).await??;
        let bearer = dialer.bearer_token();
        let bearer = bearer.map(|token| format!("Authorization: Bearer {token}\r\n"));
        let fields = format!(
            "Host: {address}\r\nConnection: close\r\n{}",
            bearer.unwrap_or_default()
        );
        Ok(Self { stream, fields })
    }

    /// Sends a request such as `POST /v1/renew`. Returns the body of a success, or the outcome that
    /// a failure stands for.
    pub(crate) async fn send(
        mut self,
        request: &str,
        body: &str,
        wait_s: u8,
    ) -> Result<Value, Outcome> {
        let (fields, length) = (&self.fields, body.len());
        let request =
            format!("{request} HTTP/1.1\r\n{fields}Content-Length: {length}\r\n\r\n{body}");
        let mut response = Vec::new();
        let exchange = async {
            self.stream.write_all(request.as_bytes()).await?;
            self.stream.flush().await?;
            let mut stream = (&mut self.stream).take(RESPONSE_BYTES_MAX);
            while parse(&response).is_none() && stream.read_buf(&mut response).await? > 0 {}
            Ok::<_, io::Error>(())
        };
        let limit = Duration::from_secs(wait_s.into()) + RESPONSE_TIMEOUT;
        let why = match timeout(limit, exchange).await {
            Ok(_) => UnknownReason::Lost,
            Err(_) => UnknownReason::Silent,
        };
        parse(&response).unwrap_or(Err(Outcome::Info(why)))
    }
}

/// Returns `None` if the response is incomplete.
fn parse(response: &[u8]) -> Option<Result<Value, Outcome>> {
    let (head, body) = str::from_utf8(response).ok()?.split_once("\r\n\r\n")?;
    let body: Value = serde_json::from_str(body).ok()?;
    if head.starts_with("HTTP/1.1 200 ") {
        return Some(Ok(body));
    }
    let detail = body["detail"].as_str().unwrap_or_default();
    Some(Err(match body["code"].as_str().unwrap_or_default() {
        "held" => Outcome::Fail(Refusal::TimedOut),
        // A full node has not looked at the request.
        "limit" if detail.contains("too many connections") => Outcome::Fail(Refusal::Unsent),
        "limit" | "quarantine" | "disk_full" => Outcome::Fail(Refusal::Busy),
        "repeated" => Outcome::Fail(Refusal::Repeated),
        "superseded" => Outcome::Fail(Refusal::Superseded),
        "held_by_name" => Outcome::Fail(Refusal::HeldByName),
        "no_leader" => Outcome::Fail(Refusal::NoLeader),
        "not_upgraded" => Outcome::Fail(Refusal::Unsupported),
        "request_timeout" => Outcome::Fail(Refusal::Unsent),
        "ended" => Outcome::Ok(Answer::NotCurrent),
        "outcome_unknown" => Outcome::Info(UnknownReason::Indeterminate),
        _ => Outcome::Info(UnknownReason::Unexpected),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_counts_once_its_body_is_complete() {
        let response = b"HTTP/1.1 409 Conflict\r\n\r\n{\"code\":\"held\"}";
        assert_eq!(parse(response), Some(Err(Outcome::Fail(Refusal::TimedOut))));
        assert_eq!(parse(&response[..response.len() - 1]), None);
        let unknown = Outcome::Info(UnknownReason::Unexpected);
        assert_eq!(parse(b"HTTP/1.1 500 \r\n\r\n{}"), Some(Err(unknown)));
    }
}
