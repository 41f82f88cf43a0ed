//! The states of one attempt of an acquire, as a table. [`react`] maps a state and an event to an
//! action, and the session that has the attempt carries the action out.
//!
//! Handles: a request that is sent twice; a caller that gets "not acquired" for a lock that was or
//! will be granted to it; a grant that no caller knows of. The table follows these rules:
//!
//! - A request may move to another connection in only two cases: no byte of it was sent
//!   ([`AcquireState::Unsent`]), or the server refused it together with its whole session.
//! - Once a byte may have been sent ([`AcquireState::MaybeSent`]), only a reply is definitive.
//!   After a deadline, a dropped future or a lost connection, the outcome is unknown, and a caller
//!   that still waits gets `Indeterminate`.
//! - On a slow connection, the server's timeout is still in transit when the caller's deadline
//!   passes. So the caller waits for one more round trip ([`AcquireState::Late`]). In this time it
//!   can only learn that it does not have the lock: a grant that arrives then is released.
//! - A request whose caller is gone ([`AcquireState::Abandoned`]) stays on its connection, to await
//!   its reply. A grant is released, and a refusal ends the request. If neither arrives in time,
//!   the session is closed, which removes the request from the server's queue. While other calls
//!   use the session, that happens only after the request's own wait has expired.
//! - If the request has a claim and its caller retries ([`AcquireState::Replaceable`]), it is
//!   abandoned as soon as another node leads. The caller then sends its next attempt, which is a
//!   new request. An unwanted grant with a claim is never released by its token, but left to
//!   [`crate::call::claim`].
//!
//! Only one task at a time changes a request (its session's, or the one that has the dispatcher's
//! lock), so events cannot race. The caller takes the last step: a grant may arrive in time and be
//! noticed late, so [`check_grant`] checks it again. A grant that fails that check is released.

use std::time::Duration;

use tokio::time::Instant;

use crate::Error;

/// The state of an attempt that has no reply yet.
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
    /// The deadline passed: that of the call, or the later one of a late or abandoned request.
    Deadline,
    /// The caller dropped its future.
    CallerDropped,
    /// The client is being closed.
    Closing,
    /// The server granted it.
    Granted,
    /// The request's wait has expired on the server, or the server has dropped the request because
    /// this client was silent.
    TimedOut,
    /// The server is at a limit.
    Busy,
    /// The identity may not make this request.
    Forbidden,
    /// The server replied that a later attempt or a withdrawal has overtaken the request.
    Overtaken,
    /// Another node leads now.
    LeaderChanged,
    /// The server refused the session and all its unanswered requests, as a follower does.
    SessionRefused,
    /// The server refused the auth token, and so every request that was sent after it.
    AuthRefused,
    /// The connection ended in any other way.
    SessionLost,
}

/// The way in which an acquire fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcquireFailure {
    Timeout,
    /// No leader received the request before its deadline.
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
    /// The caller, if one waits, gets `Indeterminate`. The request stays on its connection, to
    /// await its reply.
    Abandon,
    /// The caller gets the grant.
    Deliver,
    /// The grant is released in the background. An unsent request is not affected, because the
    /// grant cannot be its own. Otherwise the caller, if one waits, gets `Indeterminate`.
    ReleaseGrant,
    /// The same request goes to another connection.
    Reroute,
    /// The reply is overdue, so the session is closed.
    CloseSession,
    /// The reply is impossible in this state, so the session is closed.
    ProtocolError,
}

/// Returns the action for an attempt in this state after this event.
pub(crate) fn react(state: AcquireState, event: AcquireEvent) -> AcquireAction {
    use AcquireAction::*;
    use AcquireEvent::*;
    use AcquireState::*;

    match (state, event) {
        // Nothing was sent, so every failure is definitive, and another connection is safe.
        (Unsent, Deadline) => Fail(AcquireFailure::Unserved),
        (Unsent, CallerDropped) => Forget,
        (Unsent, Closing) => Fail(AcquireFailure::Closed),
        (Unsent, Granted) => ReleaseGrant,
        (Unsent, TimedOut | Busy | Forbidden | Overtaken) => ProtocolError,
        (Unsent, LeaderChanged | SessionRefused | AuthRefused | SessionLost) => Reroute,

        // The former leader may have granted the request. Only a next attempt under the same claim
        // could replace that grant, so any other request waits for its reply.
        (Replaceable, LeaderChanged) => Abandon,
        (MaybeSent | Late | Abandoned, LeaderChanged) => Keep,

        (MaybeSent | Replaceable, Deadline) => AwaitRefusal,
        (MaybeSent | Replaceable, Granted) => Deliver,
        // A refused session granted nothing. A call that retries may also wait for a new auth
        // token.
        (MaybeSent | Replaceable, SessionRefused) | (Replaceable, AuthRefused) => Reroute,

        (Late, Deadline) => Abandon,
        (Late, Granted) => ReleaseGrant,
        (Late, SessionRefused) => Fail(AcquireFailure::Unserved),

        (MaybeSent | Replaceable | Late, CallerDropped | Closing) => Abandon,
        (MaybeSent | Replaceable | Late, TimedOut) => Fail(AcquireFailure::Timeout),
        (MaybeSent | Replaceable | Late, Busy) => Fail(AcquireFailure::Busy),
        (MaybeSent | Replaceable | Late, Forbidden) => Fail(AcquireFailure::Forbidden),
        // This client overtakes only requests that it has abandoned.
        (MaybeSent | Replaceable | Late, Overtaken) => ProtocolError,
        (MaybeSent | Late, AuthRefused) => Fail(AcquireFailure::Auth),
        (MaybeSent | Replaceable | Late, SessionLost) => Fail(AcquireFailure::Indeterminate),

        (Abandoned, Deadline) => CloseSession,
        // Abandoning a request again does not move its deadline.
        (Abandoned, CallerDropped | Closing) => Abandon,
        (Abandoned, Granted) => ReleaseGrant,
        (Abandoned, TimedOut | Busy | Forbidden | Overtaken) => Forget,
        (Abandoned, SessionRefused | AuthRefused | SessionLost) => Forget,
    }
}

/// Checks a grant that the caller notices at `now`: it must not be after the call's `deadline`, and
/// the `remaining` lease must cover the work `budget`. If the check fails, the caller does not get
/// the grant, and it is released in the background.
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
