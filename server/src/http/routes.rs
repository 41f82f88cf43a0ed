//! The routes of the API. Each sends one request of protocol level 2, and converts the reply to
//! JSON. Requests with a holder name go to [`sticky`], and runs go to [`once`].
//!
//! A grant's response includes a *handle*, a string that encodes the key, the token and the claim.
//! The caller sends it back to renew or release. A release is sent to the leader as a *withdrawal*,
//! which ends what a claim holds.
//!
//! # Requests that arrive twice
//!
//! A proxy or `curl --retry` may send a request twice.
//!
//! - If an acquire has no claim, the server generates one for each copy, so they are separate
//!   acquires.
//! - If an acquire has a claim, both copies have the same attempt number, so the lock table refuses
//!   the second.
//! - A release names both the token and the claim, so a late copy cannot end a newer grant.
//!
//! A withdrawal without a token would end any grant of its claim, even one that the caller's retry
//! has obtained since. So the server omits the token only for a claim that it generated itself,
//! which no caller can retry with.

use std::sync::Arc;

use hyper::body::Bytes;
use hyper::{Method, Uri};
use serde_json::{Value, json};
use wire::{
    ClaimedAcquire, Envelope, Key, Label, Lease, Limit, Renew, Reply, Request, Version, Watch,
    Withdraw, name,
};

use super::fields::{Fields, draw_claim, parse_claim, refuse_query};
use super::gateway::{Failure, Gateway, OWNER};
use super::handle::Handle;
use super::outcomes::{ENDED, problem};
use super::own_lease::own_lease;
use super::problem::{Code, Problem};
use super::relay::Caller;
use super::shared::Shared;
use super::{once, sticky};

const DESCRIPTION: &str = include_str!("openapi.json");

const NEEDS_LEASE: &str = "`lease` is required, because the lock expires unless you renew it: add \
                           how many seconds it must last, such as \"lease\": 120";

/// A path of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Acquire,
    Renew,
    Release,
    Once,
    Finish,
    Holders,
    Description,
    Ready,
}

impl Route {
    pub(super) fn of_path(path: &str) -> Option<Self> {
        match path {
            "/v1/acquire" => Some(Self::Acquire),
            "/v1/renew" => Some(Self::Renew),
            "/v1/release" => Some(Self::Release),
            "/v1/once" => Some(Self::Once),
            "/v1/finish" => Some(Self::Finish),
            "/v1/holders" => Some(Self::Holders),
            "/openapi.json" => Some(Self::Description),
            "/readyz" => Some(Self::Ready),
            _ => None,
        }
    }

    pub(super) fn method(self) -> Method {
        match self {
            Self::Acquire | Self::Renew | Self::Release | Self::Once | Self::Finish => Method::POST,
            Self::Holders | Self::Description | Self::Ready => Method::GET,
        }
    }

    /// Returns true for the requests that a node serves even above its connection limits.
    pub(super) fn is_for_holders(self) -> bool {
        matches!(self, Self::Renew | Self::Release | Self::Finish)
    }

    /// Returns `route` if there is one and it takes `method`.
    pub(super) fn check(route: Option<Self>, method: &Method) -> Result<Self, Problem> {
        let unknown = || Code::NotFound.because("no such path; GET /openapi.json lists them");
        let route = route.ok_or_else(unknown)?;
        match route.method() {
            allowed if allowed == *method => Ok(route),
            // Some proxies check health with HEAD.
            _ if route == Self::Ready && method == Method::HEAD => Ok(route),
            allowed => Err(Code::MethodNotAllowed.because(format!("this path takes {allowed}"))),
        }
    }

    /// Returns true for the routes that need no auth token.
    pub(super) fn is_public(self) -> bool {
        matches!(self, Self::Description | Self::Ready)
    }

    /// Returns the JSON body of the response of a [public](Self::is_public) route.
    pub(super) fn serve_public(self, shared: &Shared, uri: &Uri) -> Result<Bytes, Problem> {
        refuse_query(uri)?;
        match self {
            Self::Ready => ready(shared),
            _ => Ok(DESCRIPTION.into()),
        }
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
        if self.method() == Method::POST {
            let hint = "; send the fields as a JSON object in the body";
            refuse_query(uri).map_err(|problem| problem.and(hint))?;
        }
        let answer = match self {
            Self::Acquire => acquire(shared, caller, body).await,
            Self::Renew => renew(shared, caller, body).await,
            Self::Release => release(gateway, caller, body).await,
            // Boxed, so that the future of every other request does not grow.
            Self::Once => Box::pin(once::begin(shared, caller, body)).await,
            Self::Finish => once::finish(gateway, caller, body).await,
            Self::Holders => return holders(shared, caller, uri).await,
            Self::Description | Self::Ready => return self.serve_public(shared, uri),
        };
        let mut line = serde_json::to_vec(&answer?).expect("a JSON value always encodes");
        line.push(b'\n');
        Ok(line.into())
    }
}

/// Tells a proxy whether this node can forward a request to a leader.
///
/// The admin endpoint's `/readyz` is stricter. Some of its conditions, such as a quarantine or low
/// disks, can fail on all nodes at once while renewals and releases still work. A proxy would then
/// have no node left, and the holders would lose their locks.
fn ready(shared: &Shared) -> Result<Bytes, Problem> {
    if shared.server.is_stopping() {
        Err(Code::NoLeader.because("this node is stopping"))
    } else if !shared.gateway.has_leader() {
        Err(Code::NoLeader.because("this node is not in contact with a leader or a quorum"))
    } else {
        Ok("{\"ready\":true}\n".into())
    }
}

async fn acquire(shared: &Shared, caller: &Arc<Caller>, body: &[u8]) -> Result<Value, Problem> {
    let known = [
        "key", "lease", "wait", "label", "limit", "claim", "attempt", "holder", "urgent", "literal",
    ];
    let fields = Fields::of_body(body, &known)?;
    // These two calls only validate. They refuse names that look like a script's mistake.
    fields.name("key")?;
    fields.name("holder")?;
    let is_urgent = fields.flag("urgent")? == Some(true);
    let gateway = &shared.gateway;
    let outcome = match fields.has("holder") {
        true => sticky::acquire(gateway, caller, &fields).await,
        false => acquire_with_claim(gateway, caller, &fields).await,
    };
    match outcome {
        Err(held) if held.code == Code::Held => {
            // List the current holders in the error, if they can be looked up.
            let (key, limit) = (fields.required("key", str::parse)?, fields.limit()?);
            let named = Box::pin(shared.lookups.refusal(gateway, caller, key, limit));
            Err(named.await.unwrap_or(held))
        }
        // The refusal does not say which right is missing, so mention the one that `urgent` needs.
        Err(problem) if is_urgent && problem.code == Code::Forbidden => {
            Err(problem.and(". `urgent` needs the right `urgent`"))
        }
        outcome => outcome,
    }
}

/// Serves an acquire without a `holder`. It uses the caller's claim, or else a random one.
async fn acquire_with_claim(
    gateway: &Arc<Gateway>,
    caller: &Arc<Caller>,
    fields: &Fields,
) -> Result<Value, Problem> {
    let key = fields.required("key", str::parse::<Key>)?;
    let chosen = fields.text("claim", parse_claim)?;
    let attempt = fields.attempt()?;
    let (lease, claim) = (lease(fields)?, chosen.map_or_else(draw_claim, Ok)?);
    let (wait, limit) = (fields.wait()?, fields.limit()?);
    let request = Request::Claim(ClaimedAcquire {
        wait,
        lease,
        owner: OWNER,
        limit,
        claim,
        attempt,
        key: key.clone(),
        label: fields
            .text("label", str::parse::<Label>)?
            .unwrap_or_default(),
    });
    let request = Envelope::new(request, fields.urgency()?);
    // This check comes last, so that an invalid field is reported before the missing `lease`.
    if !fields.has("lease") {
        return Err(Code::BadRequest.because(NEEDS_LEASE));
    }
    let (outcome, attributes) = gateway.call_with(caller, request, wait).await;
    let mut grant = match outcome {
        Ok(Reply::Claimed {
            token, waited_ms, ..
        }) => Ok(json!({
            "token": token.get().to_string(),
            "handle": Handle { token, claim, key }.encode(),
            // The caller counts from when it sent the request, so include the time that it waited.
            "lease_ms": u64::from(waited_ms) + 1000 * u64::from(lease.seconds()),
        })),
        // The caller knows its own claim, so its next attempt can replace any grant.
        Err(Failure::Unknown) if chosen.is_some() => Err(Code::OutcomeUnknown.because(
            "the lock may have been granted: retry with the same claim and a higher `attempt`",
        )),
        // Only this node knows the claim, so only this node can free a possible grant.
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
    }?;
    // A slot numbers the holders of a key from 0. The gateway does not ask the leader for the slot
    // of an exclusive lock, because it is always 0. Fill it in here, if the cluster has slots.
    let implied = (limit == Limit::EXCLUSIVE && gateway.has_slots()).then_some(0_u16);
    if let Some(slot) = attributes.parse(name::SLOT).or(implied) {
        grant["slot"] = slot.into();
    }
    Ok(grant)
}

async fn renew(shared: &Shared, caller: &Caller, body: &[u8]) -> Result<Value, Problem> {
    let fields = Fields::of_body(body, &["handle", "lease", "key", "holder"])?;
    if is_by_name(&fields)? {
        return sticky::renew(&shared.gateway, caller, &fields).await;
    }
    let (handle, mut lease) = (handle(&fields)?, lease(&fields)?);
    // Without `lease`, renew for the grant's own lease if that is longer than the default.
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
    let fields = Fields::of_body(body, &["handle", "key", "holder", "token"])?;
    if is_by_name(&fields)? {
        return sticky::release(gateway, caller, &fields).await;
    }
    let Handle { token, claim, key } = handle(&fields)?;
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
        wait: fields.wait()?,
        owner: OWNER,
        after: after.map_or(Version::NONE, Version),
        key: fields.required("key", str::parse)?,
    });
    match shared.gateway.call(caller, request).await {
        Ok(Reply::Holders { holders, key, .. }) => shared.lists.body(key, &holders),
        other => Err(problem(other)),
    }
}

/// Reads the field `lease`. If it is invalid, the error also explains how to get a longer lease.
fn lease(fields: &Fields) -> Result<Lease, Problem> {
    let hint = "; a longer lease needs a lock that is acquired with `holder`";
    fields.lease().map_err(|problem| problem.and(hint))
}

/// Returns true if a renewal or a release names its grant by key and holder, not by a handle.
fn is_by_name(fields: &Fields) -> Result<bool, Problem> {
    let by_name = ["key", "holder", "token"];
    fields.exclude("handle", &by_name)?;
    Ok(by_name.iter().any(|name| fields.has(name)))
}

/// Reads the field `handle`. A handle from `/v1/once` is accepted too, and the details of its run
/// are ignored.
fn handle(fields: &Fields) -> Result<Handle, Problem> {
    let parse = |text: &str| Handle::decode(text).ok_or("it is not a handle from /v1/acquire");
    Ok(fields.required("handle", parse)?.0)
}
