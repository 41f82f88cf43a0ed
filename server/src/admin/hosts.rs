//! Keeps web pages away from the endpoint.
//!
//! Handles: *a page in the browser of an operator*, which reaches loopback and private networks. If
//! the page asks another site, the browser names the page in `Origin`, or hides the answer from it.
//! The endpoint's own page only reads from its own origin, for which a browser sends no `Origin`.
//! So each request with that field is foreign. If the page points its own name at this machine (DNS
//! rebinding), the browser sends that name as `Host`. So only known names are answered. An IP
//! address can't be rebound, and a request without `Host` is no browser's.
//!
//! Any name will do for a request with the admin token, which a page does not have, and for health:
//! a load balancer's probe under an unforeseen name must not take a node out of service.

use axum::http::{HeaderMap, StatusCode, header};

use super::access::AccessDenied;
use crate::http::hosts::are_expected;

/// Checks `Origin`, and unless `any_host` is true, `Host`.
pub(super) fn check(
    headers: &HeaderMap,
    names: &[String],
    any_host: bool,
) -> Result<(), AccessDenied> {
    if headers.contains_key(header::ORIGIN) {
        let sentence = "requests of web pages are refused: this one has an Origin";
        return Err((StatusCode::FORBIDDEN, sentence.to_owned()));
    }
    if any_host || are_expected(headers, names) {
        return Ok(());
    }
    let sentence = "the server does not know this host name: add it to ADMIN_HOSTS there, ask by \
                    IP address, or show the admin token";
    Err((StatusCode::FORBIDDEN, sentence.to_owned()))
}
