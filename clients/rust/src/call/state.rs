//! The states of one acquire, as a table: its state and an event give what is done next.
//!
//! Faults answered: a request that is sent twice; a caller that is told "not acquired" of a lock
//! that was or will be granted to it; a grant that no caller knows of. The table answers them by
//! its shape:
//!
//! - Only two requests may go to another connection: one of which no byte was sent
//!   ([`AcquireState::Unsent`]), and one that the server refused together with its whole session.
//! - From [`AcquireState::MaybeSent`] on only an answer is definitive. After a deadline, a dropped
//!   future or a lost connection the outcome is unknown, and the caller is told so.
//! - If the connection is slow, the server's answer that the wait is over is still on its way when
//!   the caller's deadline passes. So the caller waits for one round trip more
//!   ([`AcquireState::Late`]). In this time it can only learn that it does not have the lock: a
//!   grant that comes then is released.
//! - A request whose caller is gone ([`AcquireState::Abandoned`]) still gets an answer. A grant is
//!   released, a refusal ends the request. If neither comes in time, the session is closed, which
//!   removes the request from the server's queue. As long as other calls wait on the session, that
//!   is only done when the request's own wait is over and the server still says nothing.
//! - A request under a claim whose caller retries ([`AcquireState::Replaceable`]) is cancelled as
//!   soon as another node leads. The caller then sends a higher attempt, which is another request.
//!   A grant under a claim is never released by its token, but left to [`crate::call::claim`].
//!
//! At any time one task changes a request (its session's, or the one that has the dispatcher's
//! lock), so no two events meet. The caller takes the last step: [`check_grant`] judges an answer
//! that came in time and is noticed late, and a grant that is refused there is released.

use std::time::Duration;

use tokio::time::Instant;

use crate::Error;

/// The state of an acquire without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcquireState {
    /// No byte of it was sent.
    Unsent,
    /// A byte may have been sent, and its caller waits.
    MaybeSent,
    /// As [`Self::MaybeSent`], but under a claim, and its caller retries.
    Replaceable,
    /// A byte may have been sent. The deadline has passed, and the caller waits for a refusal.
    Late,
    /// A byte may have been sent, and no caller waits any more.
    Abandoned,
}

/// An event that changes an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcquireEvent {
    /// The deadline passed: that of the call, or the later one of a late or cancelled request.
    Deadline,
    /// The caller dropped its future.
    CallerDropped,
    /// The client is being closed.
    Closing,
    /// The server granted it.
    Granted,
    /// The server says that the wait is over, or has dropped it because this client was silent.
    TimedOut,
    /// The server is at a limit.
    Busy,
    /// The identity may not make this request.
    Forbidden,
    /// The server says that a higher attempt or a withdrawal has overtaken it.
    Overtaken,
    /// Another node leads now.
    LeaderChanged,
    /// The server refused the session with all that is unanswered on it.
    SessionRefused,
    /// The server refused the auth token, and so all that was sent behind it.
    AuthRefused,
    /// The connection ended in any other way.
    SessionLost,
}

/// The way in which an acquire fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcquireFailure {
    Timeout,
    /// No server that leads took it in time.
    Unserved,
    Busy,
    Forbidden,
    Indeterminate,
    Auth,
    Closed,
}

impl From<AcquireFailure> for Error {
    fn from(failure: AcquireFailure) -> Self {
        match failure {
            AcquireFailure::Timeout => Self::Timeout,
            AcquireFailure::Unserved => Self::NoLeader,
            AcquireFailure::Busy => Self::Busy,
            AcquireFailure::Forbidden => Self::Forbidden,
            AcquireFailure::Indeterminate => Self::Indeterminate,
            AcquireFailure::Auth => Self::Auth,
            AcquireFailure::Closed => Self::Closed,
        }
    }
}

/// The action that follows an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcquireAction {
    /// The request ends; its caller, if one waits, gets this failure.
    Fail(AcquireFailure),
    /// The request ends, and no caller waits for it.
    Forget,
    /// Nothing changes.
    Keep,
    /// The caller waits for a refusal for one round trip more.
    AwaitRefusal,
    /// The caller, if one waits, gets `Indeterminate`. The answer is awaited a little longer.
    Abandon,
    /// The caller gets the grant.
    Deliver,
    /// The grant is released in the background. An unsent request goes on; otherwise the caller, if
    /// one waits, gets `Indeterminate`.
    ReleaseGrant,
    /// The same request goes to another connection.
    Reroute,
    /// The answer is too late: the session is closed.
    CloseSession,
    /// The server has answered a request that it did not get: the session is closed.
    ProtocolError,
}

/// Returns what is done with an acquire in this state after this event.
pub(crate) fn react(state: AcquireState, event: AcquireEvent) -> AcquireAction {
    use AcquireAction::*;
    use AcquireEvent::*;
    use AcquireState::*;

    match (state, event) {
        (Unsent, Deadline) => Fail(AcquireFailure::Unserved),
        (Unsent, CallerDropped) => Forget,
        (Unsent, Closing) => Fail(AcquireFailure::Closed),
        (Unsent, Granted) => ReleaseGrant,
        (Unsent, TimedOut | Busy | Forbidden | Overtaken) => ProtocolError,
        (Unsent, LeaderChanged | SessionRefused | AuthRefused | SessionLost) => Reroute,

        (Replaceable, LeaderChanged) => Abandon,
        (MaybeSent | Late | Abandoned, LeaderChanged) => Keep,

        (MaybeSent | Replaceable, Deadline) => AwaitRefusal,
        (MaybeSent | Replaceable, Granted) => Deliver,
        (MaybeSent | Replaceable, SessionRefused) | (Replaceable, AuthRefused) => Reroute,

        (Late, Deadline) => Abandon,
        (Late, Granted) => ReleaseGrant,
        (Late, SessionRefused) => Fail(AcquireFailure::Unserved),

        (MaybeSent | Replaceable | Late, CallerDropped | Closing) => Abandon,
        (MaybeSent | Replaceable | Late, TimedOut) => Fail(AcquireFailure::Timeout),
        (MaybeSent | Replaceable | Late, Busy) => Fail(AcquireFailure::Busy),
        (MaybeSent | Replaceable | Late, Forbidden) => Fail(AcquireFailure::Forbidden),
        // This client overtakes only requests that it has cancelled.
        (MaybeSent | Replaceable | Late, Overtaken) => ProtocolError,
        (MaybeSent | Late, AuthRefused) => Fail(AcquireFailure::Auth),
        (MaybeSent | Replaceable | Late, SessionLost) => Fail(AcquireFailure::Indeterminate),

        (Abandoned, Deadline) => CloseSession,
        // It is cancelled already; its deadline stays.
        (Abandoned, CallerDropped | Closing) => Abandon,
        (Abandoned, Granted) => ReleaseGrant,
        (Abandoned, TimedOut | Busy | Forbidden | Overtaken) => Forget,
        (Abandoned, SessionRefused | AuthRefused | SessionLost) => Forget,
    }
}

/// Checks a grant that the caller notices at `now`, with `remaining` left of its lease. If this
/// fails, the caller does not get the grant, and it is released in the background.
pub(crate) fn check_grant(
    now: Instant,
    deadline: Instant,
    remaining: Duration,
    budget: Duration,
) -> Result<(), Error> {
    if now > deadline {
        Err(Error::Indeterminate)
    } else if remaining.is_zero() || remaining < budget {
        Err(Error::InsufficientLease { granted: true })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::AcquireAction::*;
    use super::AcquireEvent::*;
    use super::AcquireState::*;
    use super::*;

    const STATES: [AcquireState; 5] = [Unsent, MaybeSent, Replaceable, Late, Abandoned];
    const EVENTS: [AcquireEvent; 12] = [
        Deadline,
        CallerDropped,
        Closing,
        Granted,
        TimedOut,
        Busy,
        Forbidden,
        Overtaken,
        LeaderChanged,
        SessionRefused,
        AuthRefused,
        SessionLost,
    ];

    /// Returns every pair that satisfies `condition`.
    fn pairs(
        condition: impl Fn(AcquireState, AcquireEvent, AcquireAction) -> bool,
    ) -> Vec<(AcquireState, AcquireEvent)> {
        let all = STATES
            .iter()
            .flat_map(|state| EVENTS.map(|event| (*state, event)));
        all.filter(|(state, event)| condition(*state, *event, react(*state, *event)))
            .collect()
    }

    #[test]
    fn what_may_have_been_sent_is_sent_again_only_after_a_refusal() {
        let again = pairs(|state, _, action| action == Reroute && state != Unsent);
        assert_eq!(
            again,
            [
                (MaybeSent, SessionRefused),
                (Replaceable, SessionRefused),
                (Replaceable, AuthRefused)
            ]
        );
    }

    #[test]
    fn a_definitive_failure_of_a_sent_request_rests_on_an_answer() {
        let definitive = pairs(|state, _, action| {
            state != Unsent
                && matches!(action, Fail(failure) if failure != AcquireFailure::Indeterminate)
        });
        assert_eq!(
            definitive,
            [
                (MaybeSent, TimedOut),
                (MaybeSent, Busy),
                (MaybeSent, Forbidden),
                (MaybeSent, AuthRefused),
                (Replaceable, TimedOut),
                (Replaceable, Busy),
                (Replaceable, Forbidden),
                (Late, TimedOut),
                (Late, Busy),
                (Late, Forbidden),
                (Late, SessionRefused),
                (Late, AuthRefused),
            ]
        );
    }

    #[test]
    fn every_grant_is_delivered_or_released() {
        for state in STATES {
            let taken = match state {
                MaybeSent | Replaceable => Deliver,
                Unsent | Late | Abandoned => ReleaseGrant,
            };
            assert_eq!(react(state, Granted), taken);
        }
    }

    #[test]
    fn only_a_missing_answer_to_a_cancelled_request_closes_a_session() {
        let closing = pairs(|_, _, action| action == CloseSession);
        assert_eq!(closing, [(Abandoned, Deadline)]);
    }

    #[test]
    fn a_caller_that_is_gone_is_told_nothing() {
        let told =
            pairs(|state, _, action| state == Abandoned && matches!(action, Fail(_) | Deliver));
        assert_eq!(told, []);
    }

    #[test]
    fn a_grant_that_is_noticed_late_or_with_too_little_left_is_refused() {
        let deadline = Instant::now();
        let ms = Duration::from_millis;
        let checked = |late, remaining, budget| {
            check_grant(deadline + ms(late), deadline, ms(remaining), ms(budget)).map_err(|error| {
                match error {
                    Error::Indeterminate => "indeterminate",
                    Error::InsufficientLease { granted: true } => "insufficient",
                    _ => "another",
                }
            })
        };
        assert_eq!(checked(0, 100, 100), Ok(()));
        assert_eq!(checked(1, 100, 100), Err("indeterminate"));
        assert_eq!(checked(0, 99, 100), Err("insufficient"));
        assert_eq!(checked(0, 0, 0), Err("insufficient"), "nothing is left");
        assert_eq!(checked(1, 0, 100), Err("indeterminate"), "the first reason");
    }
}
