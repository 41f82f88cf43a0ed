//! The files of the web page. They hold no data, so they need no permission.
//!
//! Handles: *a key that contains HTML.* The script inserts the node's data only as text, and the
//! content security policy forbids other scripts and connections to other sites.

use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::routing::get;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Returns the paths of the page.
pub(in crate::admin) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let file = |kind: &'static str, text: &'static str| {
        let fields = [
            (CONTENT_TYPE, kind),
            (CONTENT_SECURITY_POLICY, POLICY),
            (CACHE_CONTROL, "no-cache"),
        ];
        get((fields, text))
    };
    Router::new()
        .route("/", file("text/html", include_str!("top.html")))
        .route("/top.css", file("text/css", include_str!("top.css")))
        .route("/top.js", file("text/javascript", include_str!("top.js")))
        .route(
            "/history.js",
            file("text/javascript", include_str!("history.js")),
        )
}
