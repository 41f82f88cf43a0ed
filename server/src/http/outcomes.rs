//! Converts refusals and failures into the errors of the HTTP API.

use wire::{Attributes, Cause, Reply, name};

use super::gateway::{Failure, Outcome};
use super::problem::{Code, Problem};

pub(super) const ENDED: &str =
    "the grant has ended: it was released or replaced, or its lease expired";

const NOT_UPGRADED: &str = "this request needs a newer format version, and the cluster cannot \
    switch to it while a member is down or runs an older release. `ticketing status` names that \
    member: start, upgrade or remove it";

/// Returns the error for an unsuccessful outcome.
pub(super) fn problem(outcome: Outcome) -> Problem {
    match outcome {
        Ok(Reply::TimedOut { .. }) => Code::Held.because("the key is held, and the wait expired"),
        Ok(Reply::Refused { cause, .. }) => refusal(cause),
        Err(Failure::NoLeader) => {
            Code::NoLeader.because("this node cannot reach a leader; nothing was changed")
        }
        Err(Failure::NotUpgraded) => Code::NotUpgraded.because(NOT_UPGRADED),
        Err(Failure::Unauthorized) => {
            Code::Unauthorized.because("the leader does not accept this bearer token")
        }
        Ok(_) | Err(Failure::Unknown) => {
            Code::OutcomeUnknown.because("the leader did not answer; it is safe to retry")
        }
    }
}

/// Like [`problem`], for a step of a run and the attributes of its reply.
pub(super) fn run_problem((outcome, attributes): (Outcome, Attributes)) -> Problem {
    if let Some(message) = attributes.get(name::MESSAGE) {
        let code = match attributes.get(name::CAUSE) {
            Some(name::UNKNOWN_ATTRIBUTE) => Code::NotUpgraded,
            Some(name::SLOW_CLOCK | name::VOLATILE) => Code::Forbidden,
            _ => Code::BadRequest,
        };
        return code.because(message.to_owned());
    }
    let problem = problem(outcome);
    match problem.code {
        Code::Forbidden => problem.and(". A `remember` above 250 s needs the right `sticky`"),
        _ => problem,
    }
}

fn refusal(cause: Cause) -> Problem {
    let (code, detail) = match cause {
        // An HTTP request sends no ping, so it is never silent.
        Cause::Limit | Cause::Silent => (
            Code::Limit,
            "a limit of the server or the identity's quota is reached",
        ),
        Cause::Quarantine => (
            Code::Quarantine,
            "the cluster was recovered, and grants nothing until earlier leases have expired",
        ),
        Cause::DiskFull => (Code::DiskFull, "the leader's disk is full"),
        Cause::Forbidden => (
            Code::Forbidden,
            "the identity lacks the right or the key's prefix, or the lease exceeds its maximum \
             hold",
        ),
        Cause::Repeated => (
            Code::Repeated,
            "this claim already holds the key or waits for it: if you did not get that response, \
             retry with a higher `attempt`",
        ),
        Cause::Superseded => (
            Code::Superseded,
            "a higher attempt under this claim has taken this request's place",
        ),
        Cause::HeldByName => (
            Code::HeldByName,
            "this holder already holds the key with a greater `limit`: release it first",
        ),
        Cause::StickyLimit => (
            Code::Limit,
            "the limit on sticky locks and records is reached",
        ),
        Cause::Ended => (Code::Ended, ENDED),
    };
    code.because(detail)
}
