//! Covers what the model client remembers of a request.

use std::time::Duration;

use wire::Owner;

use crate::client::event::SessionId;

/// A request without an answer.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) session: SessionId,
    pub(super) owner: Owner,
    pub(super) at: Duration,
}
