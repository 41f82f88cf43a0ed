//! The routes for sticky locks. A sticky lock belongs to a *holder name* that the caller chooses,
//! such as `deploy-42`, and its lease may last for days or forever. Any later request with that
//! name can renew or release it.
//!
//! The node acquires in three steps, as a client of protocol level 3 would:
//!
//! 1. It asks whether the name already has a grant that satisfies this request. If so, the leader
//!    extends that grant, and the acquire is done.
//! 2. Otherwise the node queues for a *short grant*: an ordinary grant under a random claim, with a
//!    lease of at most 10 s.
//! 3. It *converts* the short grant into the sticky one, which has the full lease and no claim.
//!
//! # A caller that disappears while it is queued
//!
//! The caller may disconnect, or this node may die. If the request queued for the full lease, the
//! key could be granted for days to a caller that has gone. With the steps above, such a caller
//! gets at most the short grant. Step 3 is sent by the request's own future, and a disconnect drops
//! that future.
//!
//! A short grant that is not converted is *withdrawn*: the node asks the leader to end whatever the
//! claim holds. The withdrawal is safe even if the conversion succeeded without this node knowing.
//! A converted grant has no claim, so the withdrawal cannot take the lock from a retry that is now
//! using it.
//!
//! If the node converts before it notices the disconnect, the name holds the lock, just as if the
//! response had been lost.
//!
//! # A release that arrives late
//!
//! Suppose that node A is paused:
//!
//! 1. A caller sends a release to A, gets no response, and disconnects.
//! 2. The caller releases through node B, and acquires the lock again under the same name.
//! 3. A resumes and reads the old release, which must not end the new grant.
//!
//! So a release takes two requests to the leader. The first looks up the grant's token, and the
//! second releases that token. During the lookup, A notices the disconnect and drops the request.
//! If A was paused after the lookup instead, it has the old token, which cannot end the new grant.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use wire::{
    Attributes, Cause, ClaimedAcquire, Envelope, HolderName, Key, LEASE_SECONDS_MAX, Label, Lease,
    Named, Reply, Request, STICKY_SECONDS_MAX, Stick, StickForm, StickyLease, Token, Unstick, Wait,
    Withdraw, name,
};

use super::fields::{Fields, bad, draw_claim};
use super::gateway::{Failure, Gateway, OWNER, Outcome, Undelivered, sure_millis, wait_after};
use super::outcomes;
use super::problem::{Code, Problem};
use super::relay::Caller;

/// The maximum lease of the short grant. A node that dies before the conversion blocks the key for
/// at most this long.
const SHORT_LEASE_SECONDS: u8 = 10;

/// How many times one acquire may go through the three steps. It starts over after each failover,
/// and after each race with another request of the same name.
const ROUNDS_MAX: usize = 16;

const NEEDS_LEASE: &str = "`holder` needs `lease`, because nothing renews such a lock: add how \
                           long it must last, such as \"lease\": \"2h\", or \
                           \"lease\": \"forever\"";

const NOT_HELD: &str = "this holder does not hold the key: it was released, or its lease expired";

const OTHER_IDENTITY: &str = "this holder holds the key under another identity, so nothing was \
                              released: use that identity's token, or release it by force";

const UNKNOWN: &str = "the lock may have been granted: repeat the request, or release by name";

/// Serves an acquire that has a `holder`.
pub(super) async fn acquire(
    gateway: &Arc<Gateway>,
    caller: &Arc<Caller>,
    fields: &Fields,
) -> Result<Value, Problem> {
    fields.exclude("holder", &["claim"])?;
    // This call only validates. The attempt is not used, but one above 1 is refused.
    fields.attempt()?;
    let lease = lease(fields)?.ok_or_else(|| bad(NEEDS_LEASE))?;
    let by_name = by_name(fields, Some(lease))?;
    let (wait, limit, started) = (fields.wait()?, fields.limit()?, Instant::now());
    let wait_left = || wait_after(wait, started.elapsed());
    // Steps 1 and 3 are both `Stick` requests. The *form* of a `Stick` tells the leader what to do,
    // and is encoded in its field `short`.
    let in_form = |form: StickForm| {
        let mut request = by_name.clone();
        request.short = form.short();
        Request::Stick(request).into()
    };
    for _ in 0..ROUNDS_MAX {
        // Step 1: extend the name's grant, if it has one.
        let (delay, request) = (started.elapsed(), in_form(StickForm::Acquire(limit)));
        match gateway.call_with(caller, request, wait_left()).await {
            // In this form, `Ended` means that there is no grant to extend, so continue with step
            // 2. A cluster in quarantine gives the same reply even if the name has a grant.
            (outcome, _) if is_refused(&outcome, Cause::Ended) => {}
            answer => return acquired(answer, delay),
        }
        // Step 2: queue for the short grant.
        let claim = draw_claim()?;
        let acquire = ClaimedAcquire {
            wait: wait_left(),
            lease: short_lease(lease),
            owner: OWNER,
            limit,
            claim,
            attempt: 1,
            key: by_name.key.clone(),
            label: by_name.label.clone().unwrap_or_default(),
        };
        let holder = by_name.holder.clone();
        let request = Request::Named(Box::new(Named { acquire, holder }));
        let request = Envelope::new(request, fields.urgency()?);
        let withdrawal = || Withdraw {
            owner: OWNER,
            token: None,
            claim,
            key: by_name.key.clone(),
        };
        let token = match gateway.call_with(caller, request, wait_left()).await.0 {
            Ok(Reply::Claimed { token, .. }) => token,
            // Another request of this name got the key first, and the next round finds it.
            outcome if is_refused(&outcome, Cause::HeldByName) => continue,
            // The short grant may exist. Withdraw it, and start over if any of the wait is left.
            Err(Failure::Unknown) => {
                gateway.withdraw_in_background(caller, withdrawal());
                match wait_left().0 {
                    0 => return Err(Code::OutcomeUnknown.because(UNKNOWN)),
                    _ => continue,
                }
            }
            other => return Err(problem(other)),
        };
        // Step 3: convert. If the caller disconnects or the conversion fails, dropping this guard
        // withdraws the short grant. A successful conversion disarms it.
        let mut short = Undelivered {
            gateway,
            caller,
            withdrawal: Some(withdrawal()),
        };
        let (delay, convert) = (started.elapsed(), in_form(StickForm::Convert(token, claim)));
        let (outcome, attributes) = gateway.call_with(caller, convert, Wait(0)).await;
        if matches!(outcome, Ok(Reply::Sticky { .. })) {
            short.withdrawal = None;
        }
        // If the conversion is refused with `Ended`, start over at step 1. There are three causes:
        //
        // - The short grant has ended.
        // - A release by this name arrived meanwhile. That release may have been meant to undo this
        //   very acquire, so the leader forbids the conversion.
        // - The name has got another grant meanwhile, which does not satisfy this request.
        if !is_refused(&outcome, Cause::Ended) {
            return acquired((outcome, attributes), delay);
        }
    }
    // The rounds are used up. The name may hold the lock through another request, so do not report
    // a refusal.
    Err(Code::OutcomeUnknown.because(UNKNOWN))
}

/// Serves a renewal that has a `key` and a `holder`.
pub(super) async fn renew(
    gateway: &Gateway,
    caller: &Caller,
    fields: &Fields,
) -> Result<Value, Problem> {
    let request = Request::Stick(by_name(fields, lease(fields)?)?);
    let answer = gateway.call_with(caller, request.into(), Wait(0)).await;
    granted(answer, Duration::ZERO)
}

/// Serves a release that has a `key` and a `holder`.
pub(super) async fn release(
    gateway: &Gateway,
    caller: &Caller,
    fields: &Fields,
) -> Result<Value, Problem> {
    let given = fields.text("token", parse_token)?;
    // First look up the grant's token. The lookup is a form of `Stick`, whose lease of 1 s has no
    // effect. It also makes the leader refuse to convert the name's current short grants, so that
    // an acquire in progress cannot undo this release with one of them.
    let mut look_up = by_name(fields, StickyLease::from_seconds(1).ok())?;
    look_up.short = StickForm::LookUp.short();
    let (key, holder) = (look_up.key.clone(), look_up.holder.clone());
    let not_held = || {
        Code::Ended.because(match given {
            Some(_) => "this holder does not hold the key with this token",
            None => NOT_HELD,
        })
    };
    let token = match gateway.call(caller, Request::Stick(look_up)).await {
        // If the caller gave a token, release only that grant, even if the name now has another.
        Ok(Reply::Sticky { token, .. }) => given.unwrap_or(token),
        outcome if is_refused(&outcome, Cause::Ended) => return Err(not_held()),
        // For a lookup, `HeldByName` means that another identity holds the key under this name.
        outcome if is_refused(&outcome, Cause::HeldByName) => {
            return Err(Code::Ended.because(OTHER_IDENTITY));
        }
        other => return Err(problem(other)),
    };
    let request = Request::Unstick(Box::new(Unstick {
        owner: OWNER,
        token: Some(token),
        key,
        holder,
    }));
    match gateway.call(caller, request).await {
        Ok(Reply::Withdrawn { released: true, .. }) => Ok(json!({ "released": true })),
        Ok(Reply::Withdrawn { .. }) => Err(not_held()),
        other => Err(problem(other)),
    }
}

/// Builds a `Stick` request for the key and the holder name in `fields`. As it is, the request
/// renews the name's grant. Setting its field `short` turns it into one of the other forms.
fn by_name(fields: &Fields, lease: Option<StickyLease>) -> Result<Box<Stick>, Problem> {
    Ok(Box::new(Stick {
        lease,
        owner: OWNER,
        short: None,
        key: fields.required("key", str::parse::<Key>)?,
        holder: fields.required("holder", str::parse::<HolderName>)?,
        label: fields.text("label", str::parse::<Label>)?,
    }))
}

/// Reads the field `lease`, which is a time or the word `forever`. Returns `None` if it is absent.
fn lease(fields: &Fields) -> Result<Option<StickyLease>, Problem> {
    if fields.is("lease", "forever") {
        return Ok(Some(StickyLease::FOREVER));
    }
    let seconds = fields.seconds("lease", 1..=u64::from(STICKY_SECONDS_MAX));
    let seconds = seconds.map_err(|problem| problem.and(r#" (366 days), or "forever""#))?;
    Ok(seconds.map(|seconds| StickyLease::from_seconds(seconds).expect("it is within the bounds")))
}

/// Returns the lease of the short grant. It is never longer than `lease`, because a conversion
/// cannot shorten a lease.
fn short_lease(lease: StickyLease) -> Lease {
    let seconds = u8::try_from(u32::from(lease)).unwrap_or(u8::MAX);
    Lease::from_seconds(seconds.min(SHORT_LEASE_SECONDS)).expect("it is within the bounds")
}

/// Parses a fencing token. It rejects 0, which on the wire would mean any grant of the name.
fn parse_token(text: &str) -> Result<Token, &'static str> {
    let number = text.parse().ok();
    let number = number.filter(|number| *number != 0 && !text.starts_with('+'));
    number.map(Token::new).ok_or("it is not a fencing token")
}

fn is_refused(outcome: &Outcome, expected: Cause) -> bool {
    matches!(outcome, Ok(Reply::Refused { cause, .. }) if *cause == expected)
}

/// Like [`granted`], but after an unknown outcome it tells the caller that it may hold the lock.
fn acquired(answer: (Outcome, Attributes), delay: Duration) -> Result<Value, Problem> {
    match answer {
        (Err(Failure::Unknown), _) => Err(Code::OutcomeUnknown.because(UNKNOWN)),
        other => granted(other, delay),
    }
}

/// Builds the response from the reply to a `Stick` request, which was sent `delay` after the HTTP
/// request arrived.
fn granted(
    (outcome, attributes): (Outcome, Attributes),
    delay: Duration,
) -> Result<Value, Problem> {
    // A refusal can carry its own explanation. For example, a server in single mode refuses sticky
    // locks by default, because it would forget them at a restart.
    if let Some(message) = attributes.get(name::MESSAGE) {
        return Err(Code::Forbidden.because(message.to_owned()));
    }
    let Ok(Reply::Sticky {
        token,
        left_ms,
        durable,
        ..
    }) = outcome
    else {
        return Err(problem(outcome));
    };
    // The caller counts its lease from when it sent the HTTP request, so add the time that passed
    // before the `Stick` was sent. A lease that lasts forever becomes `null`.
    let lease_ms = (left_ms != Reply::NO_END).then(|| left_ms + u64::from(sure_millis(delay)));
    let token = token.get().to_string();
    let mut grant = json!({ "token": token, "lease_ms": lease_ms, "durable": durable });
    if let Some(slot) = attributes.parse::<u16>(name::SLOT) {
        grant["slot"] = slot.into();
    }
    Ok(grant)
}

/// Like [`outcomes::problem`], with messages that suit a lock with a holder name.
fn problem(outcome: Outcome) -> Problem {
    match outcome {
        _ if is_refused(&outcome, Cause::Ended) => Code::Ended.because(NOT_HELD),
        // The general message ends with "its maximum hold", which is the longest time for which an
        // identity may hold a key. The text below continues that sentence.
        _ if is_refused(&outcome, Cause::Forbidden) => outcomes::problem(outcome).and(&format!(
            ", which counts from the holder's grant. \
             A lease above {LEASE_SECONDS_MAX} s needs the right `sticky`"
        )),
        _ => outcomes::problem(outcome),
    }
}
