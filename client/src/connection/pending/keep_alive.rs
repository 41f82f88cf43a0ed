//! The one keep-alive that checks a connection whose node still names a former leader.
//!
//! Handles: *a successor whose machine was reset.* The connection to it is dead, so it would never
//! announce that its node now leads. The machine answers the byte with a reset, and the client
//! dials again. That is safe: servers ignore a keep-alive, and an idle connection has no call to
//! lose. One that is not idle has written a request, which has the same effect.

use std::time::Duration;

use tokio::time::Instant;

/// A former leader may be closing the connection, and a reset could discard its refusals.
const DELAY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum KeepAlive {
    #[default]
    Unneeded,
    Scheduled(Instant),
    Due,
}

impl KeepAlive {
    pub(super) fn schedule(&mut self, now: Instant) {
        *self = Self::Scheduled(now + DELAY);
    }

    pub(super) fn next_tick(self) -> Option<Instant> {
        match self {
            Self::Scheduled(due) => Some(due),
            Self::Unneeded | Self::Due => None,
        }
    }

    pub(super) fn tick(&mut self, now: Instant, is_idle: bool) {
        if self.next_tick().is_some_and(|due| due <= now) {
            *self = if is_idle { Self::Due } else { Self::Unneeded };
        }
    }

    /// Appends the byte if it is due. `out` must end with a whole frame.
    pub(super) fn encode(&mut self, out: &mut Vec<u8>) {
        if *self == Self::Due {
            out.push(b'\n');
            *self = Self::Unneeded;
        }
    }
}
