//! The one keep-alive that checks a connection whose node still names a former leader.
//!
//! Handles: *a successor whose machine was reset.* The connection to it is dead, so it would never
//! announce that its node now leads. The machine answers the byte with a reset, and the client
//! dials again. That is safe: servers ignore a keep-alive, and an idle connection has no call to
//! lose. One that is not idle has written a request, which has the same effect.
//!
//! Handles: *a keep-alive that is never acknowledged.* The kernel then stops its own probes, and
//! keeps the dead connection for minutes, until its node may lead again. So a connection that is
//! still outdated, silent and idle 5 s later is replaced. That is safe: it has no call to lose, and
//! a healthy node would have announced the new leader. The time is counted in ticks, so a pause of
//! this process counts as one.

use std::time::Duration;

use tokio::time::Instant;

use super::liveness::{ANSWER_TICKS, TICK};

/// A former leader may be closing the connection, and a reset could discard its refusals.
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
    Scheduled(Instant),
    Due,
    Sent {
        next_tick: Instant,
        ticks_left: u32,
    },
    Unanswered,
}

impl KeepAlive {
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
