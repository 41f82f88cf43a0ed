//! The routes: each makes one request of protocol level 2, and words its reply.
//!
//! Fault handled: *a request that a proxy or `curl --retry` sends twice.* Without a claim the two
//! are separate acquires. With one they have the same attempt, so the lock table refuses the later.
//! A release names token and claim, so it cannot end a newer grant. The server withdraws a whole
//! claim only if it drew the claim itself, when no caller can hold a grant under it.

use std::sync::Arc;

use hyper::body::Bytes;
use hyper::{Method, Uri};
use serde_json::{Value, json};
use wire::level3::{
    Acquire, CLAIM_BYTES, Cause, Claim, HOLDERS_MAX, Label, Limit, Renew, Reply, Request, Version,
    Watch, Withdraw,
};
use wire::{Key, LEASE_SECONDS_MAX, Lease, Owner, Wait};

use super::fields::{Fields, parse_claim};
use super::gateway::{Failure, Gateway};
use super::handle::Handle;
use super::own_lease::own_lease;
use super::problem::{Code, Problem};
use super::relay::Caller;
use super::shared::Shared;

const DESCRIPTION: &str = include_str!("openapi.json");

const LEASE_SECONDS_DEFAULT: u8 = 30;

/// Each request has a session of its own, so one owner does for all.
const OWNER: Owner = Owner(1);

const ENDED: &str = "the grant has ended: it was released or replaced, or its lease expired";

/// A path of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Acquire,
    Renew,
    Release,
    Holders,
    Description,
}

impl Route {
    pub(super) fn of_path(path: &str) -> Option<Self> {
        match path {
            "/v1/acquire" => Some(Self::Acquire),
            "/v1/renew" => Some(Self::Renew),
            "/v1/release" => Some(Self::Release),
            "/v1/holders" => Some(Self::Holders),
            "/openapi.json" => Some(Self::Description),
            _ => None,
        }
    }

    pub(super) fn method(self) -> Method {
        match self {
            Self::Acquire | Self::Renew | Self::Release => Method::POST,
            Self::Holders | Self::Description => Method::GET,
        }
    }

    /// Returns true for the requests that a node serves even above its connection limits.
    pub(super) fn is_for_holders(self) -> bool {
        matches!(self, Self::Renew | Self::Release)
    }

    /// Returns `route` if there is one and it takes `method`.
    pub(super) fn check(route: Option<Self>, method: &Method) -> Result<Self, Problem> {
        let unknown = || Code::NotFound.because("no such path; GET /openapi.json lists them");
        let route = route.ok_or_else(unknown)?;
        match route.method() {
            allowed if allowed == *method => Ok(route),
            allowed => Err(Code::MethodNotAllowed.because(format!("this path takes {allowed}"))),
        }
    }

    /// Returns the response of a route that needs no token.
    pub(super) fn public_document(self) -> Option<Bytes> {
        (self == Self::Description).then_some(Bytes::from_static(DESCRIPTION.as_bytes()))
    }

    /// Returns the JSON body of the response.
    pub(super) async fn serve(
        self,
        shared: &Shared,
        caller: &Arc<Caller>,
        uri: &Uri,
        body: &[u8],
    ) -> Result<Bytes, Problem> {
        let gateway = &shared.gateway;
        let answer = match self {
            Self::Acquire => acquire(gateway, caller, body).await,
            Self::Renew => renew(shared, caller, body).await,
            Self::Release => release(gateway, caller, body).await,
            Self::Holders => return holders(shared, caller, uri).await,
            Self::Description => return Ok(DESCRIPTION.into()),
        };
        let mut line = serde_json::to_vec(&answer?).expect("a JSON value always encodes");
        line.push(b'\n');
        Ok(line.into())
    }
}

async fn acquire(
    gateway: &Arc<Gateway>,
    caller: &Arc<Caller>,
    body: &[u8],
) -> Result<Value, Problem> {
    let known = ["key", "lease", "wait", "label", "limit", "claim", "attempt"];
    let fields = Fields::of_body(body, &known)?;
    let key = fields.required("key", str::parse::<Key>)?;
    let chosen = fields.text("claim", parse_claim)?;
    let attempt = fields.number("attempt", 1..=u32::MAX)?;
    if attempt.is_some() && chosen.is_none() {
        return Err(Code::BadRequest.because("`attempt` needs a `claim`"));
    }
    let limit = fields.number("limit", 1..=HOLDERS_MAX)?.unwrap_or(1);
    let (lease, claim) = (lease(&fields)?, chosen.map_or_else(draw_claim, Ok)?);
    let request = Request::Claim(Acquire {
        wait: wait(&fields)?,
        lease,
        owner: OWNER,
        limit: Limit::new(limit).expect("it is within the bounds"),
        claim,
        attempt: attempt.unwrap_or(1),
        key: key.clone(),
        label: fields
            .text("label", str::parse::<Label>)?
            .unwrap_or_default(),
    });
    match gateway.call(caller, request).await {
        Ok(Reply::Claimed {
            token, waited_ms, ..
        }) => Ok(json!({
            "token": token.get().to_string(),
            "handle": Handle { token, claim, key }.encode(),
            "lease_ms": u64::from(waited_ms) + 1000 * u64::from(lease.seconds()),
        })),
        Err(Failure::Unknown) if chosen.is_some() => Err(Code::OutcomeUnknown.because(
            "the lock may have been granted: retry with the same claim and a higher `attempt`",
        )),
        Err(Failure::Unknown) => {
            let withdrawal = Withdraw {
                owner: OWNER,
                token: None,
                claim,
                key,
            };
            gateway.withdraw_in_background(caller, withdrawal);
            Err(Code::OutcomeUnknown
                .because("the lock may have been granted, and is being withdrawn: retry"))
        }
        other => Err(problem(other)),
    }
}

async fn renew(shared: &Shared, caller: &Caller, body: &[u8]) -> Result<Value, Problem> {
    let fields = Fields::of_body(body, &["handle", "lease"])?;
    let (handle, mut lease) = (handle(&fields)?, lease(&fields)?);
    if !fields.has("lease")
        && let Some(own) = own_lease(&shared.queries, &handle).await
        && own.seconds() > lease.seconds()
    {
        lease = own;
    }
    let Handle { token, claim, key } = handle;
    let request = Request::Renew(Renew {
        lease,
        owner: OWNER,
        token,
        claim,
        key,
    });
    match shared.gateway.call(caller, request).await {
        Ok(Reply::Renewed { lease_ms, .. }) => Ok(json!({ "lease_ms": lease_ms })),
        other => Err(problem(other)),
    }
}

async fn release(gateway: &Gateway, caller: &Caller, body: &[u8]) -> Result<Value, Problem> {
    let Handle { token, claim, key } = handle(&Fields::of_body(body, &["handle"])?)?;
    let request = Request::Withdraw(Withdraw {
        owner: OWNER,
        token: Some(token),
        claim,
        key,
    });
    match gateway.call(caller, request).await {
        Ok(Reply::Withdrawn { released: true, .. }) => Ok(json!({ "released": true })),
        Ok(Reply::Withdrawn { .. }) => Err(Code::Ended.because(ENDED)),
        other => Err(problem(other)),
    }
}

async fn holders(shared: &Shared, caller: &Caller, uri: &Uri) -> Result<Bytes, Problem> {
    let fields = Fields::of_query(uri, &["key", "after", "wait"])?;
    let after = fields.number("after", 0..=u64::MAX)?;
    let request = Request::Watch(Watch {
        wait: wait(&fields)?,
        owner: OWNER,
        after: after.map_or(Version::NONE, Version),
        key: fields.required("key", str::parse)?,
    });
    match shared.gateway.call(caller, request).await {
        Ok(Reply::Holders { holders, key, .. }) => shared.lists.body(key, &holders),
        other => Err(problem(other)),
    }
}

fn lease(fields: &Fields) -> Result<Lease, Problem> {
    let seconds = fields.number("lease", 1..=LEASE_SECONDS_MAX)?;
    let lease = Lease::from_seconds(seconds.unwrap_or(LEASE_SECONDS_DEFAULT));
    Ok(lease.expect("it is within the bounds"))
}

fn wait(fields: &Fields) -> Result<Wait, Problem> {
    Ok(Wait(fields.number("wait", 0..=u8::MAX)?.unwrap_or(0)))
}

fn handle(fields: &Fields) -> Result<Handle, Problem> {
    let parse = |text: &str| Handle::decode(text).ok_or("it is not a handle from /v1/acquire");
    fields.required("handle", parse)
}

fn draw_claim() -> Result<Claim, Problem> {
    let mut bytes = [0; CLAIM_BYTES];
    let drawn = getrandom::fill(&mut bytes)
        .ok()
        .and_then(|()| Claim::new(bytes));
    drawn.ok_or_else(|| Code::Limit.because("this node has no random bytes for a claim"))
}

/// Words an outcome that is no success.
fn problem(outcome: Result<Reply, Failure>) -> Problem {
    match outcome {
        Ok(Reply::TimedOut { .. }) => Code::Held.because("the key is held, and the wait expired"),
        Ok(Reply::Refused { cause, .. }) => refusal(cause),
        Err(Failure::NoLeader) => {
            Code::NoLeader.because("this node cannot reach a leader; nothing was changed")
        }
        Err(Failure::NotUpgraded) => Code::NotUpgraded.because(
            "the cluster has not switched to format version 2; it does so when all members have \
             run this release for CLUSTER_DOWNGRADE_MINUTES",
        ),
        Err(Failure::Unauthorized) => {
            Code::Unauthorized.because("the leader does not accept this bearer token")
        }
        Ok(_) | Err(Failure::Unknown) => {
            Code::OutcomeUnknown.because("the leader did not answer; it is safe to retry")
        }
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
        Cause::HeldByName => (Code::Repeated, "this holder name already holds the key"),
        Cause::StickyLimit => (Code::Limit, "the limit of 16,384 sticky locks is reached"),
        Cause::Ended => (Code::Ended, ENDED),
    };
    code.because(detail)
}
