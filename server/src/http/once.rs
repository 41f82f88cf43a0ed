//! The routes that run a job once. Many callers may ask for the same run, and only one should do
//! the work. The caller that does is the *runner*.
//!
//! 1. A caller posts to `/v1/once`. This node acquires the job's key for it, as a client of
//!    protocol level 4 would.
//! 2. The node sends the *begin*, which asks the leader whether the run already has a record. If it
//!    has, the node releases the key, and the response tells the caller to skip the work.
//! 3. Otherwise the response has a *handle*, a string with everything that the last step needs. The
//!    caller does the work.
//! 4. The caller posts the handle to `/v1/finish`, on any node. The *finish* writes the record and
//!    releases the key. The record is kept for the time `remember`.
//!
//! # Faults
//!
//! - **A request to `/v1/once` is sent twice.** Each copy gets its own random claim, so the second
//!   waits like any other caller.
//! - **The caller disconnects before the response.** The node withdraws the grant, which frees the
//!   key.
//! - **The response is lost.** The lease expires, and the run counts as interrupted.
//! - **The leader dies during the wait.** The node acquires again with a higher attempt, which
//!   replaces any grant of the previous attempt.
//! - **The caller waits for the key for longer than `remember`.** In that time another caller may
//!   have done the run, and its record may have expired. The run would look new, so the node
//!   returns an error instead of a handle.
//! - **This node's clock is slow, so it names an old run.** The leader refuses the run if its
//!   record may have expired.
//! - **A finish arrives after an outage.** It is accepted unless the grant has ended, which only
//!   the lock table decides.
//! - **A finish is sent twice.** The record stores the claim that wrote it, so the leader
//!   recognises the copy, and the first outcome stands.
//! - **A finish has an invalid `reason`.** The node cleans up the reason, because refusing the
//!   finish would make the job run again.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use engine::coordinator::clean_reason;
use serde_json::{Value, json};
use tokio::time::Instant;
use wire::{
    Attributes, ClaimedAcquire, Envelope, LABEL_BYTES_MAX, Limit, Reply, Request, Run, RunOutcome,
    RunStep, Token, Wait, Withdraw, name,
};

use super::fields::{Fields, bad, draw_claim};
use super::gateway::{Failure, Gateway, OWNER, Undelivered, sure_millis, wait_after};
use super::handle::{Handle, RunTerms};
use super::outcomes::{problem, run_problem};
use super::problem::{Code, Problem};
use super::relay::Caller;
use super::run_plan::RunPlan;
use super::shared::Shared;

/// The maximum number of acquires for one request. Each unknown outcome, as in a failover, causes
/// another.
const ACQUIRES_MAX: u32 = 16;

const TOO_LATE: &str = "this request has waited longer than `remember`, so the job may have run \
                        and been forgotten meanwhile";

/// Serves `/v1/once`.
pub(super) async fn begin(
    shared: &Shared,
    caller: &Arc<Caller>,
    body: &[u8],
) -> Result<Value, Problem> {
    let known = [
        "key",
        "id",
        "per",
        "schedule",
        "tz",
        "grace",
        "remember",
        "max_attempts",
        "lease",
        "wait",
        "label",
        "literal",
    ];
    let fields = Fields::of_body(body, &known)?;
    let (now, arrived) = (SystemTime::now(), Instant::now());
    let (gateway, wait, lease) = (&shared.gateway, fields.wait()?, fields.lease()?);
    let plan = RunPlan::of(gateway, caller, &fields, now).await?;
    // A request may arrive a few seconds before its run's *tick*, the time at which the run is
    // scheduled. The job must not start early, so sleep until the tick. `wait` and `remember` then
    // count from there.
    let started = arrived + plan.early;
    if !plan.early.is_zero() {
        let slept = gateway.sleep_until(started).await;
        slept.map_err(|failure| problem(Err(failure)))?;
    }
    let (terms, due) = (&plan.terms, plan.attributes.parse::<u64>(name::DUE));
    let (key, claim) = (terms.key.job().clone(), draw_claim()?);
    let request = ClaimedAcquire {
        wait,
        lease,
        owner: OWNER,
        limit: Limit::EXCLUSIVE,
        claim,
        attempt: 1,
        key: key.clone(),
        label: terms.runner.clone(),
    };
    // If this function fails or is dropped while it has the key, this guard withdraws the grant.
    let mut grant = Undelivered {
        gateway,
        caller,
        withdrawal: None,
    };
    let (token, lease_ms) = match acquire(&mut grant, request, started).await {
        Err(held) if held.code == Code::Held => {
            // List the current holder in the error, if that can be looked up.
            let named = shared
                .lookups
                .refusal(gateway, caller, key, Limit::EXCLUSIVE);
            return Err(named.await.unwrap_or(held));
        }
        outcome => outcome?,
    };
    // Suppose that `remember` is 60 s, and this request has waited 90 s for the key. Another caller
    // may have done the run in the first 10 s, and its record has expired since. A missing record
    // would prove nothing, so fail. The code is `Held`, as when `wait` runs out.
    let check_in_time = || {
        let is_in_time = started.elapsed().as_secs() < u64::from(u32::from(terms.remember));
        is_in_time.then_some(()).ok_or(Code::Held.because(TOO_LATE))
    };
    // Check before the begin, because a begin counts against the run's `max_attempts` even if the
    // caller never does the work.
    check_in_time()?;
    let handle = Handle { token, claim, key };
    let request = step(&handle, terms, plan.step, RunOutcome::Started);
    let mut attributes = plan.attributes;
    // If the run was chosen by this node's clock, send the current time, so that the leader can
    // detect that the clock is slow.
    if attributes.get(name::TICK).is_some() {
        let clock = UNIX_EPOCH.elapsed().unwrap_or_default();
        attributes = attributes.with(name::NOW, clock.as_secs());
    }
    let request = Envelope::new(request, attributes);
    // If there is no leader, the begin keeps looking for one for the rest of the caller's `wait`.
    // Cap that time at the lease, because the begin is useless once the grant has expired.
    let patience = Wait(wait_after(wait, started.elapsed()).0.min(lease.seconds()));
    let (outcome, details) = gateway.call_with(caller, request, patience).await;
    let Ok(Reply::Run {
        recorded,
        durable,
        label,
        ..
    }) = outcome
    else {
        return Err(run_problem((outcome, details)));
    };
    let due_unix_ms = due.map(|seconds| seconds * 1000);
    let mut run = json!({ "id": terms.key.id(), "due_unix_ms": due_unix_ms, "durable": durable });
    if let Some(warning) = details.get(name::WARNING) {
        run["warning"] = warning.into();
    }
    if recorded {
        run["record"] = json!({ "label": label.as_str(), "outcome": details.get(name::OUTCOME) });
        // The run already has a record, so the caller skips it. Release the key before responding,
        // or the caller's next request could find it still held. If the leader does not answer the
        // release, the guard stays armed and repeats it in the background.
        if let Some(release) = grant.withdrawal.clone().map(Request::Withdraw)
            && gateway.call(caller, release).await.is_ok()
        {
            grant.withdrawal = None;
        }
        return Ok(run);
    }
    // Check again, because the begin may have waited for an election.
    check_in_time()?;
    // The caller now gets the grant, so disarm the guard.
    grant.withdrawal = None;
    run["handle"] = handle.encode_run(terms).into();
    run["token"] = token.get().to_string().into();
    // The caller counts its lease from when it sent the request, so add the time slept until the
    // tick.
    run["lease_ms"] = (lease_ms + u64::from(sure_millis(plan.early))).into();
    run["attempt"] = details.parse::<u32>(name::ATTEMPT).into();
    run["last_success"] = details.get(name::LAST_SUCCESS).into();
    Ok(run)
}

/// Acquires the job's key, and retries with a higher attempt after an unknown outcome. Returns the
/// token, and the time from `started` to the end of the lease, in milliseconds.
///
/// As soon as a grant may exist, this arms the guard `grant` with the request that withdraws it.
async fn acquire(
    grant: &mut Undelivered<'_>,
    mut request: ClaimedAcquire,
    started: Instant,
) -> Result<(Token, u64), Problem> {
    let (gateway, caller, wait) = (grant.gateway, grant.caller, request.wait);
    loop {
        let delay = started.elapsed();
        request.wait = wait_after(wait, delay);
        // The begin needs protocol level 4. A cluster without it should refuse this request now,
        // not after the caller has waited for the key. Any attribute makes the acquire need level 4
        // too, so add `details`, which is harmless.
        let details = Attributes::default().with(name::DETAILS, "");
        let sent = Envelope::new(Request::Claim(request.clone()), details);
        let answer = gateway.call_with(caller, sent, request.wait).await;
        let withdrawal = |token| Withdraw {
            owner: OWNER,
            token,
            claim: request.claim,
            key: request.key.clone(),
        };
        match answer.0 {
            Ok(Reply::Claimed {
                token, waited_ms, ..
            }) => {
                grant.withdrawal = Some(withdrawal(Some(token)));
                let waited_ms = u64::from(waited_ms) + u64::from(sure_millis(delay));
                return Ok((token, waited_ms + 1000 * u64::from(request.lease.seconds())));
            }
            // The key may have been granted, with a token that this node does not know. A
            // withdrawal without a token ends whatever the claim holds.
            Err(Failure::Unknown) => grant.withdrawal = Some(withdrawal(None)),
            _ => return Err(run_problem(answer)),
        }
        // Only an unknown outcome gets here. Retry, unless the attempts or the caller's `wait` are
        // used up. In that case the guard withdraws any grant that was made.
        if request.attempt == ACQUIRES_MAX || wait_after(wait, started.elapsed()).0 == 0 {
            return Err(run_problem(answer));
        }
        request.attempt += 1;
    }
}

/// Serves `/v1/finish`.
pub(super) async fn finish(
    gateway: &Gateway,
    caller: &Caller,
    body: &[u8],
) -> Result<Value, Problem> {
    // Parse leniently: a `reason` with invalid characters must not get the finish refused.
    let fields = Fields::of_ascii_body(body, &["handle", "ok", "retry_failed", "reason"])?;
    let (handle, terms) = fields.required("handle", |text| match Handle::decode(text) {
        Some((handle, Some(terms))) => Ok((handle, terms)),
        _ => Err("it is not a handle from /v1/once"),
    })?;
    let outcome = match fields.flag("ok")? {
        Some(true) => RunOutcome::Ok,
        Some(false) => RunOutcome::Failed,
        None => return Err(bad("`ok` is required")),
    };
    let mut attributes = Attributes::default().with(name::OUTCOME, outcome);
    if outcome == RunOutcome::Failed {
        if fields.flag("retry_failed")? == Some(true) {
            attributes = attributes.with(name::RETRY, "");
        }
        if let Some(reason) = fields.printed("reason").as_deref().and_then(clean_reason) {
            attributes = attributes.with(name::REASON, reason);
        }
    }
    let request = Envelope::new(step(&handle, &terms, RunStep::Finish, outcome), attributes);
    // A finish has no `wait`, so the gateway looks for a leader only for its minimum time.
    match gateway.call_with(caller, request, Wait(0)).await {
        // Report the outcome in the record. If this finish is a repeat, that is the first one's.
        (Ok(Reply::Run { .. }), record) => {
            Ok(json!({ "outcome": record.get(name::OUTCOME).unwrap_or(outcome.as_str()) }))
        }
        other => Err(run_problem(other)),
    }
}

/// Builds the request for a begin or a finish. Its label is the runner's label followed by
/// `outcome`, such as `host-1 ok`. The outcome is there for clients of protocol level 3, which get
/// no attributes, and read a record's outcome from the end of its label.
fn step(handle: &Handle, terms: &RunTerms, step: RunStep, outcome: RunOutcome) -> Request {
    // Shorten the runner's label so that a space and the outcome fit behind it. Try each length
    // from the longest that fits down to 0. (The range is exclusive, which leaves the byte for the
    // space.) `get` rejects a length that splits a character or exceeds the label.
    let mut ends = (0..LABEL_BYTES_MAX - outcome.as_str().len()).rev();
    let runner = ends.find_map(|end| terms.runner.as_str().get(..end));
    let label = format!("{} {outcome}", runner.unwrap_or_default());
    Request::Run(Box::new(Run {
        step,
        remember: terms.remember,
        owner: OWNER,
        token: handle.token,
        claim: handle.claim,
        key: terms.key.clone(),
        label: label.parse().expect("it was cut to fit"),
    }))
}
