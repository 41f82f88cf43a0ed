//! Converts refusals and failures into the errors of the HTTP API.
//!
//! A *refusal* is a reply in which the leader declines a request. A [`Failure`] means that there is
//! no usable reply. Both become a [`Problem`], which is the body of an error response.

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
        // A reply that the route did not expect proves nothing, so it counts as unknown too.
        Ok(_) | Err(Failure::Unknown) => {
            Code::OutcomeUnknown.because("the leader did not answer; it is safe to retry")
        }
    }
}

/// Like [`problem`], for a request that begins or finishes a run of a job. The reply to such a
/// request may have attributes.
pub(super) fn run_problem((outcome, attributes): (Outcome, Attributes)) -> Problem {
    // Some refusals carry their own message and cause as attributes.
    if let Some(message) = attributes.get(name::MESSAGE) {
        let code = match attributes.get(name::CAUSE) {
            // The leader does not know one of the attributes, or the cluster has not switched to
            // the format version that the attribute needs.
            Some(name::UNKNOWN_ATTRIBUTE) => Code::NotUpgraded,
            // The request is valid, but serving it could run the job twice.
            // - `SLOW_CLOCK`: this node, which chose the run by its own clock, is so far behind the
            //   leader that the run's record may have expired.
            // - `VOLATILE`: a server in single mode would forget the run at a restart.
            Some(name::SLOW_CLOCK | name::VOLATILE) => Code::Forbidden,
            // The remaining cause is an invalid attribute, such as a malformed schedule.
            _ => Code::BadRequest,
        };
        return code.because(message.to_owned());
    }
    let problem = problem(outcome);
    match problem.code {
        // The refusal does not say which right is missing, so mention the one that is easy to
        // overlook.
        Code::Forbidden => problem.and(". A `remember` above 250 s needs the right `sticky`"),
        _ => problem,
    }
}

fn refusal(cause: Cause) -> Problem {
    let (code, detail) = match cause {
        // `Silent` refuses the waiters of a client that has stopped sending pings. An HTTP request
        // sends none, so this cause cannot occur, and is listed only for completeness.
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
