//! A request that the model client has in flight.

use std::time::Duration;

use wire::Owner;

use crate::client::event::SessionId;

/// The connection, owner and time with which an unanswered request was sent.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) session: SessionId,
    pub(super) owner: Owner,
    pub(super) at: Duration,
}
