//! Keeps web pages away from the endpoint.
//!
//! Handles: *a web page in an operator's browser*, which can reach loopback and private networks.
//! When a page sends a request to another site, the browser either names the page in `Origin`, or
//! hides the response from the page. The endpoint's own page only reads from its own origin, for
//! which a browser sends no `Origin`. So any request with that field comes from a foreign page.
//!
//! A page can also point its own name at this machine (DNS rebinding). The browser then sends that
//! name as `Host`, so the endpoint accepts only known names. An IP address cannot be rebound, and a
//! request without `Host` is not from a browser.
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
