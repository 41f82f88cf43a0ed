//! The routes that run a job once. The node acquires the job's key and begins the run, as a client
//! of protocol level 4 would. The response has a handle with everything that the finish needs, so
//! the caller can send the finish to any node.
//!
//! | fault | what happens |
//! |---|---|
//! | a begin is sent twice | each copy gets its own random claim, so it waits like any other caller |
//! | the caller disconnects before the response | the grant is withdrawn |
//! | the response is lost | the lease expires, and the run counts as interrupted |
//! | the leader dies during the wait | a new attempt replaces any grant of the previous one |
//! | the wait lasts longer than `remember` | a missing record no longer proves that the job has not run, so the caller gets no handle |
//! | this node's clock is slow | the leader refuses a run whose record may have expired |
//! | a finish arrives after an outage | it counts unless the grant has ended, which only the lock table decides |
//! | a finish is sent twice | the record knows the claim that wrote it, and keeps its outcome |
//! | a finish has an invalid `reason` | the reason is cleaned up, because refusing the finish would make the job run again |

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
    // An early request continues as if it had arrived at its tick: `wait` and `remember` count
    // from there.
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
    let mut grant = Undelivered {
        gateway,
        caller,
        withdrawal: None,
    };
    let (token, lease_ms) = match acquire(&mut grant, request, started).await {
        Err(held) if held.code == Code::Held => {
            let named = shared
                .lookups
                .refusal(gateway, caller, key, Limit::EXCLUSIVE);
            return Err(named.await.unwrap_or(held));
        }
        outcome => outcome?,
    };
    let check_in_time = || {
        let is_in_time = started.elapsed().as_secs() < u64::from(u32::from(terms.remember));
        is_in_time.then_some(()).ok_or(Code::Held.because(TOO_LATE))
    };
    // Check before the begin, so that a caller that will not run the job does not use up an
    // attempt.
    check_in_time()?;
    let handle = Handle { token, claim, key };
    let request = step(&handle, terms, plan.step, RunOutcome::Started);
    let mut attributes = plan.attributes;
    // Send the current time, so that the leader can detect that this node's clock is slow.
    if attributes.get(name::TICK).is_some() {
        let clock = UNIX_EPOCH.elapsed().unwrap_or_default();
        attributes = attributes.with(name::NOW, clock.as_secs());
    }
    let request = Envelope::new(request, attributes);
    // The begin may spend the rest of the wait on an election, but no longer than the lease, after
    // which the grant is useless.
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
        // or the caller's next request could find it still held.
        if let Some(release) = grant.withdrawal.clone().map(Request::Withdraw)
            && gateway.call(caller, release).await.is_ok()
        {
            grant.withdrawal = None;
        }
        return Ok(run);
    }
    // Check again, because the begin may have waited for an election.
    check_in_time()?;
    grant.withdrawal = None;
    run["handle"] = handle.encode_run(terms).into();
    run["token"] = token.get().to_string().into();
    // The caller counts its lease from when it sent the request.
    run["lease_ms"] = (lease_ms + u64::from(sure_millis(plan.early))).into();
    run["attempt"] = details.parse::<u32>(name::ATTEMPT).into();
    run["last_success"] = details.get(name::LAST_SUCCESS).into();
    Ok(run)
}

/// Acquires the job's key, and leaves the withdrawal of any possible grant in `grant`. Returns the
/// token, and the milliseconds of its lease from `started`.
async fn acquire(
    grant: &mut Undelivered<'_>,
    mut request: ClaimedAcquire,
    started: Instant,
) -> Result<(Token, u64), Problem> {
    let (gateway, caller, wait) = (grant.gateway, grant.caller, request.wait);
    loop {
        let delay = started.elapsed();
        request.wait = wait_after(wait, delay);
        // Attributes need protocol level 4. Sending one makes an older cluster refuse the request
        // now, instead of refusing the begin after the wait.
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
            // The key may have been granted, with a token that we do not know. So a withdrawal has
            // to cover the whole claim.
            Err(Failure::Unknown) => grant.withdrawal = Some(withdrawal(None)),
            _ => return Err(run_problem(answer)),
        }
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
    match gateway.call_with(caller, request, Wait(0)).await {
        (Ok(Reply::Run { .. }), record) => {
            Ok(json!({ "outcome": record.get(name::OUTCOME).unwrap_or(outcome.as_str()) }))
        }
        other => Err(run_problem(other)),
    }
}

/// Builds the request for one step of a run. The label ends with `outcome`, because clients of
/// protocol level 3 read it from there.
fn step(handle: &Handle, terms: &RunTerms, step: RunStep, outcome: RunOutcome) -> Request {
    // Shorten the runner's label, at a character boundary, to leave room for the outcome.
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
