//! Checks an *outdated* connection, whose node still names a former leader although another node
//! has announced a new one. If the session is idle 500 ms later, it writes one *keep-alive*, a lone
//! newline.
//!
//! Handles: a new leader whose machine was reset earlier. The connection to it is dead, so its
//! announcement would never arrive. The machine replies to the keep-alive with a TCP reset, and the
//! client dials again. That is safe: servers ignore a keep-alive, and an idle connection has no
//! call to lose. A connection that is not idle has written a request, which has the same effect.
//!
//! Handles: a keep-alive that is never acknowledged. The kernel then stops its own probes, and
//! keeps the dead connection for minutes, by which time its node may lead again. So a connection
//! that is still outdated, silent and idle 5 s later is replaced. That is safe: it has no call to
//! lose, and a healthy node would have announced the new leader. The time is counted in ticks, so a
//! pause of this process counts as one tick.

use std::time::Duration;

use tokio::time::Instant;

use super::liveness::{ANSWER_TICKS, TICK};

/// The time before the keep-alive. A former leader may be closing the connection, and a write could
/// then cause a reset that discards its refusals.
const DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct KeepAlive {
    state: State,
    /// True if no byte has arrived since the connection became outdated.
    is_silent: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unneeded,
    /// The keep-alive is due at this time, if the connection is idle then.
    Scheduled(Instant),
    /// The keep-alive is waiting for the socket.
    Due,
    /// The keep-alive was written, and the node has `ticks_left` to send anything.
    Sent { next_tick: Instant, ticks_left: u32 },
    /// The node stayed silent, so the session may have to be replaced.
    Unanswered,
}

impl KeepAlive {
    /// Starts the check, because the connection has become outdated.
    pub(super) fn schedule(&mut self, now: Instant) {
        (self.state, self.is_silent) = (State::Scheduled(now + DELAY), true);
    }

    /// Notes that bytes have arrived.
    pub(super) fn received(&mut self) {
        self.is_silent = false;
    }

    pub(super) fn next_tick(&self) -> Option<Instant> {
        match self.state {
            State::Scheduled(next_tick) | State::Sent { next_tick, .. } => Some(next_tick),
            State::Unneeded | State::Due | State::Unanswered => None,
        }
    }

    /// Advances the check if its timer is due. `is_idle` is true if the session has no requests.
    pub(super) fn tick(&mut self, now: Instant, is_idle: bool) {
        if self.next_tick().is_none_or(|due| due > now) {
            return;
        }
        self.state = match self.state {
            State::Scheduled(_) if is_idle => State::Due,
            State::Sent { .. } if !self.is_silent => State::Unneeded,
            State::Sent { ticks_left, .. } if ticks_left > 1 => State::Sent {
                next_tick: now + TICK,
                ticks_left: ticks_left - 1,
            },
            State::Sent { .. } if is_idle => State::Unanswered,
            // The session has requests, whose own time limits will detect a dead connection.
            _ => State::Unneeded,
        };
    }

    pub(super) fn is_due(&self) -> bool {
        self.state == State::Due
    }

    /// Returns true once, after the tick that found the connection silent and idle for too long.
    pub(super) fn take_unanswered(&mut self) -> bool {
        let is_unanswered = self.state == State::Unanswered;
        if is_unanswered {
            self.state = State::Unneeded;
        }
        is_unanswered
    }

    /// Appends the byte if it is due. `out` must end with a whole frame.
    pub(super) fn encode(&mut self, out: &mut Vec<u8>, now: Instant) {
        if self.is_due() {
            out.push(b'\n');
            self.state = State::Sent {
                next_tick: now + TICK,
                ticks_left: ANSWER_TICKS,
            };
        }
    }
}
