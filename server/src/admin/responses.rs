//! The response formats that the routes share: one line of text, or JSON.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use raft::node::OperatorRefusal;
use serde::Serialize;

use super::access::AccessDenied;
use crate::escape;

pub(super) fn deny((status, line): AccessDenied) -> Response {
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
    let line = "too many concurrent requests: retry later";
    sentence(StatusCode::SERVICE_UNAVAILABLE, line)
}

pub(super) fn no_listing() -> Response {
    let line = "cannot list locks: the coordinator or Raft is not responding";
    sentence(StatusCode::SERVICE_UNAVAILABLE, line)
}

pub(super) fn sentence(status: StatusCode, line: impl Into<String>) -> Response {
    (status, escape::lines(&line.into()) + "\n").into_response()
}

pub(super) fn json(value: &impl Serialize) -> Response {
    let text = serde_json::to_string(value).expect("plain data always encodes");
    let json = HeaderValue::from_static("application/json");
    ([(header::CONTENT_TYPE, json)], escape::lines(&text) + "\n").into_response()
}

/// Says why a request was not carried out; one whose reason will pass may be made again.
pub(super) fn refuse(refusal: &OperatorRefusal) -> Response {
    match refusal.will_pass() {
        true => conflict_for_now(refusal.to_string()),
        false => sentence(StatusCode::CONFLICT, refusal.to_string()),
    }
}

/// Refuses a request that may succeed a little later.
pub(super) fn conflict_for_now(line: String) -> Response {
    let mut response = sentence(StatusCode::CONFLICT, line);
    let seconds = HeaderValue::from_static("1");
    response.headers_mut().insert(header::RETRY_AFTER, seconds);
    response
}
