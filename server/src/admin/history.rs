//! Builds the responses of `GET /v1/history`.

use std::ops::RangeInclusive;

use axum::http::StatusCode;
use axum::response::Response;
use engine::identity::{Identity, Right};
use wire::Key;

use super::locks::{json_bytes, keep_within};
use super::report::NodeView;
use super::responses::{json, no_listing, sentence};
use crate::history::History;

/// The bounds of a response.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

/// Returns the grants of `key`, or those that were held `during` a range of time.
pub(super) async fn of_key(
    view: &NodeView,
    history: &History,
    key: &str,
    during: Option<RangeInclusive<u64>>,
    bounds: Bounds,
) -> Response {
    let key = match key.parse::<Key>() {
        Ok(key) => key,
        Err(error) => {
            let line = format!("{key:?} is not a valid key: {error}");
            return sentence(StatusCode::BAD_REQUEST, line);
        }
    };
    let Some((held, now)) = view.holders(&key).await else {
        return no_listing();
    };
    let mut answer = history.of_key(&key, &held, now, during.as_ref(), bounds.rows);
    let mut grants = std::mem::take(&mut answer.grants);
    let mut room = bounds.bytes.saturating_sub(json_bytes(&answer));
    answer.more |= keep_within(&mut grants, &mut room);
    answer.grants = grants;
    json(&answer)
}

/// Returns the ranking of the keys with `prefix` that `reader` may read, or of all of them
/// if the request is not limited to an identity's prefixes.
pub(super) fn ranking(
    view: &NodeView,
    history: &History,
    prefix: &str,
    reader: Option<&Identity>,
    bounds: Bounds,
) -> Response {
    let is_shown = |key: &str| {
        key.starts_with(prefix) && reader.is_none_or(|who| who.check(Right::Read, key).is_ok())
    };
    let mut answer = history.contention(view.server.now(), is_shown, bounds.rows);
    let mut keys = std::mem::take(&mut answer.keys);
    let mut room = bounds.bytes.saturating_sub(json_bytes(&answer));
    answer.more |= keep_within(&mut keys, &mut room);
    answer.keys = keys;
    json(&answer)
}
